import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "./exit.ts";
import { CliProcess, startServer } from "./test/processes.ts";
import { run } from "./test/run-cli.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

/** Installs a program named "tool" as npm would, which on Windows means a batch file. Returns its directory. */
function installTool(code: string): string {
  const directory = temporaryDirectory();
  const script = path.join(directory, "main.cjs");
  writeFileSync(script, code);
  if (process.platform === "win32") writeFileSync(path.join(directory, "tool.cmd"), `@"${process.execPath}" "${script}" %*\r\n`);
  else writeFileSync(path.join(directory, "tool"), `#!/bin/sh\nexec "${process.execPath}" "${script}" "$@"\n`, { mode: 0o755 });
  return directory;
}

test("lock and watch run a script from PATH", { timeout: 240_000 }, async (context) => {
  const { address, program: server } = await startServer(context);
  const start = (code: string, ...args: readonly string[]): CliProcess =>
    new CliProcess(context, args, {
      environment: { PATH: [installTool(code), process.env["PATH"]].join(path.delimiter), D_ENGINE_ENDPOINTS: address },
    });

  await context.test("lock passes on the arguments and the exit status", async () => {
    const code = "console.log(JSON.stringify(process.argv.slice(2))); process.exitCode = 7;";
    const lock = start(code, "lock", "a", "--", "tool", "two words", "R&D");
    assert.equal(await lock.exited, 7, lock.stderr);
    assert.deepEqual(JSON.parse(lock.stdout), ["two words", "R&D"]);
  });

  await context.test("watch passes on the event", async () => {
    await run(["put", "key", "changed", "--endpoints", address]);
    const watch = start("console.log('got', process.env.ETCD_WATCH_VALUE)", "watch", "key", "--rev", "1", "--", "tool");
    await watch.waitForOutput(/got changed/);
  });

  await context.test("losing the lock stops the program behind the script", async () => {
    const lock = start("console.log('pid', process.pid); setInterval(() => {}, 1000);", "lock", "--ttl", "3", "b", "--", "tool");
    const [, pid] = await lock.waitForOutput(/pid (\d+)\n/);
    server.child.kill("SIGKILL");
    assert.equal(await lock.exited, EXIT.rejected);
    assert.throws(() => process.kill(Number(pid), 0), { code: "ESRCH" });
  });
});
