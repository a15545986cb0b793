/**
 * Tests that unauthenticated clients and ordinary users cannot exhaust a server's resources or
 * starve other clients.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { internalsOf } from "../../engine/engine-internals.ts";
import { ANONYMOUS, createCaller } from "../../core/kv/auth/caller.ts";
import { REQUIRES_ADMIN } from "../../core/kv/auth/authorizer.ts";
import { SCANS_MAX } from "../../core/limits.ts";
import type { Method } from "../../rpc/index.ts";
import { until } from "../../host/test/until.ts";
import { startWithUsers, fetchAuthToken } from "../test/http-users.ts";
import { bytes, methodOf } from "../test/wire.ts";
import { prefixRange } from "../grpc/range-pages.ts";
import { DENIED, outcomeOf } from "./test/auth-server.ts";

const TIMEOUT = { timeout: 60_000 };

test("a denied request releases the memory that it was charged while it waited for the leader", TIMEOUT, async (context) => {
  const { address, client } = await startWithUsers(context);
  const headers = ["token", await fetchAuthToken(address, "bob")];
  const send = (length: number): Promise<string> =>
    outcomeOf(
      client.call(
        "d_engine.client.RaftClientService",
        "HandleClientRead",
        { keys: Array.from({ length }, () => bytes("k")) },
        { headers },
      ),
    );
  // Together these need more than the largest budget, so each must have released its part.
  for (let round = 0; round < 50; round++) assert.equal(await send(11_000), DENIED);
});

test("a user who occupies all of a member's scan slots does not block short ranges", TIMEOUT, async (context) => {
  const { address, client, engine } = await startWithUsers(context);
  await Promise.all([engine.put("a/1", "1"), engine.put("a/2", "2")]);
  const { calls } = internalsOf(engine)!.context;
  const request = prefixRange(bytes("a/"), { limit: 0, revision: undefined });
  const scan = {
    request,
    maxBytes: 1,
    pin: true,
    pinned: 0,
    consistency: "eventual",
    minRevision: 0,
    timeoutMs: 30_000,
  } as const;
  for (let held = 0; held < SCANS_MAX; held += 500) await Promise.all(Array.from({ length: 500 }, () => calls.range(scan).reply));
  await assert.rejects(calls.range(scan).reply, { code: "OVERLOADED" });
  const headers = ["token", await fetchAuthToken(address, "root")];
  assert.equal(
    (await client.call("etcdserverpb.KV", "Range", { key: bytes("a/"), range_end: bytes("a0") }, { headers })).count,
    2,
  );
});

/** @guarantee user-limits */
test("a user's limit of scans stops only that user, on every interface", TIMEOUT, async (context) => {
  const { address, client, engine } = await startWithUsers(context);
  await Promise.all(Array.from({ length: 30 }, (_, i) => engine.put(`a/${i}`, new Uint8Array(200_000))));
  await engine.auth.setLimits({ user: "ann" }, { maxScans: 1, maxLeases: 0 });
  const startScan = (user: string) => engine.as(user).scan({ prefix: "a/" })[Symbol.asyncIterator]();
  const stream = async (user: string): Promise<unknown> => {
    const method = methodOf("etcdserverpb.KV", "RangeStream") as Method<unknown, unknown, "serverStream">;
    const headers = ["token", await fetchAuthToken(address, user)];
    let parts = 0;
    for await (const _ of client.rpc.serverStream(method, { key: bytes("a/"), range_end: bytes("a0") }, { headers })) parts++;
    return parts;
  };
  const open = startScan("ann");
  await open.next();
  await assert.rejects(startScan("ann").next(), { code: "OVERLOADED", message: /limit of 1 scans/ });
  assert.match(await outcomeOf(stream("ann")), /^8 .*limit of 1 scans/);
  assert.equal(await outcomeOf(stream("root")), "ok");
  await open.return?.();
  assert.equal(await outcomeOf(stream("ann")), "ok");
  await assert.rejects(engine.as("ann").put("a/t", "", { ttlMs: 1_000 }), { code: "OVERLOADED", message: /--max-leases/ });
  assert.equal((await engine.auth.listLimits())[0]!.used.leases, 0);
  await assert.rejects(engine.auth.setLimits({ prefix: "a/" }, { maxScans: 1 }), { code: "INVALID_ARGUMENT" });
});

test("a flood of denied calls starves neither authentication nor administrators", TIMEOUT, async (context) => {
  const { engine } = await startWithUsers(context);
  const { authCache } = internalsOf(engine)!;
  const flood = [ANONYMOUS, createCaller({ user: "bob" })].map((caller) =>
    Promise.allSettled(Array.from({ length: 16_385 }, () => authCache.catchUp(caller))),
  );
  await Promise.all([authCache.catchUp(), authCache.admit(createCaller({ user: "root" }), REQUIRES_ADMIN, true)]);
  for (const outcomes of await Promise.all(flood)) assert.equal(outcomes.at(-1)!.status, "rejected");
});

test("an election observer counts toward the watch limit", TIMEOUT, async (context) => {
  const { address, client, engine } = await startWithUsers(context);
  await engine.auth.setLimits({ user: "ann" }, { maxWatches: 1 });
  await client.call(
    "v3electionpb.Election",
    "Campaign",
    { name: bytes("a/e") },
    { headers: ["token", await fetchAuthToken(address, "root")] },
  );
  const headers = ["token", await fetchAuthToken(address, "ann")];
  const observe = async (): Promise<{ readonly outcome: string; cancel(): void }> => {
    const method = methodOf("v3electionpb.Election", "Observe") as Method<unknown, unknown, "serverStream">;
    const call = client.rpc.serverStream(method, { name: bytes("a/e") }, { headers });
    return { outcome: await outcomeOf(call[Symbol.asyncIterator]().next()), cancel: () => call.cancel() };
  };
  const first = await observe();
  assert.equal(first.outcome, "ok");
  assert.match((await observe()).outcome, /^8 /);
  first.cancel();
  await until(async () => (await observe()).outcome === "ok");
});
