/**
 * Type tests for the public API: every call as an application would write it, alongside calls that
 * must not compile. The file is type-checked in every build but never run. Runnable examples are in
 * the API reference.
 */
import { createServer } from "node:http";
import {
  Engine,
  EngineError,
  type AnyEngineError,
  type Bytes,
  type Client,
  type EngineOptions,
  type EngineState,
  type HeldResource,
  type KeyMeta,
  type KeyRange,
  type KeyValue,
  type LeaderInfo,
  type Lease,
  type LeaseId,
  type LeaseInfo,
  type LogRecord,
  type Members,
  type Op,
  type PutResult,
  type Scan,
  type Target,
  type Txn,
  type TxnResult,
  type Watch,
  type WatchBatch,
  type WatchEvent,
} from "d-engine";
import { connect } from "d-engine/client";
import { openMemoryRecordStore, openSegmentRecordStore, openSqliteRecordStore, type OpenRecordStore } from "d-engine/storage";

// Opening an engine.

export async function opening(): Promise<void> {
  const engine: Engine = await Engine.open({ dataDir: "./data" });
  await Engine.open({
    dataDir: new URL("file:///var/lib/app"),
    name: "n1",
    unsafeNoFsync: true,
    thread: "inline",
    workerUrl: new URL("./worker.js", import.meta.url),
  });
  const options: EngineOptions = {
    dataDir: "./n1",
    name: "n1",
    peer: {
      listen: "0.0.0.0:2380",
      advertise: "10.0.0.1:2380",
      tls: { cert: "n1.pem", key: new Uint8Array(), ca: "ca.pem", serverName: "d-engine" },
    },
    bootstrap: { n1: "10.0.0.1:2380", n2: "10.0.0.2:2380" },
    electionTimeoutMs: 1_000,
    heartbeatMs: 100,
    consistency: "lease",
    allowConsistencyOverride: false,
    timeoutMs: Number.POSITIVE_INFINITY,
    closeTimeoutMs: 1_000,
    history: { maxAgeMs: 60_000, minRevisions: 10, maxRevisions: 1_000, maxBytes: 1 << 20 },
    limits: { maxTxnOps: 256, maxRequestBytes: 1 << 20, maxPendingCalls: 1_000, maxWatches: 10 },
    log: ({ level, message, fields }: LogRecord) => void [level, message, fields],
  };
  await Engine.open(options);
  await Engine.open();
  await Engine.open({ env: process.env, peer: { joinKey: process.env["JOIN_KEY"] } });
  // @ts-expect-error This option does not exist.
  await Engine.open({ dataDir: "./data", datadir: "./data" });
  // @ts-expect-error `insecure` must be true or omitted.
  await Engine.open({ dataDir: "./data", peer: { listen: "0.0.0.0:2380", insecure: false } });
  // @ts-expect-error An application's own storage cannot be sent to the worker.
  await Engine.open({ dataDir: "./data", storage: openMemoryRecordStore() });
  // @ts-expect-error An engine is created by Engine.open, not by a constructor.
  void new Engine();
  await engine.close();
}

// Reads and writes.

export async function data(client: Client): Promise<void> {
  const { revision, prevKv } = await client.put("a", new Uint8Array([1, 2]), { ttlMs: 5_000, prevKv: true });
  const kv: KeyValue | undefined = await client.get("a", { consistency: "eventual", minRevision: revision, timeoutMs: 100 });
  // @ts-expect-error The key may be missing.
  kv.text();
  const bytes: Bytes | undefined = kv?.value;
  const blob = new Blob([bytes ?? new Uint8Array()]);
  const json: unknown = kv?.json();
  void [blob, json, prevKv?.lease];
  const [x, y] = await client.getMany(["x", new Uint8Array([1])]);
  void [x?.version, y?.createRevision];
  const page = await client.range(
    { prefix: "users/" },
    { limit: 100, sortBy: "modRevision", order: "descending", minModRevision: 3 },
  );
  const names: readonly KeyMeta[] = (await client.range({ all: true }, { keysOnly: true })).kvs;
  // @ts-expect-error With keysOnly there are no values.
  names[0]?.text();
  const scan: Scan = client.scan({ start: "a", end: "n" }, { revision: page.revision });
  for await (const entry of scan) void entry.text();
  for await (const entry of client.scan({ start: "a" }, { keysOnly: true })) void entry.key;
  // @ts-expect-error A scan is always in key order.
  client.scan({ all: true }, { sortBy: "version" });
  const count: number = await client.count({ all: true }, { consistency: "lease" });
  // @ts-expect-error This consistency does not exist.
  await client.get("a", { consistency: "strong" });
  // @ts-expect-error A read has no TTL.
  await client.get("a", { ttlMs: 1 });
  const { deleted, prevKvs } = await client.delete({ prefix: "sessions/" }, { prevKv: true });
  void [count, deleted, prevKvs[0]?.text()];
  const target: Target = "key";
  const range: KeyRange = { start: "a" };
  await client.delete(target);
  await client.delete(range);
  const swapped: boolean = await client.compareAndSwap("leader", undefined, "node-1", { ttlMs: 5_000 });
  void swapped;
}

export async function invalidCalls(client: Client): Promise<void> {
  // @ts-expect-error An empty object does not mean all keys.
  await client.delete({});
  const tenant: string | undefined = process.env["TENANT"];
  // @ts-expect-error A prefix must not be undefined.
  await client.delete({ prefix: tenant });
  // @ts-expect-error An end must not be undefined either.
  await client.range({ start: "a", end: tenant });
  // @ts-expect-error The option `all` can only be true.
  await client.delete({ all: false });
  // @ts-expect-error A value must be a string or bytes.
  await client.put("a", 1);
  // @ts-expect-error A value cannot be null.
  await client.put("a", null);
  await client.put("a", "1", { lease: "694d7f2c1a3b5e09" });
  // @ts-expect-error A lease requires a TTL.
  await client.lease({});
  // @ts-expect-error getMany takes an array.
  await client.getMany("a");
}

// Transactions.

export async function transactions(client: Client): Promise<void> {
  const moved = await client.txn(
    {
      compare: [
        { key: "a", modRevision: 7, value: { not: "x" }, lease: "0" },
        { range: { prefix: "jobs/" }, exists: false },
        { key: "b", version: { greaterThan: 1 }, createRevision: { lessThan: 9 } },
      ],
      success: [
        { put: "a", value: "1", prevKv: true },
        { put: "b", ignoreValue: true, lease: "694d7f2c1a3b5e09" },
        { delete: { prefix: "old/" }, prevKv: true },
        { get: "a" },
        { range: { all: true }, limit: 3, sortBy: "value", order: "descending", revision: 4, minModRevision: 2 },
        { range: { all: true }, keysOnly: true },
        { txn: { compare: [{ key: "c", exists: true }], success: [{ get: "c" }], failure: [{ delete: "c" }] } },
      ],
      failure: [{ get: "a" }],
    },
    { timeoutMs: 100 },
  );
  if (moved.succeeded) {
    const [a, b, old, kv, page, names, inner] = moved.results;
    const revisions: number[] = [a.revision, b.revision, old.deleted, page.count];
    const texts: (string | undefined)[] = [a.prevKv?.text(), kv?.text(), page.kvs[0]?.text(), names.kvs[0]?.key];
    // @ts-expect-error With keysOnly there are no values.
    names.kvs[0]?.text();
    // @ts-expect-error The key may be missing.
    kv.text();
    if (inner.succeeded) void inner.results[0]?.text();
    else void inner.results[0].deleted;
    // @ts-expect-error The transaction has seven operations, and so no eighth result.
    String(moved.results[7]);
    void [revisions, texts];
  } else {
    void moved.results[0]?.text();
    // @ts-expect-error Only the other branch has a second result.
    String(moved.results[1]);
  }
  const none = await client.txn({ compare: [{ key: "a", version: 0 }] });
  const nothing: readonly [] = none.results;
  const ops: Op[] = [{ get: "a" }];
  const txn: Txn = { success: ops };
  const any: TxnResult = await client.txn(txn);
  void [nothing, any.results[0]];
  // @ts-expect-error A put has a value, or the option `ignoreValue`.
  await client.txn({ success: [{ put: "a" }] });
  // @ts-expect-error This operation does not exist.
  await client.txn({ success: [{ append: "a" }] });
  // @ts-expect-error A comparison needs a key or a range.
  await client.txn({ compare: [{ value: "a" }] });
  // @ts-expect-error This comparison does not exist.
  await client.txn({ compare: [{ key: "a", value: { equals: "x" } }] });
  // @ts-expect-error A transaction does not take a consistency.
  await client.txn({ success: [{ get: "a" }] }, { consistency: "eventual" });

  const updated: PutResult | undefined = await client.update("n", (current) => String(Number(current?.text() ?? 0) + 1), {
    prevKv: true,
  });
  await client.update("n", async () => Promise.resolve(undefined));
  // @ts-expect-error The function of an update returns text or bytes.
  await client.update("n", () => 7);
  await client.put("n", undefined, { ignoreValue: true, lease: "694d7f2c1a3b5e09" });
  // @ts-expect-error A put without ignoreValue needs a value.
  await client.put("n", undefined, { prevKv: true });
  await client.put("n", "1", { ignoreLease: true });
  await client.maintenance.compact(updated?.revision ?? 1);
  await client.get("n", { consistency: "eventual", maxStalenessMs: 500 });
}

// Leases.

export async function leases(client: Client, work: (signal: AbortSignal) => void): Promise<number> {
  const lease: Lease = await client.lease({ ttlMs: 10_000, maxAppLagMs: 5_000 });
  const held: HeldResource = lease;
  try {
    await client.put("workers/7", "here", { lease });
    await client.compareAndSwap("workers/8", undefined, "there", { lease: lease.id });
    work(held.signal);
    held.throwIfLost();
    const info: LeaseInfo | undefined = await client.leases.get(lease.id, { keys: true });
    const ids: readonly LeaseId[] = await client.leases.list();
    const { ttlMs } = await client.leases.renew(lease.id, { timeoutMs: 1_000 });
    // @ts-expect-error remainingMs() does not return a promise.
    const remaining: Promise<number> = held.remainingMs();
    await remaining;
    return (info?.remainingMs ?? 0) + ids.length + ttlMs + held.remainingMs();
  } finally {
    await lease.close();
  }
}

// Watches.

export async function watches(client: Client, signal: AbortSignal): Promise<void> {
  const cache = new Map<string, string>();
  let last = 0;
  try {
    for await (const batch of client.watch(
      { prefix: "config/" },
      { initial: true, ifCompacted: "reset", prevKv: true, only: "puts", progressMs: 0, signal },
    )) {
      if (batch.kind === "reset") {
        cache.clear();
        for (const kv of batch.kvs) cache.set(kv.key, kv.text());
      } else if (batch.kind === "events") {
        for (const event of batch.events) {
          if (event.kind === "put") cache.set(event.kv.key, event.kv.text());
          else cache.delete(event.key);
        }
      }
      last = batch.revision;
    }
  } catch (error) {
    if (EngineError.is(error, "COMPACTED")) void error.details.compactRevision;
    else if (error instanceof Error && error.name === "AbortError") return;
    else throw error;
  }
  const watch: Watch = client.watch("one-key", { fromRevision: last + 1 });
  const { revision } = await watch.ready();
  await watch.requestProgress();
  await watch.close();
  void revision;
  // @ts-expect-error A deletion has no value.
  void ((event: WatchEvent & { kind: "delete" }) => event.kv);
}

export function exhaustive(batch: WatchBatch): number {
  switch (batch.kind) {
    case "events":
      return batch.events.length;
    case "progress":
      return 0;
    case "reset":
      return batch.kvs.length;
  }
}

// Errors.

export function explain(error: AnyEngineError): string {
  switch (error.code) {
    case "OVERLOADED":
      return `retry in ${error.details.retryAfterMs} ms`;
    case "UNAVAILABLE":
      return error.details.reason;
    case "TIMEOUT":
      return error.mayHaveApplied ? "outcome unknown: read before retrying" : "nothing was changed";
    case "CORRUPT":
      // @ts-expect-error Each code has its own details.
      return error.details.retryAfterMs;
    default:
      return error.message;
  }
}

export async function retry(client: Client): Promise<void> {
  try {
    await client.put("a", "1");
  } catch (error) {
    // @ts-expect-error The type of a caught error is not known yet.
    void error.code;
    // @ts-expect-error This code does not exist.
    void EngineError.is(error, "NOPE");
    if (EngineError.is(error)) void explain(error);
    else throw error;
  }
}

// The node.

export async function service(engine: Engine): Promise<void> {
  const http = createServer((request, response) => {
    const { ready, reasons } = engine.health();
    if (request.url === "/readyz") response.writeHead(ready ? 200 : 503).end(reasons.join("\n"));
  });
  const leader: LeaderInfo = await engine.waitReady({ timeoutMs: 10_000 });
  const members: Members = await engine.listMembers();
  for await (const update of engine.watchMembers()) void update.index;
  for await (const change of engine.watchLeader()) void change?.term;
  for await (const state of engine.watchState({ signal: AbortSignal.timeout(1_000) })) void describe(state);
  void [
    leader.clientAddresses,
    members.members[0]?.role,
    engine.leader()?.id,
    engine.isLeader(),
    engine.memberId,
    engine.clusterId,
  ];
  // @ts-expect-error Only the engine changes its state.
  engine.state = { kind: "closed" };
  engine.unref().ref();
  http.close();
  await engine[Symbol.asyncDispose]();
}

export function describe(state: EngineState): string {
  switch (state.kind) {
    case "starting":
      return `${state.phase} ${state.progress}`;
    case "failed":
    case "full":
      return state.error.code;
    case "ready":
    case "noQuorum":
    case "corrupt":
    case "removed":
    case "closed":
      return state.kind;
  }
}

// Locks and jobs.

export async function coordination(client: Client): Promise<number> {
  await using lock = await client.lock("a");
  const guarded = await lock.txn({ success: [{ get: "b" }] });
  if (guarded.succeeded) void guarded.results[0]?.text();
  // @ts-expect-error Another client may hold the lock.
  void (await client.tryLock("c")).token;
  // @ts-expect-error Only a schedule's callback receives `scheduledAt`.
  client.singleton("d", ({ scheduledAt }) => scheduledAt);
  client.schedule("e", "0 3 * * *", ({ scheduledAt }) => scheduledAt.getTime());
  return await client.withLock("f", { leaseTtlMs: 5_000 }, async ({ token }) => token);
}

// d-engine/storage.

export function recordStores(): readonly OpenRecordStore[] {
  return [openMemoryRecordStore, openSegmentRecordStore, openSqliteRecordStore];
}

export async function remoteClient(): Promise<Client> {
  await using client = await connect({
    endpoints: ["db-1:2379"],
    tls: { ca: "ca.pem" },
    auth: { token: () => Promise.resolve("t") },
  });
  // @ts-expect-error only a member can lead
  void client.isLeader;
  // @ts-expect-error a user has a password
  await connect({ endpoints: ["db-1:2379"], auth: { username: "app" } });
  return await connect("127.0.0.1:2379");
}

export async function users(engine: Engine): Promise<Client> {
  const { auth } = engine;
  await auth.addRole({ name: "billing", permissions: [{ access: "readwrite", target: { prefix: "billing/" } }] });
  await auth.addUser({ name: "root", password: "secret", roles: ["root"] });
  await auth.addUser({ name: "plugin" });
  await auth.setLimits({ user: "plugin" }, { maxKeys: 1_000, maxOperationsPerSecond: 100 });
  await auth.grantRole("plugin", "billing");
  await auth.grantPermission("billing", { access: "read", target: "config/currency" });
  await auth.revokePermission("billing", "config/currency");
  // @ts-expect-error -- there is no such access
  await auth.grantPermission("billing", { access: "delete", target: "a" });
  await auth.changePassword("root", "another secret", { timeoutMs: 1_000 });
  if (!(await auth.status()).enabled) await auth.enable();
  for (const { name, roles } of await auth.listUsers()) if (roles.includes("old")) await auth.revokeRole(name, "old");
  for (const { name, permissions } of await auth.listRoles()) if (permissions.length === 0) await auth.deleteRole(name);
  await auth.disable();
  await auth.deleteUser("root");
  return engine.as("plugin");
}
