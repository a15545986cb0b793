import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../../../host/test/until.ts";
import { EncodedValue } from "../client/job-codec.ts";
import { startServed } from "../../../server/test/wire.ts";
import { CliProcess } from "../../../cli/test/processes.ts";

/** Runs its payload as JavaScript. */
const PROGRAM = [process.execPath, "-e", "eval(JSON.parse(require('fs').readFileSync(0)))"];
const HANG = "process.on('SIGTERM', () => {}); console.error('pid', process.pid); setInterval(() => {}, 1000)";

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

void test("queue work takes a job's outcome from its program, and kills that on cancellation", async (context) => {
  const { engine, address } = await startServed(context);
  const queue = engine.queue("q", { defaults: { maxAttempts: 2, backoff: { delayMs: 0 } } });
  const scripts = {
    hang: HANG,
    json: "console.log(JSON.stringify(['ID', 'NAME', 'ATTEMPT', 'TOKEN'].map((name) => process.env['D_ENGINE_JOB_' + name])))",
    text: "console.log('plain text')",
    flood: "console.log('x'.repeat(2e6))",
    binary: "process.stdout.write(Uint8Array.of(255))",
    retried: "console.error('out of paper'); process.exitCode = 1",
    final: "process.exitCode = 65",
  };
  await queue.addBulk(Object.entries(scripts).map(([id, data]) => ({ id, name: "script", data })));
  const cli = new CliProcess(context, ["queue", "work", "q", "--endpoints", address, "--concurrency", "3", "--", ...PROGRAM]);
  assert.match(String(await queue.waitForResult("json")), /^json,script,1,\d+$/);
  assert.equal(await queue.waitForResult("text"), "plain text");
  await assert.rejects(queue.waitForResult("flood"), /output cannot be stored.* exceeds/);
  await assert.rejects(queue.waitForResult("binary"), /output cannot be stored.* not UTF-8/);
  for (const id of ["retried", "final"]) await assert.rejects(queue.waitForResult(id), { code: "REJECTED" });
  const messages = (await queue.get("retried"))!.errors.map(({ message }) => message);
  assert.deepEqual(messages, Array(2).fill("the command exited with status 1\nout of paper"));
  assert.equal((await queue.get("final"))!.attemptsMade, 1);
  const [, pid] = await cli.waitForOutput(/pid (\d+)/);
  await queue.cancel("hang");
  await until(async () => (await queue.get("hang"))!.state === "canceled");
  assert.equal(isRunning(Number(pid)), false);
});

void test("queue work uses no attempt if its program is missing or it is interrupted", async (context) => {
  const { engine, address } = await startServed(context);
  const queue = engine.queue("q");
  const { id } = await queue.add(HANG);
  const args = ["queue", "work", "q", "--endpoints", address, "--grace", "1ms", "--"];
  const mistyped = new CliProcess(context, [...args, "no-such-program"]);
  assert.equal(await mistyped.exited, 2);
  assert.match(mistyped.stderr, /command not found/);
  // Windows has no signals.
  if (process.platform !== "win32") {
    const cli = new CliProcess(context, [...args, "sh", "-c", '"$@"; true', "sh", ...PROGRAM]);
    await cli.waitForOutput(/pid (\d+)/);
    cli.child.kill("SIGTERM");
    assert.equal(await cli.exited, 0);
  }
  const { state, attemptsMade, stalls } = (await queue.get(id))!;
  assert.deepEqual([state, attemptsMade, stalls], ["waiting", 0, 0]);
});

void test("a job's ID cannot forge a line in the stderr of queue work, nor its payload end the command", async (context) => {
  const { engine, address } = await startServed(context);
  const queue = engine.queue("q", { defaults: { maxAttempts: 1 } });
  await queue.add(new EncodedValue(Buffer.from("[".repeat(20_000) + "]".repeat(20_000))));
  await queue.add("process.exitCode = 3", { id: "a\nforged" });
  const cli = new CliProcess(context, ["queue", "work", "q", "--endpoints", address, "--", ...PROGRAM]);
  await cli.waitForOutput(/status 3/);
  assert.match(cli.stderr, /^d-engine: job "a\\nforged": /m);
});

void test("queue work passes a payload and a result on unchanged", async (context) => {
  const { engine, address } = await startServed(context);
  const json = '{"2": 9007199254740993, "1": 1.0}';
  await engine.queue("q").add(new EncodedValue(Buffer.from(json)), { id: "j" });
  const echo = [process.execPath, "-e", "process.stdin.pipe(process.stdout)"];
  void new CliProcess(context, ["queue", "work", "q", "--endpoints", address, "--", ...echo]);
  await engine.queue("q").waitForResult("j");
  assert.ok((await (await fetch(`http://${address}/v1/queues/q/jobs/j`)).text()).includes(`"result":${json}`));
});
