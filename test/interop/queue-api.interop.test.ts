/** The queue API, as Python, Go and schemathesis use it. */
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { connect } from "d-engine/client";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { until } from "../../src/host/test/until.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { isInstalled, startServed, WireClient } from "../../src/server/test/wire.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { write } from "../support/toolchain.ts";

// oxlint-disable-next-line typescript/no-explicit-any -- the assertions check the shape
type Reply = any;

const { RPC_GO_PEER, SCHEMATHESIS } = process.env;
const unless = (peer: unknown, name: string): object => ({ skip: !peer && `${name} is not installed`, timeout: 400_000 });

/** Waits until a member has served a heartbeat. */
function untilConfirmed(addresses: readonly string[]): Promise<unknown> {
  return until(async () => {
    const metrics = await Promise.all(addresses.map(async (address) => (await fetch(`http://${address}/metrics`)).text()));
    return /^grpc_server_handled_total.*grpc_method="Heartbeat".* [1-9]\d*$/m.test(metrics.join("\n"));
  });
}

void test("the Python example keeps its job when its member hangs", unless(isInstalled("python3"), "Python"), async (context) => {
  const servers = await Servers.start(context, "ours", 3);
  const { addresses } = servers;
  const client = await connect({ endpoints: addresses.slice(1), timeoutMs: 30_000 });
  context.after(() => client.close({ graceMs: 0 }));
  const queue = client.queue("work");
  const urls = addresses.map((address) => `http://${address}`);
  await queue.add({ seconds: 13 }, { id: "j" });
  void new CliProcess(context, [repoPath("examples/worker.py"), "work", ...urls], { command: ["python3"] });
  await untilConfirmed(addresses.slice(0, 1));
  servers.programs()[0]!.child.kill("SIGSTOP");
  assert.deepEqual(await queue.waitForResult("j"), { by: "python" });
  assert.equal((await queue.get("j"))!.stalls, 0);
});

/** @guarantee jobs */
void test(
  "the Python example shares a queue with Node.js, and no job is lost when it or the leader is killed",
  unless(isInstalled("python3"), "Python"),
  async (context) => {
    const servers = await Servers.start(context, "ours", 3);
    const { addresses } = servers;
    const statuses = await Promise.all(
      addresses.map((each) => new WireClient(context, each).call("etcdserverpb.Maintenance", "Status", {})),
    );
    const leader = statuses.findIndex((status) => status.leader === status.header!.member_id);
    const client = await connect({ endpoints: addresses, timeoutMs: 30_000 });
    context.after(() => client.close({ graceMs: 0 }));
    const queue = client.queue<{ seconds: number }>("work");
    const urls = [addresses[leader], ...addresses].map((address) => `http://${address}`);
    const startPython = (): CliProcess =>
      new CliProcess(context, [repoPath("examples/worker.py"), "work", ...urls], { command: ["python3"] });
    const startJob = async (id: string, seconds: number): Promise<void> => {
      await queue.add({ seconds }, { id, priority: -1 });
      for await (const { state } of queue.watchJob(id)) if (state === "active") break;
    };

    const victim = startPython();
    await startJob("orphan", 3);
    await untilConfirmed(addresses);
    victim.child.kill("SIGKILL");
    startPython();
    // It outlasts its TTL, so its heartbeats must fail over.
    await startJob("survivor", 13);
    startPython();
    queue.work({ onError: () => {} }, ({ data }) => setTimeout(data.seconds * 1_000, { by: "node" }));
    const added = await queue.addBulk(Array.from({ length: 100 }, () => ({ data: { seconds: 0.05 } })));
    await queue.waitForResult(added[10]!.id);
    await servers.stop(leader, "SIGKILL");

    const results = await Promise.all(added.map(({ id }) => queue.waitForResult(id)));
    assert.deepEqual(new Set(results.map((result) => (result as { by: string }).by)), new Set(["node", "python"]));
    assert.deepEqual(await queue.waitForResult("survivor"), { by: "python" });
    await queue.waitForResult("orphan");
    assert.deepEqual([(await queue.get("orphan"))!.stalls, (await queue.get("survivor"))!.stalls], [1, 0]);
  },
);

void test(
  "grpc-go calls every method of the queue and rate limiter services",
  unless(RPC_GO_PEER, "grpc-go"),
  async (context) => {
    const { engine, address } = await startServed(context);
    const { child } = new CliProcess(context, ["queues", address], { command: [RPC_GO_PEER!] });
    const lines = createInterface(child.stdout!)[Symbol.asyncIterator]();
    const send = async (method: string, request: object): Promise<Reply> => {
      child.stdin!.write(`${method} ${JSON.stringify({ namespace: "n/", ...request })}\n`);
      return JSON.parse((await lines.next()).value as string);
    };
    const call = (method: string, request: object = {}): Promise<Reply> => send(`Queues ${method}`, { queue: "q", ...request });
    const queue = engine.namespace("n/").queue("q");

    const backoff = { delayMs: 1, factor: 1.5, jitter: 0.5 };
    assert.deepEqual(await call("Add", { id: "j", data: '{"n":1}', priority: -5, backoff }), { id: "j", added: true });
    let { job } = await call("Claim");
    assert.deepEqual([job.data, job.attempt], ['{"n":1}', "1"]);
    assert.deepEqual(await call("SetProgress", { claim: job.claim, progress: "50" }), {});
    assert.deepEqual(await call("Fail", { claim: job.claim, message: "no" }), { outcome: "retried" });
    assert.equal((await call("Heartbeat", { claim: job.claim })).code, "FailedPrecondition");
    ({ job } = await call("Claim"));
    assert.deepEqual(await call("Snooze", { claim: job.claim, delayMs: 0 }), { outcome: "snoozed" });
    ({ job } = await call("Claim"));
    assert.deepEqual([job.progress, job.attempt], ["50", "2"]);
    assert.deepEqual(await call("Complete", { claim: job.claim, result: "[true]" }), { outcome: "completed" });
    assert.deepEqual(await queue.waitForResult("j"), [true]);
    const { state, priority, errors } = await call("GetJob", { id: "j" });
    assert.deepEqual([state, priority, errors[0].message], ["completed", "-5", "no"]);

    const { id } = await queue.add("from Node.js");
    ({ job } = await call("Claim"));
    assert.deepEqual(await call("Cancel", { id }), { canceled: true });
    assert.deepEqual(await call("Heartbeat", { claim: job.claim }), { isCanceling: true });
    assert.deepEqual(await call("Claim", { waitMs: 0 }), {});
    assert.deepEqual(await call("Complete", { claim: job.claim }), { outcome: "canceled" });
    assert.deepEqual(await call("Retry", { id, data: "9007199254740993" }), { retried: true });
    assert.equal((await call("GetJob", { id })).data, "9007199254740993");
    assert.deepEqual(await call("Add", { data: "{" }), { code: "InvalidArgument", error: "data: must be valid JSON" });
    assert.match((await call("Add", { data: "1", maxAttempts: 0 })).error, /^max_attempts: /);
    assert.match((await call("Add", { data: "1", backoff: { jitter: "NaN" } })).error, /^backoff.jitter: /);

    const hit = { name: "l", key: "k", max: 1, windowMs: 60_000 };
    assert.equal((await send("RateLimiters Consume", hit)).allowed, true);
    assert.ok(Number((await send("RateLimiters Consume", hit)).retryAfterMs) > 0);
  },
);

void test("the server conforms to its OpenAPI document", unless(SCHEMATHESIS, "schemathesis"), async (context) => {
  const { engine, address } = await startServed(context);
  const directory = temporaryDirectory();
  // Claims must find jobs instead of waiting, and the other requests must find a job or a live claim.
  const queue = engine.queue("q");
  await queue.addBulk(Array.from({ length: 5 }, (_, data) => ({ id: `j${data}`, data })));
  const backlog = engine.namespace("n/").queue("q");
  await backlog.addBulk(Array.from({ length: 2_000 }, (_, data) => ({ data })));
  const claim = async (): Promise<string> => {
    const response = await fetch(`http://${address}/v1/queues/q/claims`, { method: "POST", body: '{"ttlMs":600000}' });
    return ((await response.json()) as { job: { claim: string } }).job.claim;
  };
  const settings = [
    // The default list, and the rejection of a URL that is too long.
    '[checks.negative_data_rejection]\nexpected-statuses = [400, 401, 403, 404, 405, 406, 409, 415, 422, 428, 429, 431, "5xx"]',
    '[[operations]]\ninclude-operation-id = "Claim"\nparameters = { queue = "q", namespace = "n/" }',
    '[[operations]]\ninclude-operation-id = "GetJob"\nparameters = { queue = "q", id = "j0" }',
  ];
  for (const name of ["Heartbeat", "SetProgress", "Complete", "Fail", "Snooze"])
    settings.push(`[[operations]]\ninclude-operation-id = "${name}"\nparameters = { queue = "q", claim = "${await claim()}" }`);
  await engine.queue("scheduled").upsertSchedule("s", "0 0 29 2 *", null);
  for (const name of ["RunSchedule", "PauseSchedule", "ResumeSchedule"])
    settings.push(`[[operations]]\ninclude-operation-id = "${name}"\nparameters = { queue = "scheduled", schedule = "s" }`);
  write(directory, { "schemathesis.toml": settings.join("\n") });
  // JSON Schema cannot express some rules, such as that maxWaitMs is at least delayMs, so a request that
  // matches may still get a 400.
  const checks = ["--checks", "all", "--exclude-checks", "positive_data_acceptance"];
  // An event stream never ends.
  checks.push("--exclude-operation-id", "Subscribe");
  const args = ["run", `http://${address}/v1/openapi.json`, ...checks, "--max-examples", "30", "--seed", "1", "--no-color"];
  const run = new CliProcess(context, [...args, "--phases", "coverage,fuzzing"], { command: [SCHEMATHESIS!], cwd: directory });
  assert.equal(await run.exited, 0, run.stdout + run.stderr);
  context.diagnostic(run.stdout.slice(run.stdout.indexOf("SUMMARY")));
  assert.match(run.stdout, /Tested: 17\n/);
  assert.equal((await queue.getCounts()).completed, 1);
});
