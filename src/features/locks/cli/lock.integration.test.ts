/**
 * Tests locks and elections held by processes. A process that loses its lock must also terminate
 * its child command.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "../../../cli/exit.ts";
import { CliProcess, startServer } from "../../../cli/test/processes.ts";
import { run, type CliResult } from "../../../cli/test/run-cli.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

const runAt = (address: string, ...args: readonly string[]): Promise<CliResult> => run([...args, "--endpoints", address]);

test(
  "the command receives the lock's key and fencing token, and the CLI exits with the command's status",
  { timeout: 60_000 },
  async (context) => {
    const { address } = await startServer(context);
    const program = new CliProcess(context, [
      "lock",
      "--endpoints",
      address,
      "jobs/n",
      "--",
      "sh",
      "-c",
      'echo "$D_ENGINE_LOCK_KEY $D_ENGINE_LOCK_TOKEN"; exit 7',
    ]);
    assert.equal(await program.exited, 7);
    assert.match(program.stdout, /^jobs\/n\/[0-9a-f]+ \d+\n$/);
    assert.equal((await runAt(address, "lock-holder", "list")).code, EXIT.negative, "the lock was released");
    assert.equal((await runAt(address, "lease", "list")).stdout, "");
    const absent = new CliProcess(context, ["lock", "--endpoints", address, "n", "no-such-command"]);
    assert.equal(await absent.exited, EXIT.usage);
    assert.match(absent.stderr, /no-such-command/);
  },
);

test(
  "one process holds the lock, the others queue in order, and signaling the holder passes it to the next",
  { timeout: 60_000 },
  async (context) => {
    const { address } = await startServer(context);
    const first = new CliProcess(context, ["lock", "--endpoints", address, "n"]);
    await first.waitForOutput(/^n\/[0-9a-f]+\n/);
    const second = new CliProcess(context, ["lock", "--endpoints", address, "n", "--output", "json"]);
    while (!(await runAt(address, "lock-holder", "list", "-o", "json")).stdout.includes('"waiting":1'));
    assert.equal(second.stdout, "");
    const third = new CliProcess(context, ["lock", "--endpoints", address, "n"]);
    while (!(await runAt(address, "lock-holder", "list", "-o", "json")).stdout.includes('"waiting":2'));
    third.child.kill("SIGINT");
    assert.equal(await third.exited, EXIT.negative, "the process stopped waiting");
    first.child.kill("SIGTERM");
    assert.equal(await first.exited, EXIT.ok);
    await second.waitForOutput(/"token":\d+/);
    assert.deepEqual(Object.keys(JSON.parse(second.stdout) as object), ["key", "token"]);
    second.child.kill("SIGTERM");
    assert.equal(await second.exited, EXIT.ok);
    assert.equal((await runAt(address, "lock-holder", "list")).code, EXIT.negative);
  },
);

test("a signal terminates the command, and the CLI exits with the command's status", { timeout: 60_000 }, async (context) => {
  const { address } = await startServer(context);
  const program = new CliProcess(context, [
    "lock",
    "--endpoints",
    address,
    "n",
    "sh",
    "-c",
    'trap "echo ending; exit 3" TERM; echo held; while :; do sleep 0.05; done',
  ]);
  await program.waitForOutput(/held/);
  program.child.kill("SIGTERM");
  assert.equal(await program.exited, 3);
  assert.equal(program.stdout, "held\nending\n");
});

/** @guarantee cli-exit-status */
test(
  "if a lock cannot be renewed, its command is signaled and then killed before another process can acquire it",
  { timeout: 60_000 },
  async (context) => {
    const { address, program: server } = await startServer(context);
    const file = path.join(temporaryDirectory(), "pids");
    // The script ignores SIGTERM.
    const script = `trap "echo told" TERM; echo $$ > ${file}; echo held; while :; do sleep 0.01; done`;
    const stubborn = new CliProcess(context, ["lock", "--ttl", "5", "--endpoints", address, "n", "--", "sh", "-c", script]);
    const plain = new CliProcess(context, ["lock", "--ttl", "5", "--endpoints", address, "m"]);
    await Promise.all([stubborn.waitForOutput(/held/), plain.waitForOutput(/^m\//)]);
    server.child.kill("SIGSTOP");
    context.after(() => server.child.kill("SIGCONT"));
    const [exitCode] = await Promise.all([stubborn.exited, plain.exited]);
    assert.deepEqual([exitCode, await plain.exited], [EXIT.rejected, EXIT.rejected]);
    assert.match(stubborn.stdout, /^held\ntold\n/);
    assert.match(stubborn.stderr, /n was lost: lease could not be renewed in time/);
    const pid = Number(readFileSync(file, "utf8"));
    assert.throws(() => process.kill(pid, 0), { code: "ESRCH" }, "the command has exited");
  },
);

/** @guarantee cli-exit-status */
test("a lock survives a server restart within its TTL", { timeout: 60_000 }, async (context) => {
  const { address, directory, program: server } = await startServer(context);
  const holder = new CliProcess(context, ["lock", "--ttl", "20", "--endpoints", address, "n"]);
  await holder.waitForOutput(/^n\//);
  const waiter = new CliProcess(context, ["lock", "--ttl", "20", "--endpoints", address, "n"]);
  while (!(await runAt(address, "lock-holder", "list", "-o", "json")).stdout.includes('"waiting":1'));
  server.child.kill("SIGKILL");
  await server.exited;
  await startServer(context, ["--listen-client-urls", `http://${address}`], directory);
  holder.child.kill("SIGTERM");
  assert.equal(await holder.exited, EXIT.ok);
  await waiter.waitForOutput(/^n\//);
  waiter.child.kill("SIGTERM");
  assert.equal(await waiter.exited, EXIT.ok);
});

test(
  "an election winner prints its key and leads until signaled, and observers see each leader",
  { timeout: 60_000 },
  async (context) => {
    const { address } = await startServer(context);
    const first = new CliProcess(context, ["elect", "--endpoints", address, "e", "one"]);
    await first.waitForOutput(/^e\/[0-9a-f]+\none\n/);
    const listener = new CliProcess(context, ["elect", "--endpoints", address, "--listen", "e", "-o", "json"]);
    await listener.waitForOutput(/"value":"one"/);
    const second = new CliProcess(context, ["elect", "--endpoints", address, "e", "two"]);
    while (!(await runAt(address, "lock-holder", "list", "-o", "json")).stdout.includes('"waiting":1'));
    first.child.kill("SIGTERM");
    assert.equal(await first.exited, EXIT.ok);
    await second.waitForOutput(/\ntwo\n/);
    await listener.waitForOutput(/"value":"two"/);
    for (const program of [second, listener]) {
      program.child.kill("SIGTERM");
      assert.equal(await program.exited, EXIT.ok);
    }
    for (const args of [
      ["elect", "e"],
      ["elect", "--listen", "e", "v"],
      ["elect", "", "v"],
      ["lock", "--ttl", "0", "n"],
      ["lock", ""],
    ])
      assert.equal((await runAt(address, ...args)).code, EXIT.usage, args.join(" "));
  },
);
