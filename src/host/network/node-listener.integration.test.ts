import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { createServer } from "node:net";
import { test } from "node:test";
import { repoUrl } from "../../../test/support/paths.ts";
import { listenAt } from "./node-listener.ts";
import { createSocketDirectory } from "../ipc/node-socket-directory.ts";
import { fillBacklog } from "../test/backlog.ts";

const skip = process.platform === "win32" && "Node.js has no Unix sockets on Windows";

test("the socket of a suspended server is not replaced until that server is dead", { skip }, async (t) => {
  const directory = createSocketDirectory("served");
  t.after(() => rmSync(directory, { recursive: true }));
  const endpoint = { path: `${directory}/served` };
  const script = `import(${JSON.stringify(repoUrl("src/host/network/node-listener.ts").href)})
    .then(({ listenAt }) => listenAt(net.createServer, ${JSON.stringify(endpoint)})).then(() => console.log("listening"))`;
  const child = spawn(process.execPath, ["-e", script]);
  t.after(() => child.kill("SIGKILL"));
  await once(child.stdout, "data");
  child.kill("SIGSTOP");
  await fillBacklog(endpoint.path);
  const listen = async (): Promise<unknown> => (await listenAt(createServer, endpoint)).servers[0]!.close();
  await assert.rejects(listen(), { code: "EADDRINUSE" });
  child.kill("SIGKILL");
  await once(child, "exit");
  await listen();
});
