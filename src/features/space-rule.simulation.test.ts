/** How keys and the kinds of records share the quota, as applications and the doctor see it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../client/client.ts";
import { KEY_INDEX_BYTES } from "../core/kv/state/mvcc-store.ts";
import { diagnose } from "../doctor/diagnose.ts";
import { EngineError } from "../errors.ts";
import { FaultyCluster } from "../testing/test/faulty-cluster.ts";
import { IS_SHORT } from "../../test/support/depth.ts";
import { openCluster } from "./queues/test/queue-fixture.ts";
import { openStore, session } from "./web-sessions/test/store-fixture.ts";

const MIB = 1 << 20;
const TEXT = "x".repeat(2_000);

/** Each writes one more, and throws if there is no space for it. */
const WRITES: Readonly<Record<string, (client: Client, name: string) => Promise<unknown>>> = {
  'queue "mail"': (client) => client.queue("mail").add(TEXT),
  'session store "': (client, name) => openStore(client).set(name, session({ user: TEXT })),
  'rate limiter "api"': (client, name) =>
    client.rateLimiter("api", { max: 1, windowMs: 1e6 }).set(name.padEnd(120), { used: 1, resetAfterMs: 1e6 }),
};

async function findingsOf(client: Client): Promise<string[]> {
  const findings = diagnose(await client.maintenance.getDiagnostics());
  return findings.filter(({ check }) => check === "quota").map(({ severity, message }) => `${severity}: ${message}`);
}

/** Writes until one is rejected. Resolves with that error, and with the doctor's findings before each step. */
async function flood(client: Client, write: (name: string) => Promise<unknown>, step: number) {
  const findings: string[][] = [];
  for (let at = 0; ; at++) {
    if (at % step === 0) findings.push(await findingsOf(client));
    try {
      await write(String(at));
    } catch (error) {
      assert.ok(EngineError.is(error));
      return { code: error.code, findings };
    }
  }
}

test("the default quota of a container of 512 MiB holds 100,000 sessions of 200 bytes", async (context) => {
  // All limits are proportional to the quota.
  const scale = IS_SHORT ? 16 : 1;
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: (104 * MIB) / scale } } });
  const store = openStore(cluster.engine("n1"));
  const cookie = { originalMaxAge: 86_400_000, secure: true, httpOnly: true, path: "/", sameSite: "lax" };
  const expires = new Date(Date.now() + cookie.originalMaxAge);
  const save = (at: number) => store.set(String(at).padStart(32, "0"), { cookie: { ...cookie, expires }, user: "x".repeat(200) });
  for (let saved = 0; saved < 100_000 / scale; saved += 250)
    await Promise.all(Array.from({ length: 250 }, (_, at) => save(saved + at)));
  assert.notEqual(await store.get("0".repeat(32)), null, "none was evicted");
});

for (const [subject, write] of Object.entries(WRITES)) {
  test(`the doctor warns before a ${subject.split(' "')[0]} rejects`, async (context) => {
    const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } })).engine("n1");
    const { code, findings } = await flood(engine, (name) => write(engine, name), 10);
    assert.equal(code, "OVERLOADED");
    assert.deepEqual(findings[Math.floor(0.7 * findings.length)], []);
    assert.ok(findings[Math.floor(0.88 * findings.length)]![0]?.startsWith(`warning: ${subject}`), String(findings.at(-1)));
    assert.ok((await findingsOf(engine))[0]!.startsWith(`critical: ${subject}`));
  });
}

test("the doctor warns before many small queues reject", async (context) => {
  const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } })).engine("n1");
  const { findings } = await flood(engine, (name) => engine.queue(name).add(TEXT), 10);
  assert.match(String(findings[Math.floor(0.88 * findings.length)]), /^warning: the space for all unfinished jobs is 8\d% full/);
});

/** @guarantee rate-limits */
test("a flood of keys leaves jobs, sessions and counters their minimums, and the doctor warns first", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { limits: { maxDataBytes: 4 * MIB } } });
  const leader = await cluster.leader();
  await leader.queue("first").add(1);
  const { code, findings } = await flood(leader, (name) => leader.put(name, TEXT.repeat(10)), 5);
  assert.equal(code, "NO_SPACE");
  assert.match(String(findings.at(-2)), /^warning: 9\d% of the quota of 4194304 bytes is used or reserved/);
  for (const client of cluster.engines) {
    for (const write of Object.values(WRITES)) for (let at = 0; at < 8; at++) await write(client, client.name + at);
    await client.queue("bulk").addBulk([{ data: 1 }, { data: 2 }]);
    await assert.rejects(client.put("more", TEXT.repeat(10)), { code: "NO_SPACE" });
  }
  assert.ok((await leader.maintenance.status()).dataBytes <= 4 * MIB);
});

/** Fills new queues until one takes no job, and then expects space for sessions and counters. */
async function floodQueuesThenLogIn(flooder: Client, other: Client): Promise<void> {
  for (let queues = 0, added = 1; added > 0; queues++) {
    const queue = flooder.queue(`flood${queues}`);
    await flood(other, () => queue.add(TEXT), 1_000);
    added = (await queue.getCounts()).waiting;
  }
  for (const write of Object.values(WRITES).slice(1)) for (let at = 0; at < 8; at++) await write(other, String(at));
}

/** @guarantee rate-limits */
test("jobs take no other kind's minimum once the indexes of small keys have filled the default quota", async () => {
  const cluster = new FaultyCluster({ seed: 1, nodes: 1, node: { maxDataBytes: MIB, indexBytesFree: MIB / 4 } });
  cluster.start(cluster.node("n1"));
  await cluster.scheduler.advance(5_000);
  const engine = cluster.node("n1").engine!;
  const run = async (): Promise<void> => {
    await engine.queue("first").add(1);
    const putMany = (name: string) =>
      Promise.all(Array.from({ length: 20 }, (_, at) => engine.put(`${name} ${at}`, "", { ttlMs: 3_600_000 })));
    assert.equal((await flood(engine, putMany, 1_000)).code, "NO_SPACE");
    await floodQueuesThenLogIn(engine, engine);
  };
  await Promise.all([run(), cluster.scheduler.advance(60_000)]);
});

test("with an explicit quota, the metrics show what the indexes of keys take from the pool", async (context) => {
  const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } })).engine("n1");
  await engine.queue("first").add(1);
  assert.match(await engine.metrics(), /^d_engine_pool_index_bytes 0$/m);
  await Promise.all(Array.from({ length: 4_000 }, (_, at) => engine.put(String(at), "")));
  assert.match(await engine.metrics(), new RegExp(`^d_engine_pool_index_bytes ${4_000 * KEY_INDEX_BYTES - MIB / 4}$`, "m"));
});

test("beside a queue, the metrics show a full quota when a put is rejected", async (context) => {
  const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } })).engine("n1");
  await engine.queue("first").add(1);
  assert.equal((await flood(engine, (name) => engine.put(name, new Uint8Array(10_000)), 1_000)).code, "NO_SPACE");
  const metrics = await engine.metrics();
  const read = (name: string): number => Number(new RegExp(`^${name} (\\d+)$`, "m").exec(metrics)![1]);
  const fraction = read("etcd_mvcc_db_total_size_in_bytes") / read("etcd_server_quota_backend_bytes");
  // etcd's alert fires at 95%, and ours at 92%.
  assert.ok(fraction > 0.95 && fraction <= 1, String(fraction));
});

test("a user's flood of many queues takes no other kind's minimum, and with a limit leaves space for jobs", async (context) => {
  for (const maxBytes of [undefined, MIB / 4]) {
    const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } })).engine("n1");
    await engine.auth.addRole({ name: "eve", permissions: [{ access: "readwrite", target: { prefix: "eve/" } }] });
    await engine.auth.addUser({ name: "eve", roles: ["eve"] });
    await engine.auth.setLimits({ user: "eve" }, { maxBytes });
    // Records do not count the history, which now takes half of the quota.
    for (let at = 0; at < 60; at++) await engine.put("overwritten", TEXT.repeat(5));
    await floodQueuesThenLogIn(engine.as("eve").namespace("eve/"), engine);
    if (maxBytes !== undefined) for (let at = 0; at < 100; at++) await engine.queue("mail").add(TEXT);
  }
});
