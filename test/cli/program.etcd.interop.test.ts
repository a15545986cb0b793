/** Tests the commands against a real etcd, to ensure that they rely on no extensions. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "../../src/cli/exit.ts";
import { startEtcd } from "../../src/server/test/servers.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run, type CliResult, type RunOptions } from "../../src/cli/test/run-cli.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const NO_ETCD = spawnSync("etcd", ["--version"]).status === 0 ? false : "etcd is not installed";

test(
  "the key, watch, transaction, lease, lock, election and health commands work with a real etcd",
  { timeout: 60_000, skip: NO_ETCD },
  async (context) => {
    const directory = temporaryDirectory();
    const address = await startEtcd(context);
    const runCli = (args: readonly string[], options: RunOptions = {}): Promise<CliResult> =>
      run(args, { ...options, environment: { ETCDCTL_ENDPOINTS: address } });
    const expectOutput = async (args: readonly string[], stdout: string | RegExp, options: RunOptions = {}): Promise<void> => {
      const result = await runCli(args, options);
      assert.equal(result.code, EXIT.ok, `${args.join(" ")}: ${result.stderr}`);
      if (typeof stdout === "string") assert.equal(result.stdout, stdout);
      else assert.match(result.stdout, stdout);
    };
    await expectOutput(["put", "a", "1"], "revision 2\n");
    await expectOutput(["get", "a"], "a\n1\n");
    await expectOutput(["get", "--all"], "a\n1\n");
    await expectOutput(["txn"], "SUCCESS\n\nOK\n", { stdin: 'value("a") = "1"\n\nput a 2\n' });
    assert.match((await runCli(["history", "a"])).stdout, /\n\d+ +- +put +- /);
    assert.match((await runCli(["revert", "--all", "--to", "1m ago"])).stderr, /specify a revision instead of a time/);
    assert.match((await runCli(["revert", "--all", "--to", "1", "--dry-run"])).stdout, /\ndelete +a /);
    await expectOutput(["watch", "a", "--rev", "2", "--count", "2"], "PUT\na\n1\nPUT\na\n2\n");
    await expectOutput(["lease", "grant", "60", "--id", "abc"], "0000000000000abc\n");
    await expectOutput(["lease", "keep-alive", "abc", "--once"], "renewed for 60 seconds\n");
    await expectOutput(["lease", "timetolive", "abc"], /^\d+ of 60 seconds remaining\n$/);
    await expectOutput(["lease", "revoke", "abc"], /^revision/);
    assert.equal((await runCli(["lease", "revoke", "abc"])).code, EXIT.negative);
    await expectOutput(["del", "a"], "1\n");
    await expectOutput(["member", "list"], /n1 +voter/);
    await expectOutput(["endpoint", "status", "--cluster"], /leader/);
    await expectOutput(["move-leader", "n1"], /^leadership transferred/);
    await expectOutput(["endpoint", "health"], /is healthy/);
    await expectOutput(["endpoint", "hashkv"], /hash/);
    await expectOutput(["status"], /leader +n1/);
    const backup = path.join(directory, "backup");
    await expectOutput(["snapshot", "save", backup], /saved .+ to /);
    await expectOutput(["snapshot", "status", backup, "--output", "json"], /"revision":4\b/);
    const holder = new CliProcess(context, ["lock", "l", "--endpoints", address, "echo", "held"]);
    assert.equal(await holder.exited, EXIT.ok);
    assert.equal(holder.stdout, "held\n");
    const leader = new CliProcess(context, ["elect", "e", "v", "--endpoints", address]);
    await leader.waitForOutput(/^e\/[0-9a-f]+\nv\n/);
    await expectOutput(["lock-holder", "list"], /^name[\s\S]*\ne +lock +exclusive +[0-9a-f]{16}/);
    await expectOutput(["tree", "e/"], /^e\/\n└─ [0-9a-f]+ \(\d+ B\)\n$/);
    leader.child.kill("SIGTERM");
    assert.equal(await leader.exited, EXIT.ok);
  },
);
