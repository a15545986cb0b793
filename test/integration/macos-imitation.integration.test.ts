/** The imitation hooks into Node.js internals. If a hook stopped working, the tests that use it would pass for nothing. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { write } from "../support/toolchain.ts";

const CHECKS = `
  import assert from "node:assert/strict";
  import { once } from "node:events";
  import fs from "node:fs";
  import { connect, createServer } from "node:net";
  const listen = (...address) => once(createServer().unref().listen(...address), "listening");

  assert.throws(() => fs.readFileSync("/proc/self/stat", "utf8"), { code: "ENOENT" });
  await assert.rejects(fs.promises.readdir("/proc"), { code: "ENOENT" });
  await assert.rejects(listen(0, "127.0.0.2"), { code: "EADDRNOTAVAIL" });

  const longest = "s".repeat(103);
  await assert.rejects(listen(longest + "s"), { code: "EINVAL" });
  await listen(longest);
  const attempts = await Promise.allSettled(Array.from({ length: 129 }, () => once(connect(longest).end(), "connect")));
  assert.deepEqual(attempts.flatMap(({ reason }) => reason?.code ?? []), ["ECONNREFUSED"]);

  const lock = () => fs.openSync("file", 0x20 | fs.constants.O_CREAT | fs.constants.O_NONBLOCK);
  fs.closeSync(lock());
  const fd = lock();
  assert.throws(lock, { code: "EAGAIN" });

  const handle = await fs.promises.open("file");
  for (const sync of [() => fs.fdatasyncSync(fd), () => handle.sync(), () => new Promise((done) => fs.fsync(fd, done))]) {
    const startedMs = performance.now();
    for (let i = 0; i < 5; i++) await sync();
    assert.ok(performance.now() - startedMs > 20);
  }
  await handle.close();
  console.log(process.platform);`;

const skip = process.platform !== "linux" && "the imitation runs on Linux";

test("the macOS imitation reaches a thread of a child process, neither of which inherits options", { skip }, async (context) => {
  const cwd = temporaryDirectory();
  write(cwd, {
    "parent.cjs": 'require("node:child_process").fork("child.cjs", { env: {}, execArgv: [] });',
    "child.cjs": 'new (require("node:worker_threads").Worker)("./checks.mjs", { env: {}, execArgv: [] });',
    "checks.mjs": CHECKS,
  });
  const command = [process.execPath, "--require", repoPath("scripts/platforms/macos.cjs")];
  const parent = new CliProcess(context, ["parent.cjs"], { command, cwd });
  await parent.exited;
  assert.equal(parent.stdout, "darwin\n", parent.stderr);
});
