/** Tests that each call passes `signal` and `timeoutMs` on to whatever it waits for. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../testing/index.ts";
import type { Client } from "./client.ts";
import type { CallOptions } from "./common-types.ts";

type Call = readonly [name: string, run: (options: CallOptions) => Promise<unknown>];

/** `methods` has the arguments that precede the options. */
function callsOf<T extends object>(
  label: string,
  target: T,
  methods: { readonly [Name in keyof T]?: readonly unknown[] },
): Call[] {
  return Object.entries(methods as Record<string, unknown[]>).map(([name, args]) => [
    `${label}.${name}`,
    async (options) => (target as Record<string, (...all: unknown[]) => unknown>)[name]!(...args, options),
  ]);
}

function listCalls(client: Client): readonly Call[] {
  const schema = { "~standard": { version: 1, validate: (value: unknown) => ({ value }) } } as const;
  const all = { all: true } as const;
  const id = "0123456789abcdef";
  const one = (): string => "1";
  const limit = { max: 5, windowMs: 1_000 };
  const queue = client.queue("q");
  return [
    ...callsOf("client", client, { get: ["k"], getMany: [["k"]], range: [all], count: [all], view: ["k"], listMembers: [] }),
    ...callsOf("client", client, { put: ["k", "1"], delete: ["k"], compareAndSwap: ["k", "1", "2"], increment: ["k", 1] }),
    ...callsOf("client", client, { txn: [{ success: [{ delete: "k" }] }], update: ["k", one], getRevisionTime: [1] }),
    ...callsOf("client", client, { lock: ["a"], tryLock: ["b"], register: ["p", "1"], import: [['{"key":"k","value":"1"}\n']] }),
    ...callsOf("admin", client.admin, { forceRelease: ["a"], runSchedule: ["s"], pauseSchedule: ["s"], resumeSchedule: ["s"] }),
    ...callsOf("admin", client.admin, { upgradeMachine: ["m"] }),
    ...callsOf("auth", client.auth, { enable: [], disable: [], status: [], listUsers: [], listRoles: [], listLimits: [] }),
    ...callsOf("auth", client.auth, { addUser: [{ name: "u" }], deleteUser: ["u"], addRole: [{ name: "r" }], deleteRole: ["r"] }),
    ...callsOf("auth", client.auth, { grantRole: ["u", "r"], revokeRole: ["u", "r"], setLimits: [{ user: "u" }, {}] }),
    ...callsOf("auth", client.auth, { grantPermission: ["r", { access: "read", target: "k" }], revokePermission: ["r", "k"] }),
    ...callsOf("cluster", client.cluster, { moveLeader: [id], remove: [id], promote: [id], demote: [id], finishUpgrade: [] }),
    ...callsOf("maintenance", client.maintenance, { compact: [1], status: [], getDiagnostics: [] }),
    ...callsOf("leases", client.leases, { list: [], get: [id], renew: [id], revoke: [id] }),
    ...callsOf("inspect", client.inspect, { listChildren: [""], search: [all, "a"], listLocks: [], listLeases: [] }),
    ...callsOf("inspect", client.inspect, { listSchedules: [], listQueues: [], listRateLimiters: [], listMachines: [] }),
    ...callsOf("cache", client.cache("c"), { get: ["k"], getMany: [["k"]], set: ["k", 1], delete: ["k"], getAndDelete: ["k"] }),
    ...callsOf("cache", client.cache("c"), { increment: ["k", 1], getTtl: ["k"], setTtl: ["k", 5], list: [], clear: [] }),
    ...callsOf("channel", client.channel("c"), { publish: [1] }),
    ...callsOf("collection", client.collection("c", { schema }), { get: ["k"], put: ["k", 1], create: ["k", 1], list: [] }),
    ...callsOf("collection", client.collection("c", { schema }), { update: ["k", one], delete: ["k"], view: [] }),
    ...callsOf("distribution", client.distribution("d"), { add: ["i"], remove: ["i"], getOwner: ["i"], getStatus: [] }),
    ...callsOf("election", client.election("e"), { campaign: [], leader: [] }),
    ...callsOf("semaphore", client.semaphore("s", { permits: 2 }), { acquire: [], tryAcquire: [] }),
    ...callsOf("limiter", client.rateLimiter("r", limit), { consume: ["k"], get: ["k"], refund: ["k", 1], reset: ["k"] }),
    ...callsOf("bucket", client.rateLimiter("b", { ...limit, algorithm: "tokenBucket" }), { wait: ["k"], resetAll: [] }),
    ...callsOf("queue", queue, { add: [1], addFlow: [{ data: 1 }], get: ["j"], listChildren: ["j"], waitForResult: ["j"] }),
    ...callsOf("queue", queue, { cancel: ["j"], promote: ["j"], retry: ["j"], remove: ["j"], retryAll: [], destroy: [] }),
    ...callsOf("queue", queue, { getCounts: [], list: [], listWorkers: [], getActivity: [], getSettings: [] }),
    ...callsOf("queue", queue, { pause: [], resume: [], configure: [{ maxBacklog: 5 }], listGroups: [] }),
    ...callsOf("queue", queue, { configureGroup: ["g", {}], pauseGroup: ["g"], resumeGroup: ["g"], listSchedules: [] }),
    ...callsOf("queue", queue, { upsertSchedule: ["s", { everyMs: 1_000 }, 1], getSchedule: ["s"], removeSchedule: ["s"] }),
    ...callsOf("queue", queue, { pauseSchedule: ["s"], resumeSchedule: ["s"], runSchedule: ["s"] }),
    ["client.lease", (options) => client.lease({ ttlMs: 5_000, ...options })],
    ["client.withLock", (options) => client.withLock("w", options, one)],
    ["client.planRevert", (options) => client.planRevert(all, { to: 1, ...options })],
    ["cache.getOrLoad", (options) => client.cache("c").getOrLoad("k", options, one)],
    ["queue.removeAll", (options) => queue.removeAll({ state: "failed", ...options })],
  ];
}

test("every call rejects an aborted signal and an unknown option", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const wrong: string[] = [];
  for (const client of [cluster.engine("n1"), await cluster.connect()]) {
    for (const [name, run] of listCalls(client)) {
      await assert.rejects(run({ signal: AbortSignal.abort() }), { code: "ABORTED" }).catch(() => wrong.push(`${name}: signal`));
      await assert.rejects(run({ timeout: 1 } as CallOptions), /unknown option/).catch(() => wrong.push(`${name}: unknown`));
    }
  }
  assert.deepEqual(wrong, []);
});

test("without a quorum, every call ends at its timeout, or when its signal aborts", async () => {
  const late: string[] = [];
  for (const limit of ["timeoutMs", "signal"]) {
    await using cluster = await createTestCluster({ seed: 1 });
    const calls = [cluster.engine("n1"), await cluster.connect()].flatMap(listCalls);
    for (const name of ["n2", "n3"]) await cluster.crash(name);
    const controller = new AbortController();
    const startedAt = cluster.clock.now().getTime();
    const settled = calls.map(async ([name, run]) => {
      await run(limit === "signal" ? { signal: controller.signal } : { timeoutMs: 100 }).catch(() => {});
      const elapsedMs = cluster.clock.now().getTime() - startedAt;
      // As documented, a waiter that has timed out takes up to a second to look up the holder.
      const lookupMs = limit === "timeoutMs" && /(?:lock|campaign|acquire)$/i.test(name) ? 1_000 : 0;
      if (elapsedMs > 500 + lookupMs) late.push(`${name} with ${limit}: ${Math.round(elapsedMs)} ms`);
    });
    await cluster.clock.sleep(100);
    controller.abort();
    await Promise.all(settled);
  }
  assert.deepEqual(late, []);
});
