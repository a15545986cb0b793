import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { until } from "../../../host/test/until.ts";
import { connect, Engine } from "../../../index.ts";
import { serve } from "../../../server/index.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

async function open(context: TestContext): Promise<{ readonly engine: Engine; readonly address: string }> {
  const engine = await Engine.open({ dataDir: temporaryDirectory() });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => engine.close()));
  return { engine, address: server.addresses[0]! };
}

test("the CLI and the metrics show a queue, and the CLI administers it", { timeout: 120_000 }, async (context) => {
  const { engine, address } = await open(context);
  const expectOutput = async (words: readonly string[], text: RegExp, code: number = EXIT.ok): Promise<void> => {
    const result = await run([...words, "--endpoints", address, "--timeout", "30s"]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code);
  };
  await expectOutput(["queue", "add", "mail", '{"to":"ann"}', "--id", "a", "--name", "hi", "--max-attempts", "1"], /^a\n$/);
  await expectOutput(["queue", "add", "mail", "1", "--id", "a"], /already exists/);
  await expectOutput(["queue", "add", "mail", "{"], /must be valid JSON/, EXIT.usage);
  await expectOutput(["queue", "add", 'mail"2', "2", "--delay", "1h", "--priority=-1"], /^\w+-0*1-\w+\n$/);
  await expectOutput(["queue", "add", "inner", "3", "--namespace", "app/"], /\n/);
  assert.equal((await engine.namespace("app/").queue("inner").getCounts()).waiting, 1);
  await expectOutput(["queue", "list-jobs", "app/inner"], /waiting/);
  await expectOutput(["queue", "list", "app/inner"], /inner +1 /);
  await expectOutput(["queue", "pause", "inner"], /not found; .* --namespace "app\/"/, EXIT.negative);
  await expectOutput(["queue", "list-jobs", "inner", "--namespace", "app"], /--namespace "app\/"/, EXIT.negative);
  const queue = engine.queue("mail");
  const worker = queue.work(() => Promise.reject(new Error("no mailbox")));
  await assert.rejects(queue.waitForResult("a"));
  await worker.close();
  await expectOutput(["queue", "pause", "mail"], /queue mail paused\n/);
  await expectOutput(["queue", "pause", "mial"], /queue mial paused, but it has no jobs or workers/);
  await expectOutput(["queue", "resume", "mial"], /queue mial resumed/);
  await expectOutput(
    ["queue", "list"],
    /mail"2 +0 +1 +0 +0 +0 +0 +0 +no\nmail +0 +0 +0 +0 +1 +0 +0 +yes\ninner \(in app\/\) +1 /,
  );
  await expectOutput(["queue", "list-jobs", "mail", "failed"], /\na +hi +failed +\S+Z +1 +no mailbox\n$/);
  await expectOutput(["queue", "list-jobs", "mail"], /\na +hi +failed /);
  await expectOutput(["queue", "list-jobs", "mail", "lost"], /must be one of/, EXIT.usage);
  await expectOutput(["queue", "get", "mail", "a"], /name +hi\nstate +failed.*data +\{"to":"ann"\}.*no mailbox/s);
  await expectOutput(
    ["queue", "configure", "mail", '{"globalConcurrency":7,"maxBacklog":null,"rateLimit":null}'],
    /globalConcurrency +7\n/,
  );
  assert.equal((await queue.getSettings()).maxBacklog, Number.POSITIVE_INFINITY);
  await expectOutput(["queue", "configure", "mail", '{"concurrency":7}'], /unknown option concurrency/, EXIT.usage);
  await expectOutput(["queue", "destroy", "inner", "--namespace", "app/"], /queue inner destroyed/);
  assert.equal((await engine.namespace("app/").queue("inner").getCounts()).waiting, 0);
  await expectOutput(["status"], /history +from revision 1, about \d+ s old/);

  const scrape = async (): Promise<string> => (await fetch(`http://${address}/metrics`)).text();
  const metrics = await scrape();
  for (const line of [
    'd_engine_queue_jobs{queue="mail",state="failed"} 1',
    String.raw`d_engine_queue_jobs{queue="mail\"2",state="delayed"} 1`,
    'd_engine_queue_paused{queue="mail"} 1',
    'd_engine_queue_runs_total{queue="mail",job_name="hi",outcome="failed"} 1',
  ])
    assert.ok(metrics.includes(`\n${line}\n`), line);

  await expectOutput(["queue", "retry", "mail", "--all"], /retried 1 job/);
  await expectOutput(["queue", "retry", "mail", "a"], /failed job "a" not found/, EXIT.negative);
  await expectOutput(["queue", "resume", "mail", "-o", "json"], /"isPaused":false/);
  await expectOutput(["queue", "remove", "mail", "a"], /removed 1 job/);
  await expectOutput(["queue", "get", "mail", "a"], /job "a" not found/, EXIT.negative);

  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.enable();
  assert.doesNotMatch(await scrape(), /mail/, "unauthenticated clients do not learn the names of queues");
});

/** @guarantee jobs */
test("a handler that blocks the event loop for longer than the TTL keeps its job", { timeout: 120_000 }, async (context) => {
  const { engine } = await open(context);
  const queue = engine.queue("q");
  let runs = 0;
  queue.work({ leaseTtlMs: 4_000 }, (_job, { throwIfLost }) => {
    runs++;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_000);
    throwIfLost();
  });
  const { id } = await queue.add(null);
  await queue.waitForResult(id);
  assert.deepEqual([runs, (await queue.get(id))?.stalls], [1, 0]);
});

test("large payloads and full batches pass through connect()", { timeout: 120_000 }, async (context) => {
  await using client = await connect({ endpoints: [(await open(context)).address], timeoutMs: 60_000 });
  const queue = client.queue<string>("q");
  const payloads = Array.from({ length: 500 }, (_, at) => "x".repeat(at % 100 === 0 ? 1_000_000 : at));
  const jobs = await queue.addBulk(payloads.map((data) => ({ data })));
  queue.work({ concurrency: 200 }, ({ data }) => data.length);
  assert.deepEqual(
    await Promise.all(jobs.map(({ id }) => queue.waitForResult(id))),
    payloads.map(({ length }) => length),
  );
});

test("the CLI cancels and promotes jobs, and manages groups and schedules", { timeout: 120_000 }, async (context) => {
  const { engine, address } = await open(context);
  const expectOutput = async (words: readonly string[], text: RegExp, code: number = EXIT.ok): Promise<void> => {
    const result = await run(["queue", ...words, "--endpoints", address, "--timeout", "30s"]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code);
  };
  const { id } = await engine.queue("q").add(1, { group: "acme", debounce: { key: "k", delayMs: 3_600_000 } });
  await expectOutput(
    ["add", "q", "2", "--group", "acme", "--debounce", "k", "--delay", "1h"],
    new RegExp(`^${id} \\(already exists`),
  );
  await expectOutput(["promote", "q", id], /promoted 1 job/);
  await expectOutput(["configure-group", "q", "acme", '{"concurrency":3}'], /group acme configured/);
  await expectOutput(["pause-group", "q", "acme", "--for", "1h"], /group acme paused/);
  await expectOutput(["list-groups", "q"], /acme +1 +0 +3 +until /);
  await expectOutput(["cancel", "q", id], /canceled 1 job/);
  await expectOutput(["cancel", "q", "a"], /unfinished job "a" not found/, EXIT.negative);
  await expectOutput(["get", "q", id], /state +canceled.*group +acme.*data +2/s);
  await expectOutput(["add", "big", "9007199254740993", "--id", "b"], /^b/);
  assert.match(await (await fetch(`http://${address}/v1/queues/big/jobs/b`)).text(), /"data":9007199254740993/);
  await expectOutput(["remove", "q", "--state", "canceled"], /removed 1 job/);
  await expectOutput(["upsert-schedule", "q", "daily", "0 9 * * *", "{}", "--time-zone", "Asia/Tokyo"], /daily stored/);
  await expectOutput(["list-schedules", "q"], /daily +0 9 \* \* \* \(Asia\/Tokyo\) +\S+T00:00:00/);
  await expectOutput(["pause-schedule", "q", "daily"], /daily paused/);
  await expectOutput(["run-schedule", "q", "daily"], /^daily@/);
  const post = (action: string): Promise<Response> =>
    fetch(`http://${address}/v1/queues/q/schedules/daily/${action}`, { method: "POST" });
  assert.match(await (await post("run")).text(), /^\{"id":"daily@/);
  for (const action of ["resume", "pause"]) {
    assert.deepEqual(await (await post(action)).json(), {});
    assert.equal((await engine.queue("q").getSchedule("daily"))!.isPaused, action === "pause");
  }
  await expectOutput(["remove-schedule", "q", "daily"], /daily removed/);
  await expectOutput(["upsert-schedule", "q", "often", "100ms", "{}"], /often stored/);
  const queue = engine.queue("q");
  queue.work({ concurrency: 4 }, () => {});
  await until(async () => (await queue.getCounts()).completed > 0);
  await expectOutput(["list-workers", "q"], /running +\d +4 /);
  const { stdout } = await run(["lock-holder", "list", "-o", "json", "--endpoints", address, "--timeout", "30s"]);
  assert.deepEqual((JSON.parse(stdout) as { locks: unknown[] }).locks, []);
});

test("a payload with large integers and deep nesting is shown unchanged, and harms no process", async (context) => {
  const { engine, address } = await open(context);
  const cli = async (...words: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(["queue", ...words, "--endpoints", address]);
    assert.equal(code, EXIT.ok, stderr);
    return stdout;
  };
  const nested = `${"[".repeat(20_000)}9007199254740993, 1.0, "$&"${"]".repeat(20_000)}`;
  await cli("add", "q", "0", "--id", "deep");
  await cli("cancel", "q", "deep");
  await cli("retry", "q", "deep", "--data", nested);
  await cli("upsert-schedule", "q", "hourly", "1h", nested);
  for (const words of [
    ["get", "q", "deep"],
    ["get", "q", "deep", "-o", "json"],
    ["list-jobs", "q", "-o", "json"],
    ["list-schedules", "q", "-o", "json"],
  ])
    assert.ok((await cli(...words)).includes(nested), words.join(" "));
  const response = await fetch(`http://${address}/v1/queues/q/jobs/deep`);
  assert.ok((await response.text()).includes(nested));
  const queue = engine.queue("q");
  await queue.add(1, { id: "next" });
  const client = await connect({ endpoints: [address] });
  context.after(() => client.close());
  client.queue("q").work(({ data }) => data);
  await assert.rejects(queue.waitForResult("deep"), { code: "REJECTED", message: /the result cannot be stored as JSON/ });
  assert.equal(await queue.waitForResult("next"), 1);
});
