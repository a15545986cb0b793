import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { SlowRequest } from "../../client/diagnostics.ts";
import type { LogRecord } from "../../client/settings.ts";
import type { Engine } from "../../engine/engine.ts";
import { createTestCluster, type TestClusterOptions } from "../../testing/test-cluster.ts";
import { DIAGNOSTICS_PENDING_MAX } from "./diagnostics-calls.ts";
import { SAMPLES_MAX } from "./sampler.ts";
import { SLOW_REQUESTS_PER_WINDOW } from "./slow-request-log.ts";

async function start(context: TestContext, engine: TestClusterOptions["engine"] = {}, nodes = 3) {
  const logs: LogRecord[] = [];
  const cluster = await createTestCluster({ seed: 1, nodes, engine: { ...engine, log: (record) => void logs.push(record) } });
  context.after(() => cluster.close());
  const leader = await cluster.leader();
  // The first write opens a session.
  for (const member of cluster.engines) await member.put("warm", "up");
  // The simulated disk is not slow while it has background work.
  await cluster.clock.advance(5_000);
  const [follower, other] = cluster.engines.filter((member) => member !== leader) as [Engine, Engine];
  return { cluster, logs, leader, follower, other };
}

async function reportOf(engine: Engine, startAt?: Date) {
  const { members } = await engine.maintenance.getDiagnostics({ startAt });
  return members.find(({ id }) => id === engine.memberId)!.report!;
}

async function assertBlames(
  engine: Engine,
  key: string,
  phase: `${"queue" | "sync" | "replication" | "apply"}Ms`,
): Promise<SlowRequest> {
  const request = (await reportOf(engine)).slowRequests.find((slow) => slow.key === key);
  assert.ok(request, `${key} was not recorded`);
  const { queueMs, syncMs, replicationMs, applyMs, durationMs } = request;
  assert.ok(request[phase] > 0.7 * durationMs, JSON.stringify(request));
  assert.ok(Math.abs(queueMs + syncMs + replicationMs + applyMs - durationMs) < 0.5, JSON.stringify(request));
  return request;
}

test("any member, and a remote client, reports on all members", async (context) => {
  const { cluster, leader, follower } = await start(context);
  // A client opens its session through the log, which would show as lag.
  const remote = await cluster.connect();
  await cluster.clock.advance(10_000);
  const startAt = new Date(cluster.clock.now().getTime() + 1);
  await Promise.all(Array.from({ length: 30 }, (_, i) => follower.put(`k${i}`, "v")));
  await follower.getMany(["k1", "k2"]);
  await cluster.clock.advance(10_000);
  for (const client of [leader, follower, remote]) {
    const { members, leader: leaderId } = await client.maintenance.getDiagnostics({ startAt });
    assert.equal(leaderId, leader.memberId);
    assert.deepEqual(
      members.map(({ name, role, error, report }) => [name, role, error, report?.keys, report?.lagEntries, report?.events]),
      ["n1", "n2", "n3"].map((name) => [name, name === leader.name ? "leader" : "follower", undefined, 31, 0, []]),
    );
    const { samples } = members.find(({ name }) => name === follower.name)!.report!;
    assert.deepEqual(
      samples.map(({ recordedAt, writes, reads, p99Ms }) => [Number(recordedAt) % 5_000, writes, reads, p99Ms !== undefined]),
      [
        [0, 30, 2, true],
        [0, 0, 0, false],
      ],
    );
  }
});

/**
 * @guarantee diagnostics
 *
 * Diagnostics work without a quorum, and say where the time went.
 *
 * Any member reports on all the members that it can reach, and says why it has no report from the others. A slow
 * read or write is either logged with its phases or counted as suppressed. Each alerting rule
 * (docs/monitoring.md) fires under its fault, and none on a healthy cluster.
 *
 * Exceptions: with auth enabled, a network client needs a quorum to authenticate. A restart clears a member's
 * history. The rules are tested with their minutes shortened to seconds.
 */
test("diagnostics need no quorum, and say within a second why a member has no report", async (context) => {
  const { cluster, leader, follower, other } = await start(context);
  await cluster.crash(leader.name);
  await cluster.clock.advance(15_000);
  cluster.pause(other.name);
  await cluster.clock.advance(3_000);
  const startedAt = cluster.clock.now().getTime();
  const { members } = await follower.maintenance.getDiagnostics();
  assert.ok(cluster.clock.now().getTime() - startedAt <= 1_000);
  const find = ({ name }: Engine) => members.find((member) => member.name === name)!;
  assert.deepEqual(
    [leader, other, follower].map((member) => find(member).errorKind),
    ["unreachable", "timeout", undefined],
  );
  const events = find(follower).report!.events.map(({ message }) => message);
  assert.match(events.join("\n"), new RegExp(`${leader.name} is the leader in term[^]*lost the leader`));

  const calls = Array.from({ length: DIAGNOSTICS_PENDING_MAX + 1 }, () => follower.maintenance.getDiagnostics());
  await assert.rejects(calls.pop()!, { code: "OVERLOADED" });
  await Promise.all(calls);
  cluster.resume(other.name);
});

test("a member keeps one hour of samples without gaps", async (context) => {
  const { cluster, leader } = await start(context, { heartbeatMs: 5_000, electionTimeoutMs: 50_000 }, 1);
  await cluster.clock.advance(2 * 3_600_000);
  const { samples, reportedAt } = await reportOf(leader);
  assert.equal(samples.length, SAMPLES_MAX);
  assert.ok(samples.every(({ recordedAt }, i) => Number(recordedAt) === Number(samples[0]!.recordedAt) + i * 5_000));
  assert.ok(Number(reportedAt) - Number(samples.at(-1)!.recordedAt) < 5_000);
});

for (const nodes of [1, 3])
  test(`a slow request blames slow disks, with ${nodes} members`, async (context) => {
    const { cluster, leader, logs } = await start(context, { slowRequestMs: 40 }, nodes);
    for (const { name } of cluster.engines) cluster.disk(name, "slow");
    for (let i = 0; i < 4; i++) await leader.put(`k${i}`, "a secret value");
    const { slowRequests } = await reportOf(leader);
    const total = (phase: "syncMs" | "durationMs"): number => slowRequests.reduce((sum, request) => sum + request[phase], 0);
    assert.ok(total("syncMs") > 0.6 * total("durationMs"), JSON.stringify(slowRequests));
    assert.ok(
      logs.some(({ message, fields }) => message === "slow request" && fields["key"] === "k0" && fields["operation"] === "put"),
    );
    assert.doesNotMatch(JSON.stringify([logs, slowRequests]), /secret/);
  });

/** @guarantee diagnostics */
test("a slow write or read blames slow peers, on the leader and on a follower", async (context) => {
  const { cluster, leader, follower, other } = await start(context, { slowRequestMs: 100 });
  for (const { name } of [follower, other]) cluster.link(leader.name, name, { delayMs: 200 });
  for (const member of [leader, follower]) {
    await Promise.all([member.put("write", "v"), member.put("second", "v")]);
    await member.get("read", { consistency: "linearizable" });
    assert.equal((await assertBlames(member, "write", "replicationMs")).count, 2);
    assert.equal((await assertBlames(member, "read", "replicationMs")).operation, "get");
  }
});

test("a slow request blames a blocked node thread, whether it was blocked before or after the proposal", async (context) => {
  const { cluster, leader, follower, other } = await start(context);
  for (const { name } of [follower, other]) cluster.link(leader.name, name, { delayMs: 10 });
  for (const key of ["before", "after"]) {
    const put = leader.put(key, "v");
    if (key === "after") await cluster.clock.advance(5);
    cluster.pause(leader.name);
    await cluster.clock.advance(700);
    cluster.resume(leader.name);
    await put;
    await assertBlames(leader, key, "queueMs");
  }
});

test("a call that times out is logged with its error, and a read that waits for a revision blames applying", async (context) => {
  const { cluster, leader, follower, other } = await start(context);
  await assert.rejects(follower.range({ prefix: "future" }, { minRevision: 1_000, timeoutMs: 400 }), { code: "TIMEOUT" });
  await assertBlames(follower, "future", "applyMs");
  cluster.partition([leader.name], [follower.name, other.name]);
  await assert.rejects(leader.put(Uint8Array.of(0x61, 0x0a, 0xff), "v", { timeoutMs: 400 }), { code: "TIMEOUT" });
  assert.equal((await assertBlames(leader, "a\\x0a\\xff", "replicationMs")).error, "TIMEOUT");
});

/** @guarantee diagnostics */
test("the slow-request log is rate-limited, and says how many requests it suppressed", async (context) => {
  const { cluster, leader, follower, other, logs } = await start(context, { slowRequestMs: 100 });
  for (const { name } of [follower, other]) cluster.link(leader.name, name, { delayMs: 150 });
  logs.length = 0;
  for (let i = 0; i < 20; i++) await leader.put("k", "v");
  await cluster.clock.advance(10_000);
  assert.equal(logs.filter(({ message }) => message === "slow request").length, SLOW_REQUESTS_PER_WINDOW);
  assert.deepEqual(logs.at(-1)?.fields, { suppressed: 20 - SLOW_REQUESTS_PER_WINDOW });
  assert.match(await leader.metrics(), /^d_engine_slow_requests_total 20$/m);
});

test("only root may read diagnostics, and a slow write names its user", async (context) => {
  const { cluster, leader } = await start(context, { slowRequestMs: 40 }, 1);
  await leader.auth.addRole({ name: "writer", permissions: [{ target: { prefix: "k" }, access: "readwrite" }] });
  await leader.auth.addUser({ name: "alice", roles: ["writer"] });
  await assert.rejects(leader.as("alice").maintenance.getDiagnostics(), { code: "PERMISSION_DENIED" });
  await cluster.clock.advance(5_000);
  cluster.disk(leader.name, "slow");
  await leader.as("alice").put("k", "v");
  assert.equal((await assertBlames(leader, "k", "syncMs")).user, "alice");
});

test("logs and events name members by name", async (context) => {
  const { cluster, leader, follower, other, logs } = await start(context);
  await leader.cluster.moveLeader(follower.memberId);
  await cluster.crash(other.name);
  await cluster.clock.advance(10_000);
  await follower.cluster.remove(other.memberId);
  const { events } = await reportOf(follower);
  assert.ok(events.some(({ message }) => message === `${other.name} was removed`));
  assert.ok(logs.some(({ message, fields }) => message === "leader" && fields["leader"] === follower.name));
  // These fields are meant to hold an ID.
  const text = JSON.stringify([logs, events], (name, value: unknown) =>
    /^(?:remote-peer-id|memberId)$/.test(name) ? undefined : value,
  );
  for (const { memberId } of [leader, follower, other]) assert.ok(!text.includes(memberId), text);
});
