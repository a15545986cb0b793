/**
 * Runs time-dependent scenarios against a real etcd and this server: leases expire, and locks and
 * elections pass to the next client. Also injects faults into this server's responses, which the
 * comparison must detect.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { MessageInit } from "../../src/wire/schema/messages.ts";
import { compare, type Pair } from "../../src/server/test/differential-run.ts";
import { collectEvents, id, waitForKeyCount, compareWithEtcd } from "../../src/server/test/differential-scenario.ts";
import { openPair as open } from "../../src/server/test/differential-pairs.ts";
import { RelativeRevision, generateSteps, type Step } from "../../src/server/test/differential-steps.ts";
import { bytes, skipWithout, text, WireClient } from "../../src/server/test/wire.ts";
import { until } from "../../src/host/test/until.ts";

const SKIP = skipWithout();

void test(
  "a lease does not expire early, and expiry deletes its keys in key order at one revision",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client) => {
      const { received: events, revisions, close } = collectEvents(client);
      const grantedAt = performance.now();
      await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(5), TTL: 4 });
      const keys = ["z", "a", "m", "a/1"];
      for (const key of keys) await client.call("etcdserverpb.KV", "Put", { key: bytes(key), value: bytes("v"), lease: id(5) });
      // One key is detached from the lease, and one is deleted early.
      await client.call("etcdserverpb.KV", "Put", { key: bytes("m"), value: bytes("w") });
      await client.call("etcdserverpb.KV", "DeleteRange", { key: bytes("a") });
      await until(() => events.length === keys.length + 4, 15_000);
      const livedMs = performance.now() - grantedAt;
      close();
      return {
        told: events,
        isOneRevision: revisions.at(-1) === revisions.at(-2),
        livedFullTtl: livedMs >= 3_900,
        put: await client.outcome("etcdserverpb.KV", "Put", { key: bytes("z"), lease: id(5) }),
        timeToLive: await client.outcome("etcdserverpb.Lease", "LeaseTimeToLive", { ID: id(5), keys: true }),
      };
    });
  },
);

/** @guarantee etcd-clients */
void test("a lock passes to the next client that is still waiting and still has its lease", { skip: SKIP }, async (context) => {
  await compareWithEtcd(context, async (client) => {
    const { received: events, close } = collectEvents(client);
    for (const n of [1, 2, 3, 4]) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL: 600 });
    const lock = (n: number): Promise<unknown> => client.outcome("v3lockpb.Lock", "Lock", { name: bytes("L"), lease: id(n) });
    const first = await lock(1);
    const second = lock(2);
    await waitForKeyCount(client, "L", 2);
    const controller = new AbortController();
    const third = client
      .call("v3lockpb.Lock", "Lock", { name: bytes("L"), lease: id(3) }, { signal: controller.signal })
      .catch(() => "given up");
    await waitForKeyCount(client, "L", 3);
    const fourth = lock(4);
    await waitForKeyCount(client, "L", 4);
    controller.abort();
    await third;
    await waitForKeyCount(client, "L", 3);
    await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(1) });
    const acquired = await second;
    await client.call("v3lockpb.Lock", "Unlock", { key: bytes("L/2") });
    const last = await fourth;
    await until(() => events.length === 7);
    close();
    return { first, passed: acquired, last, told: events };
  });
});

void test(
  "an election passes to the next candidate that still has its lease, and observers see every leader",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client) => {
      const name = bytes("E");
      for (const n of [1, 2, 3]) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL: 600 });
      const campaign = (n: number): Promise<unknown> =>
        client.outcome("v3electionpb.Election", "Campaign", { name, lease: id(n), value: bytes(`candidate ${n}`) });
      const observed: string[] = [];
      const observer = (async () => {
        for await (const { kv } of client.serverStream("v3electionpb.Election", "Observe", { name })) {
          observed.push(text(kv!.value));
          if (observed.length === 4) return;
        }
      })();
      const first = (await campaign(1)) as { leader: { rev: string } };
      await until(() => observed.length === 1);
      // Ignore the response, which depends on the etcd version because the candidate's key is
      // deleted.
      void campaign(2).catch(() => {});
      await waitForKeyCount(client, "E", 2);
      const third = campaign(3).then((outcome) => (typeof outcome === "string" ? outcome : "elected"));
      await waitForKeyCount(client, "E", 3);
      const leaderKey: MessageInit<"v3electionpb.LeaderKey"> = {
        name,
        key: bytes("E/1"),
        rev: Number(first.leader.rev),
        lease: id(1),
      };
      const proclaimed = await client.outcome("v3electionpb.Election", "Proclaim", { leader: leaderKey, value: bytes("again") });
      await until(() => observed.length === 2);
      await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(2) });
      await client.call("v3electionpb.Election", "Resign", { leader: leaderKey });
      await until(() => observed.length === 3);
      const lost = await client.outcome("v3electionpb.Election", "Proclaim", { leader: leaderKey, value: bytes("too late") });
      const after = await third;
      await client.outcome("v3electionpb.Election", "Proclaim", {
        leader: {
          name,
          key: bytes("E/3"),
          rev: (await client.call("v3electionpb.Election", "Leader", { name })).kv!.create_revision,
          lease: id(3),
        },
        value: bytes("the end"),
      });
      await observer;
      return { first, proclaimed, lost, after, observed };
    });
  },
);

/** A client that injects a fault into each outcome. */
class FaultyClient extends WireClient {
  fault: (method: string, outcome: unknown) => unknown = (_, outcome) => outcome;

  override async outcome(service: Parameters<WireClient["outcome"]>[0], method: string, request: object): Promise<unknown> {
    return this.fault(method, await super.outcome(service, method, request));
  }
}

const FAULTS: Readonly<Record<string, (method: string, outcome: unknown) => unknown>> = {
  "a count that is too low": (method, outcome) => {
    const { count } = outcome as { count?: string };
    return method === "Range" && count !== undefined ? { ...(outcome as object), count: String(Number(count) - 1) } : outcome;
  },
  "a different error message": (_, outcome) => (typeof outcome === "string" ? `${outcome}.` : outcome),
  "a missing `more` flag": (method, outcome) => (method === "Range" ? { ...(outcome as object), more: undefined } : outcome),
};

for (const [description, fault] of Object.entries(FAULTS)) {
  /** @guarantee etcd-clients */
  void test(`the comparison detects ${description}`, { skip: SKIP }, async () => {
    const difference = await compare(() => openPair(fault), generateSteps(1, 150), new Map());
    assert.ok(difference !== undefined);
  });
}

void test("the comparison detects an event that only one side sends", { skip: SKIP }, async () => {
  const put = (key: string): Step => ({
    kind: "call",
    service: "etcdserverpb.KV",
    method: "Put",
    request: { key: bytes(key), value: bytes("v") },
  });
  let pair: Pair | undefined;
  const steps: Step[] = [
    { kind: "watch", stream: 0, settled: true, creates: [{ key: bytes("a") }] },
    put("a"),
    // This server's watch covers one more key than etcd's.
    { kind: "watch", stream: 1, settled: true, creates: [{ key: bytes("a"), start_revision: new RelativeRevision(0) }] },
    put("b"),
  ];
  const open = async (): Promise<Pair> => {
    pair = await openPair((_, outcome) => outcome);
    const { ours } = pair;
    const take = ours.runStep.bind(ours);
    ours.runStep = (step) =>
      take(
        step.kind === "watch" && step.stream === 1
          ? { ...step, creates: [{ key: bytes("a"), range_end: bytes("c"), start_revision: 1 }] }
          : step,
      );
    return pair;
  };
  const difference = await compare(open, steps, new Map());
  assert.match(JSON.stringify(difference?.theirs), /stream 1/);
});

/** Opens a pair of servers, with a fault injected into this server's responses. */
function openPair(fault: (method: string, outcome: unknown) => unknown): Promise<Pair> {
  return open(undefined, (cleanups, address) => {
    const client = new FaultyClient(cleanups, address);
    client.fault = fault;
    return client;
  });
}
