/**
 * Tests a process with a low open-file limit. Neither clients nor a brief descriptor shortage may
 * stop its node.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import path from "node:path";
import { createInterface } from "node:readline";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { until } from "../host/test/until.ts";
import { repoPath } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const FILES_MAX = 256;
const skip = process.platform === "win32" ? "Windows has no ulimit" : false;

/** Starts the application and stops it when the test ends. */
async function start(context: TestContext): Promise<{ readonly address: string; send(line: string): Promise<string> }> {
  const directory = temporaryDirectory();
  const program = repoPath("src/server/test/low-fd-limit-application.ts");
  const command = `ulimit -n ${FILES_MAX} && exec "$0" "$1" "$2"`;
  const child = spawn("sh", ["-c", command, process.execPath, program, path.join(directory, "data")], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const closed = once(child, "close");
  context.after(async () => {
    child.kill("SIGKILL");
    await closed;
  });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const next = async (): Promise<string> => {
    const { value, done } = await lines.next();
    assert.ok(done !== true, "the application exited");
    return value;
  };
  const send = (line: string): Promise<string> => {
    child.stdin.write(`${line}\n`);
    return next();
  };
  return { address: await next(), send };
}

/** @guarantee host-isolation */
test("idle connections do not use up the descriptors that the node needs", { skip, timeout: 120_000 }, async (context) => {
  const { address, send } = await start(context);
  const [host, port] = address.split(":") as [string, string];
  const closed = new Set<Socket>();
  const sockets = Array.from({ length: 2 * FILES_MAX }, () => {
    const socket = connect(Number(port), host);
    socket.on("error", () => {}).on("close", () => closed.add(socket));
    return socket;
  });
  context.after(() => sockets.forEach((socket) => socket.destroy()));
  while (closed.size < FILES_MAX) await setTimeout(20);
  assert.equal(await send("fill"), "ready ");
  assert.ok(closed.size < sockets.length - FILES_MAX / 2, `${closed.size} of ${sockets.length} connections were rejected`);
  // Closing connections frees descriptors.
  for (const socket of sockets) socket.destroy();
  let response: Response | undefined;
  await until(async () => (response = await fetch(`http://${address}/health`).catch(() => undefined)) !== undefined);
  assert.equal(response?.status, 200);
});

/** @guarantee host-isolation */
test("a node waits while its process is out of descriptors, then continues", { skip, timeout: 120_000 }, async (context) => {
  const { send } = await start(context);
  assert.equal(await send("starve"), "ready ");
  assert.equal(await send("fill"), "ready ");
});
