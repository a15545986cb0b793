/** The smallest test of sharing between processes, which is fast enough for an emulated CPU. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "d-engine";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const HOST = `import("d-engine").then(async ({ Engine }) => {
  const engine = await Engine.open({ dataDir: process.argv[1] });
  await engine.put("host", "1");
  console.log("open");
  process.stdin.resume();
})`;

test("an engine attaches to another process, and takes over when it is killed", { timeout: 240_000 }, async (context) => {
  const dataDir = temporaryDirectory();
  const host = new CliProcess(context, ["-e", HOST, dataDir], { command: [process.execPath], cwd: ROOT });
  await host.waitForOutput(/^open$/m);
  const engine = await Engine.open({ dataDir });
  context.after(() => engine.close());
  const options = { timeoutMs: 100_000 };
  await engine.put("attached", "1", options);
  host.child.kill("SIGKILL");
  await host.exited;
  await engine.put("successor", "1", options);
  for (const key of ["host", "attached", "successor"]) assert.equal((await engine.get(key, options))?.version, 1, key);
});
