import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { text as readAll } from "node:stream/consumers";
import { connect } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../../host/test/until.ts";
import { EncodedValue } from "../client/job-codec.ts";
import { serve } from "../../../server/serve.ts";
import { fetchAuthToken, startWithUsers } from "../../../server/test/http-users.ts";
import { startServed } from "../../../server/test/wire.ts";

type Reply = Record<string, any> & { readonly status: number; readonly text: string };

/** Returns a function that posts to a path below /v1/queues/q. */
function poster(address: string, headers: Record<string, string> = {}): (path: string, body?: unknown) => Promise<Reply> {
  return async (path, body = {}) => {
    const init = { method: "POST", headers, body: typeof body === "string" ? body : JSON.stringify(body) };
    const response = await fetch(new URL(path, `http://${address}/v1/queues/q/`), body === "GET" ? { headers } : init);
    const text = await response.text();
    return { ...(text.startsWith("{") && JSON.parse(text)), status: response.status, text };
  };
}

async function countCalls(address: string, counter: "started" | "handled"): Promise<number> {
  const metrics = await (await fetch(`http://${address}/metrics`)).text();
  const lines = metrics.matchAll(new RegExp(`^grpc_server_${counter}_total.*grpc_method="Claim".* (\\d+)$`, "gm"));
  return [...lines].reduce((sum, [, count]) => sum + Number(count), 0);
}

void test("a job is added, claimed, checkpointed, snoozed, retried and completed on two servers", async (context) => {
  const { engine, address } = await startServed(context);
  const second = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  context.after(() => second.close({ graceMs: 0 }));
  const [post, other] = [poster(address), poster(second.addresses[0]!)];
  const data = '{"big": 12345678901234567891}';
  const added = await post("jobs", `{"data":${data},"id":"a/é","name":"n","group":"g","backoff":{"delayMs":60000,"jitter":0}}`);
  assert.equal(added.text, '{"id":"a/é","added":true}\n');
  const first = await post("claims", { worker: "me" });
  assert.ok(first.text.includes(`"data":${data}`));
  assert.deepEqual([first["job"].id, first["job"].group, first["job"].attempt], ["a/é", "g", 1]);
  assert.deepEqual([first["job"].name, (await post("jobs/a%2F%C3%A9", "GET"))["name"]], ["n", "n"]);
  const queue = engine.queue("q");
  assert.equal((await queue.listWorkers()).workers[0]!.owner, "me");
  const run = `claims/${first["job"].claim}`;
  assert.equal((await other(`${run}/progress`, { progress: [1] }))["isCanceling"], false);
  assert.equal((await other(`${run}/snooze`, { delayMs: 0 }))["outcome"], "snoozed");
  const { job } = await other("claims");
  assert.deepEqual([job.progress, job.attempt, job.token > first["job"].token], [[1], 1, true]);
  for (const step of ["heartbeat", "complete", "fail"]) assert.equal((await post(`${run}/${step}`)).status, 409);
  assert.equal(
    (await post(`claims/${job.claim}/fail`, { message: "no", name: "KeyError", stack: "here" }))["outcome"],
    "retried",
  );
  const { errors, dueAt } = await post("jobs/a%2F%C3%A9", "GET");
  assert.deepEqual([errors[0].name, errors[0].message, errors[0].stack], ["KeyError", "no", "here"]);
  assert.equal(Date.parse(dueAt) - Date.parse(errors[0].failedAt), 60_000);
  await queue.promote("a/é");
  const last = (await post("claims"))["job"];
  assert.equal(last.attempt, 2);
  assert.equal((await other(`claims/${last.claim}/complete`, { result: { ok: true } }))["outcome"], "completed");
  assert.deepEqual(await queue.waitForResult("a/é"), { ok: true });
  await until(async () => (await engine.leases.list()).length === 0);
});

void test("cancellation, timeouts and disabled retries end a run as they do in Node.js", async (context) => {
  const { address } = await startServed(context);
  const post = poster(address);
  const start = async (id: string, options = {}): Promise<string> => {
    await post("jobs", { data: 1, id, ...options });
    return `claims/${(await post("claims"))["job"].claim}`;
  };
  const canceled = await start("canceled");
  assert.equal((await post("jobs/canceled/cancel"))["canceled"], true);
  assert.equal((await post(`${canceled}/heartbeat`))["isCanceling"], true);
  assert.equal((await post(`${canceled}/progress`, { progress: 1 }))["isCanceling"], true);
  assert.equal((await post(`${canceled}/complete`))["outcome"], "canceled");
  assert.equal((await post(`${await start("final")}/fail`, { retry: false }))["outcome"], "failed");
  const slow = await start("slow", { attemptTimeoutMs: 20, maxAttempts: 1 });
  await until(async () => (await post(`${slow}/heartbeat`)).status === 409);
  const { state, errors } = await post("jobs/slow", "GET");
  assert.deepEqual([state, errors[0].name], ["failed", "TimeoutError"]);
  assert.equal((await post("jobs/none", "GET")).status, 404);
});

/** @guarantee jobs */
void test("heartbeats keep a claim, and one whose response is lost expires", async (context) => {
  const { engine, address } = await startServed(context);
  const post = poster(address);
  await engine.queue("q").addBulk(["kept", "lost"].map((id) => ({ id, data: id })));
  const kept = (await post("claims", { ttlMs: 2_000 }))["job"];
  await post("claims", { ttlMs: 2_500 });
  await until(async () => {
    assert.equal((await post(`claims/${kept.claim}/heartbeat`)).status, 200);
    return (await post("claims", { waitMs: 100 }))["job"]?.id === "lost";
  });
});

void test("poison jobs precede the backlog, large payloads are served, and jobs that must not run fail", async (context) => {
  const { engine, address } = await startServed(context);
  const [post, queue] = [poster(address), engine.queue("q")];
  const claim = async (): Promise<any> => (await post("claims", { waitMs: 0 }))["job"];
  const stall = async (id: string): Promise<void> => {
    const job = await claim();
    assert.equal(job.id, id);
    await post(`claims/${job.claim}/heartbeat`);
    await engine.leases.revoke(job.claim.slice(0, 16));
    await until(async () => (await queue.get(id))!.state === "waiting");
  };
  await queue.add(1, { id: "poison", maxStalls: 2 });
  await stall("poison");
  await stall("poison");
  await queue.add(new EncodedValue(Buffer.from("{")), { id: "garbage" });
  const large = "x".repeat(500_000);
  await queue.addBulk([1, 2].map(() => ({ data: large })));
  await stall("poison");
  assert.equal((await claim()).data, large);
  assert.equal((await claim()).data, large);
  assert.equal(await claim(), undefined);
  for (const id of ["poison", "garbage"]) assert.equal((await post(`jobs/${id}`, "GET"))["state"], "failed");
});

void test("idle polls write nothing, a new job wakes only one, and one that has disconnected gets none", async (context) => {
  const { engine, server, address } = await startServed(context);
  const post = poster(address);
  const socket = connect(Number(address.split(":")[1]), "127.0.0.1").on("error", () => {});
  socket.write("POST /v1/queues/q/claims HTTP/1.1\r\nHost: localhost\r\n\r\n");
  await until(async () => (await countCalls(address, "started")) === 1);
  const polls = Array.from({ length: 20 }, () => post("claims"));
  await until(async () => (await countCalls(address, "started")) === 21);
  await once(socket.resume().end(), "close");
  await until(async () => (await countCalls(address, "handled")) === 1);
  assert.equal((await post("claims", { waitMs: 50 })).text, "{}\n");
  assert.deepEqual(await engine.leases.list(), []);
  await post("jobs", { data: 1 });
  const first = (await Promise.race(polls))["job"];
  await post("jobs", { data: 2 });
  await until(async () => (await countCalls(address, "handled")) === 4);
  await server.close();
  const replies = await Promise.all(polls);
  assert.equal(replies.filter(({ status }) => status === 503).length, 18);
  // Every write to a queue takes a sequence number, so futile claims would widen the gap between the tokens.
  const gap = replies.find(({ job }) => job?.data === 2)!["job"].token - first.token;
  assert.ok(gap < 10, `the gap is ${gap}`);
  assert.equal((await engine.leases.list()).length, 2);
});

void test("bad input is rejected with the name of its field, and changes nothing", async (context) => {
  const { engine, address } = await startServed(context);
  const post = poster(address);
  await post("jobs", { data: 1, id: "j" });
  const { claim } = (await post("claims"))["job"];
  const state = (): Promise<unknown> => Promise.all([engine.queue("q").list(), engine.leases.list()]);
  const before = await state();
  const cases: readonly (readonly [field: string, path: string, body?: unknown])[] = [
    ["body", "jobs", "{"],
    ["body", "jobs", "[]"],
    ["data", "jobs"],
    ["data", "jobs", { data: "x".repeat(1 << 20) }],
    ['"delay"', "jobs", { data: 1, delay: 1 }],
    ['"__proto__"', "jobs", '{"data":1,"__proto__":{}}'],
    ["priority", "jobs", { data: 1, priority: "1" }],
    ["id", "jobs", { data: 1, id: "\uD800" }],
    ["id", "jobs", { data: 1, id: null }],
    ["backoff", "jobs", { data: 1, backoff: [] }],
    ["backoff.jitter", "jobs", { data: 1, backoff: { jitter: 2 } }],
    ["throttle.windowMs", "jobs", { data: 1, throttle: { key: "k" } }],
    ["debounce", "jobs", { data: 1, unique: { key: "k" }, debounce: { key: "k", delayMs: 1 } }],
    ["queue", "../a%2Fb/jobs", { data: 1 }],
    ["queue", "../%FF/jobs", { data: 1 }],
    ["queue", "jobs?queue=other", { data: 1 }],
    ['"namespce"', "jobs?namespce=a", { data: 1 }],
    ["waitMs", "claims", { waitMs: 1e9 }],
    ["ttlMs", "claims", { ttlMs: 0 }],
    ["claim", "claims/junk/complete"],
    ["claim", `claims/${"0".repeat(16)}-1-0-0-ag/heartbeat`],
    ["data", "jobs/j/retry", { data: "x".repeat(1 << 20) }],
    ["progress", `claims/${claim}/progress`, { progress: "x".repeat(65_536) }],
    ["retry", `claims/${claim}/fail`, { retry: "no" }],
    ["delayMs", `claims/${claim}/snooze`, { delayMs: -1 }],
    ["windowMs", "/v1/rate-limiters/l/consume", { key: "k", max: 1 }],
  ];
  for (const [field, path, body] of cases) {
    const { status, error } = await post(path, body);
    assert.ok(status === 400 && error.startsWith(`${field}: `), `${field}: got ${status} ${error}`);
  }
  assert.equal((await post(`claims/${claim.replace(/-\d+/, "-1")}/complete`)).status, 409);
  assert.equal((await post(`../other/claims/${claim}/complete`)).status, 409);
  assert.equal((await poster(address, { origin: "https://evil.example" })("jobs", { data: 1 })).status, 403);
  assert.deepEqual(await state(), before);
  await engine.queue("q").configure({ maxBacklog: 1 });
  await post("jobs", { data: 1 });
  assert.match((await post("jobs", { data: 1 })).text, /backlog of queue q is full.*OVERLOADED/);
});

void test("a user shares queues and limiters with Node.js, within its limits and permissions", async (context) => {
  const { engine, address } = await startWithUsers(context);
  const post = poster(address, { authorization: `Bearer ${await fetchAuthToken(address, "ann")}` });
  const team = engine.namespace("a/");
  await team.queue("q").add("hello");
  const { job } = await post("claims?namespace=a/");
  assert.equal((await post(`claims/${job.claim}/progress?namespace=a/`, { progress: 1 })).status, 200);
  assert.equal((await post(`claims/${job.claim}/complete?namespace=a/`))["outcome"], "completed");
  await until(async () => (await engine.leases.list()).length === 0);

  const limit = { max: 3, windowMs: 60_000 };
  await team.rateLimiter("l", limit).consume("k");
  const consume = (): Promise<Reply> => post("/v1/rate-limiters/l/consume?namespace=a/", { key: "k", cost: 2, ...limit });
  assert.match((await consume()).text, /"allowed":true,"remaining":0,"retryAfterMs":0/);
  assert.match((await consume()).text, /"allowed":false/);
  const bucket = { key: "k", algorithm: "tokenBucket", maxBurst: 10, ...limit };
  assert.equal((await post("/v1/rate-limiters/b/consume?namespace=a/", bucket))["remaining"], 9);

  const poll = post("claims?namespace=a/");
  await until(async () => (await countCalls(address, "started")) === 2);
  await engine.auth.revokeRole("ann", "team");
  assert.equal((await poll).status, 403);
  await engine.auth.grantRole("ann", "team");
  await engine.auth.setLimits({ user: "ann" }, { maxOperationsPerSecond: 2 });
  await team.queue("q").addBulk(Array.from({ length: 50 }, () => ({ data: 1 })));
  await until(async () => (await post("jobs?namespace=a/", { data: 1 })).status === 429);
  await until(async () => {
    const claims = await Promise.all(Array.from({ length: 12 }, () => post("claims?namespace=a/", { waitMs: 0 })));
    return claims.some((claim) => claim["job"] !== undefined) || sleep(1_100, false);
  });
});

/** @guarantee jobs */
void test("an unconfirmed claim uses no stall, unless it is one of many or the job allows none", async (context) => {
  const { engine, address } = await startServed(context);
  const [post, queue] = [poster(address), engine.queue("q")];
  const abandon = async (isConfirmed = false): Promise<number> => {
    const { job } = await post("claims", { worker: "gone" });
    if (isConfirmed) await post(`claims/${job.claim}/heartbeat`);
    await engine.leases.revoke(job.claim.slice(0, 16));
    await until(async () => (await queue.get(job.id))!.state === "waiting");
    assert.equal((await post(`claims/${job.claim}/complete`)).status, 409);
    return (await queue.get(job.id))!.stalls;
  };
  await queue.add(1, { id: "j" });
  assert.deepEqual([await abandon(), await abandon(true)], [0, 1]);
  for (let claims = 1; claims < 20; claims++) assert.equal(await abandon(), 1);
  assert.equal(await abandon(), 2);
  const [{ worker, message }] = (await post("jobs/j", "GET"))["errors"];
  assert.deepEqual([worker, message], ["gone", "its worker died or lost its lease"]);
  await queue.remove("j");
  await queue.add(1, { maxStalls: 0 });
  assert.equal(await abandon(), 1);
});

void test("a report ends its attempt, whatever its message or the size of its result", async (context) => {
  const { engine, address, client } = await startServed(context, { maxRequestBytes: 100_000 });
  const [post, queue] = [poster(address), engine.queue("q")];
  const start = async (): Promise<{ readonly id: string; readonly claim: string }> => {
    await queue.add(1, { maxAttempts: 1 });
    return (await post("claims", { worker: "me" }))["job"];
  };
  const [large, huge] = ["x".repeat(70_000), "x".repeat(1_000_000)];
  for (const [body, expected] of [
    [{ message: "", name: "", stack: "" }, /no reason/],
    [{ message: null, name: null, stack: null }, /no reason/],
    [{ message: { status: 402 }, stack: ["a"] }, /^\{"status":402\}$/],
    [{ message: "\uD800\0" }, /^.{2}$/],
    [{ message: large, stack: large }, /^x{485}\.\.\. \[truncated\]$/],
    [{ message: huge }, /too large/],
  ] as const) {
    const { id, claim } = await start();
    assert.equal((await post(`claims/${claim}/fail`, body))["outcome"], "failed");
    const { message, worker } = (await queue.get(id))!.errors[0]!;
    assert.ok(expected.test(message) && worker === "me", message);
  }
  const latin1 = await start();
  const init = {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: Buffer.from('{"message":"é"}', "latin1"),
  };
  await (await fetch(`http://${address}/v1/queues/q/claims/${latin1.claim}/fail`, init)).text();
  assert.equal((await queue.get(latin1.id))!.errors[0]?.message, "\uFFFD");
  const session = connectHttp2(`http://${address}`);
  context.after(() => session.destroy());
  const senders: readonly ((claim: string, result: string) => Promise<any>)[] = [
    (claim, result) => post(`claims/${claim}/complete`, { result }),
    (claim, result) =>
      client
        .call("d_engine.queues.Queues", "Complete", { queue: "q", claim, result: JSON.stringify(result) })
        .catch((error: Error) => ({ error: error.message })),
    async (claim, result) => {
      const stream = session.request({ ":method": "POST", ":path": `/v1/queues/q/claims/${claim}/complete` });
      return JSON.parse(await readAll(stream.end(JSON.stringify({ result }))));
    },
  ];
  for (const send of senders) {
    const { id, claim } = await start();
    assert.match((await send(claim, huge)).error, /exceeds|larger|at most/);
    assert.equal((await send(claim, large)).outcome, "completed");
    assert.equal(await queue.waitForResult(id), large);
  }
});

/** @guarantee jobs */
void test("a repeated report returns its outcome, even if the job is gone or runs elsewhere", async (context) => {
  const { engine, address } = await startServed(context);
  const post = poster(address);
  await engine.queue("q", { keepCompleted: { maxCount: 0 } }).add(1, { id: "j", backoff: { delayMs: 0 } });
  const repeats: (() => Promise<void>)[] = [];
  for (const [action, body, outcome] of [
    ["snooze", { delayMs: 0 }, "snoozed"],
    ["fail", {}, "retried"],
    ["complete", {}, "completed"],
  ] as const) {
    const { claim } = (await post("claims"))["job"];
    for (const repeat of repeats) await repeat();
    assert.equal((await engine.queue("q").get("j"))!.attemptsMade, Number(action === "complete"));
    repeats.push(async () => assert.equal((await post(`claims/${claim}/${action}`, body))["outcome"], outcome));
    await repeats.at(-1)!();
  }
  await until(async () => (await engine.leases.list()).length === 0);
  for (const repeat of repeats) await repeat();
});

void test("a failed job is retried with an edited payload, which passes through unchanged", async (context) => {
  const { address } = await startServed(context);
  const post = poster(address);
  await post("jobs", { data: 1, id: "j" });
  assert.equal((await post("jobs/j/retry", { data: 2 }))["retried"], false);
  for (const [body, data] of [
    ['{"data":[9007199254740993, 1.0]}', "[9007199254740993, 1.0]"],
    ["{}", "[9007199254740993, 1.0]"],
    ['{"data":null}', "null"],
  ]) {
    await post("jobs/j/cancel");
    assert.equal((await post("jobs/j/retry", body))["retried"], true);
    assert.ok((await post("jobs/j", "GET")).text.includes(`"data":${data}`));
  }
});

void test("every error of the JSON API is JSON", async (context) => {
  const { address } = await startServed(context, { maxRequestBytes: 2_000 });
  const session = connectHttp2(`http://${address}`);
  context.after(() => session.destroy());
  for (const [status, code, path, headers, body] of [
    [404, "NOT_FOUND", "/v1/queues/q", {}, "{}"],
    [404, "NOT_FOUND", "/v1/rate-limiters/l", {}, "{}"],
    [405, "INVALID_ARGUMENT", "/v1/queues/q/jobs/j", {}, "{}"],
    [403, "PERMISSION_DENIED", "/v1/channels/c/messages", { origin: "https://evil.example" }, "{}"],
    [413, "INVALID_ARGUMENT", "/v1/queues/q/jobs", {}, " ".repeat(5_000)],
    [431, "INVALID_ARGUMENT", "/v1/queues/q/jobs", { authorization: "x".repeat(17_000) }, "{}"],
  ] as const) {
    const response = await fetch(`http://${address}${path}`, { method: "POST", headers, body });
    assert.deepEqual([response.status, response.headers.get("content-type")], [status, "application/json"]);
    const stream = session.request({ ":method": "POST", ":path": path, ...headers }).end(body);
    for (const text of await Promise.all([response.text(), readAll(stream)])) assert.equal(JSON.parse(text).code, code, text);
  }
});
