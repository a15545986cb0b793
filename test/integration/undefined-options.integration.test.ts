/**
 * Tests that an undefined option is equivalent to an omitted one. Applications write
 * `{ name: process.env.NAME }`, and some compile with exactOptionalPropertyTypes, which
 * distinguishes the two.
 *
 * Each constant below must list every option of its type, or this file does not compile.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import {
  Engine,
  EngineError,
  type BackupOptions,
  type BucketRestoreOptions,
  type AuditOptions,
  type CallOptions,
  type CampaignOptions,
  type BackgroundOptions,
  type CloseOptions,
  type EngineCloseOptions,
  type CollectionOptions,
  type DeleteOptions,
  type DiagnosticsOptions,
  type DistributeOptions,
  type EngineOptions,
  type IncrementOptions,
  type AddOptions,
  type JobPolicy,
  type QueueOptions,
  type Retention,
  type WorkOptions,
  type ConsumeOptions,
  type ExportOptions,
  type ChildrenOptions,
  type ForceReleaseOptions,
  type ListingOptions,
  type EffectWorkOptions,
  type ExecuteOptions,
  type ListJobsOptions,
  type MachineOptions,
  type MachineQueryOptions,
  defineMachine,
  type PageOptions,
  type SearchOptions,
  type ImportOptions,
  type KeyHistoryOptions,
  type RevertOptions,
  type BulkOptions,
  type JobScheduleOptions,
  type RateLimiterOptions,
  type TokenBucketOptions,
  type CacheListOptions,
  type CacheLoadOptions,
  type CacheOptions,
  type CacheSetOptions,
  type CacheWriteOptions,
  type ChannelOptions,
  type SubscribeOptions,
  type LeaseOptions,
  type LockOptions,
  type OpenOptions,
  type PeerOptions,
  type PermitOptions,
  type PutOptions,
  type RangeOptions,
  type ReadOptions,
  type RecoverOptions,
  type RegisterOptions,
  type RestoreOptions,
  type ScheduleOptions,
  type SemaphoreOptions,
  type SingletonOptions,
  type WhileLeaderOptions,
  type PeerTlsOptions,
  type WatchOptions,
} from "d-engine";
import { importFromRedis, type RedisImportOptions } from "d-engine/bullmq";
import { createDashboardHandler, type DashboardOptions } from "d-engine/dashboard";
import { createExpressRateLimitStore, type RateLimitStoreOptions } from "d-engine/express-rate-limit";
import { createExpressSessionStore, type ExpressSessionStoreOptions, type SessionStoreOptions } from "d-engine/express-session";
import { dEnginePlugin, type DEnginePluginOptions } from "d-engine/fastify";
import { createKeyvStore, type KeyvStoreOptions } from "d-engine/keyv";
import { D_ENGINE, DEngineModule, type DEngineModuleOptions } from "d-engine/nestjs";
import { createPostgresStore, openOutbox, type OutboxOptions, type PostgresStoreOptions } from "d-engine/postgres";
import { createAdapter, createEmitter, type SocketIoAdapterOptions, type SocketIoEmitterOptions } from "d-engine/socket.io";
import { NestFactory } from "@nestjs/core";
import type { SessionData } from "express-session";
import { fastify } from "fastify";
import { z } from "zod";
import { connect, type ConnectAuthOptions, type ConnectOptions, type ConnectTlsOptions } from "d-engine/client";
import {
  serve,
  type AuthOptions,
  type OidcOptions,
  type SignedTokenOptions,
  type ServeOptions,
  type ServerTlsOptions,
} from "d-engine/server";
import { createTestCluster, type TestClusterOptions } from "d-engine/testing";
import type { AuditRule } from "../../src/options/audit-options.ts";
import type { Backoff } from "../../src/features/queues/api.ts";
import type { HistoryOptions } from "../../src/options/engine-options.ts";
import type { HoldOptions } from "../../src/features/locks/api.ts";
import type { RecurrenceOptions } from "../../src/client/recurrence.ts";
import type { TaskOptions } from "../../src/features/tasks/api.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/** The optional properties of T, all set to undefined. */
type Undefined<T> = { readonly [K in keyof T as object extends Pick<T, K> ? K : never]-?: undefined };

const call: Undefined<CallOptions> = { signal: undefined, timeoutMs: undefined };
const read: Undefined<ReadOptions> = {
  ...call,
  consistency: undefined,
  revision: undefined,
  minRevision: undefined,
  maxStalenessMs: undefined,
};
const range: Undefined<RangeOptions> = {
  ...read,
  limit: undefined,
  sortBy: undefined,
  order: undefined,
  keysOnly: undefined,
  minModRevision: undefined,
  maxModRevision: undefined,
  minCreateRevision: undefined,
  maxCreateRevision: undefined,
};
const put: Undefined<PutOptions> = { ...call, lease: undefined, ttlMs: undefined, ignoreLease: undefined, prevKv: undefined };
const remove: Undefined<DeleteOptions> = { ...call, prevKv: undefined };
const lease: Undefined<LeaseOptions> = { ...call, id: undefined, keepAlive: undefined, maxAppLagMs: undefined };
const watch: Undefined<WatchOptions> = {
  fromRevision: undefined,
  initial: undefined,
  prevKv: undefined,
  only: undefined,
  ifCompacted: undefined,
  progressMs: undefined,
  signal: undefined,
};
const limits: Undefined<NonNullable<EngineOptions["limits"]>> = {
  maxDataBytes: undefined,
  maxKeys: undefined,
  maxRequestBytes: undefined,
  maxPendingCalls: undefined,
  maxWatches: undefined,
  maxTxnOps: undefined,
};
const history: Undefined<HistoryOptions> = {
  maxAgeMs: undefined,
  minRevisions: undefined,
  maxRevisions: undefined,
  maxBytes: undefined,
};
const peer: Undefined<PeerOptions> = {
  listen: undefined,
  zone: undefined,
  advertise: undefined,
  tls: undefined,
  insecure: undefined,
  replaceAfterMs: undefined,
  removeAfterMs: undefined,
  priority: undefined,
  joinKey: undefined,
};
const node = {
  waitForDirMs: undefined,
  name: undefined,
  peer: undefined,
  bootstrap: undefined,
  bootstrapToken: undefined,
  join: undefined,
  role: undefined,
  ifWiped: undefined,
  thread: undefined,
  workerUrl: undefined,
  unsafeNoFsync: undefined,
  electionTimeoutMs: undefined,
  heartbeatMs: undefined,
  consistency: undefined,
  allowConsistencyOverride: undefined,
  timeoutMs: undefined,
  closeTimeoutMs: undefined,
  finishUpgradeAfterMs: undefined,
  slowRequestMs: undefined,
  limits: undefined,
  log: undefined,
};
const engineOptions: Undefined<EngineOptions> = {
  backup: undefined,
  exclusive: undefined,
  buildStep: undefined,
  leaseTtlMs: undefined,
  releaseOnExit: undefined,
  discovery: undefined,
  abandonCluster: undefined,
  restoreTo: undefined,
  ifQuorumLost: undefined,
  signal: undefined,
  ...node,
  recordStore: undefined,
  history: undefined,
  audit: undefined,
};

test("an engine and its calls ignore undefined options", async () => {
  const directory = temporaryDirectory();
  const dataDir = path.join(directory, "data");
  const openOptions: Undefined<OpenOptions> = { ...engineOptions, dataDir: undefined, env: undefined, handleSignals: undefined };
  const first = await Engine.open({ ...openOptions, dataDir });
  await first.put("a", "1", put);
  const restore: Undefined<RestoreOptions> = {
    bootstrap: undefined,
    name: undefined,
    bumpRevision: undefined,
    skipHashCheck: undefined,
    signal: undefined,
  };
  await Engine.restore({ ...restore, dataDir: path.join(directory, "restored"), from: first.maintenance.snapshot(call) });
  await first.close();

  const recover: Undefined<RecoverOptions> = {
    beforeEntry: undefined,
    hotCopy: undefined,
    dataDir: undefined,
    signal: undefined,
  };
  await Engine.recover({ ...recover, from: dataDir });

  const rule: Undefined<AuditRule> = { users: undefined, operations: undefined, prefixes: undefined, outcomes: undefined };
  const unset: Undefined<AuditOptions> = { omit: undefined, maxBufferBytes: undefined, maxRejectionsPerSecond: undefined };
  const audit = { ...unset, to: path.join(directory, "audit"), omit: [{ ...rule, users: ["a"] }] };
  const engine = await Engine.open({
    dataDir,
    limits,
    history,
    audit,
    bootstrap: true,
    peer: { ...peer, listen: "127.0.0.1:0" },
  });
  assert.equal((await engine.get("a", read))?.text(), "1");
  assert.equal((await engine.range({ all: true }, range)).count, 1);
  assert.ok((await engine.lease({ ...lease, ttlMs: 10_000 })).remainingMs() > 0);
  const increment: Undefined<IncrementOptions> = { ...call, lease: undefined, ttlMs: undefined };
  assert.equal(await engine.increment("n", undefined, increment), 1);
  const collection: Undefined<CollectionOptions> = { codec: undefined, prefix: undefined };
  const numbers = engine.collection("numbers", { ...collection, schema: z.number() });
  await numbers.update("a", () => 1, put);
  assert.equal((await numbers.view(call)).size, 1);
  const backoff: Undefined<Backoff> = { delayMs: undefined, factor: undefined, maxDelayMs: undefined, jitter: undefined };
  const policy: Undefined<JobPolicy> = {
    priority: undefined,
    maxAttempts: undefined,
    backoff: undefined,
    attemptTimeoutMs: undefined,
    maxStalls: undefined,
  };
  const add: Undefined<AddOptions> = {
    ...policy,
    id: undefined,
    name: undefined,
    delayMs: undefined,
    group: undefined,
    unique: undefined,
    throttle: undefined,
    debounce: undefined,
  };
  const keepFailed: Undefined<Retention> = { maxCount: undefined, maxAgeMs: undefined };
  const queueOptions: Undefined<QueueOptions> = {
    schema: undefined,
    defaults: undefined,
    maxBacklog: undefined,
    globalConcurrency: undefined,
    groupConcurrency: undefined,
    groupRateLimit: undefined,
    rateLimit: undefined,
    keepCompleted: undefined,
    keepFailed: undefined,
  };
  const work: Undefined<WorkOptions> = {
    id: undefined,
    onFailed: undefined,
    concurrency: undefined,
    leaseTtlMs: undefined,
    maxAppLagMs: undefined,
    onError: undefined,
    signal: undefined,
  };
  const page: Undefined<PageOptions> = { ...call, limit: undefined, cursor: undefined };
  const queue = engine.queue("q", { ...queueOptions, keepFailed, defaults: { ...policy, backoff } });
  const worker = queue.work(work, () => 1);
  assert.equal(await queue.waitForResult((await queue.add(0, add)).id, call), 1);
  const recurrence: Undefined<RecurrenceOptions> = {
    timeZone: undefined,
    ifMissed: undefined,
    misfireGraceMs: undefined,
    ifOverlapping: undefined,
  };
  const stored: Undefined<JobScheduleOptions> = { ...recurrence, ...policy, ...call, group: undefined };
  assert.ok(await queue.upsertSchedule("s", "0 0 29 2 *", 0, stored));
  const bulk: Undefined<BulkOptions> = { ...call, where: undefined };
  assert.equal(await queue.retryAll(bulk), 0);
  const listJobs: Undefined<ListJobsOptions> = { ...page, state: undefined, order: undefined };
  assert.equal((await queue.list(listJobs)).jobs.length, 1);
  await worker.close({ graceMs: undefined });
  const limit: Undefined<RateLimiterOptions> = {
    algorithm: undefined,
    maxKeys: undefined,
    ifFull: undefined,
    tolerance: undefined,
  };
  const consume: Undefined<ConsumeOptions> = { ...call, cost: undefined, max: undefined, windowMs: undefined };
  assert.ok((await engine.rateLimiter("r", { ...limit, max: 1, windowMs: 1_000 }).consume("a", consume)).allowed);
  const bucket: Undefined<TokenBucketOptions> = { maxBurst: undefined, maxKeys: undefined, ifFull: undefined };
  await engine.rateLimiter("b", { ...bucket, algorithm: "tokenBucket", max: 1, windowMs: 1_000 }).wait("a");
  const channel: Undefined<ChannelOptions> = { schema: undefined, codec: undefined };
  const subscribe: Undefined<SubscribeOptions> = { asPrefix: undefined, signal: undefined };
  await engine.channel("c", channel).subscribe(subscribe).ready(call);
  await engine.channel("c", channel).publish(1, call);
  const cache = engine.cache("c", { ttlMs: undefined } satisfies Undefined<CacheOptions>);
  const cacheWrite: Undefined<CacheWriteOptions> = { ...call, ttlMs: undefined };
  await cache.set("a", 1, { ...cacheWrite, ifAbsent: undefined } satisfies Undefined<CacheSetOptions>);
  await cache.increment("a", undefined, cacheWrite);
  await cache.getOrLoad("b", { ...cacheWrite, maxLoadMs: undefined } satisfies Undefined<CacheLoadOptions>, () => 1);
  await cache.list({ ...call, limit: undefined, cursor: undefined, prefix: undefined } satisfies Undefined<CacheListOptions>);
  await createKeyvStore(engine, { name: undefined, timeoutMs: undefined } satisfies Undefined<KeyvStoreOptions>).get("a");
  const adapter: Undefined<SocketIoAdapterOptions> = { name: undefined, onGap: undefined, onError: undefined };
  createAdapter(engine, adapter);
  const emitter: Undefined<SocketIoEmitterOptions> = { name: undefined, onError: undefined };
  await createEmitter(engine, emitter).emit("event");
  const outbox: Undefined<OutboxOptions> = { name: undefined, tableSchema: undefined, onError: undefined, signal: undefined };
  // The options are checked before the database turns out to be unreachable.
  await assert.rejects(openOutbox(engine, { ...outbox, database: "postgres://127.0.0.1:1/none" }), { code: "UNAVAILABLE" });
  const store: Undefined<PostgresStoreOptions> = { prefix: undefined, tableSchema: undefined };
  createPostgresStore("postgres://127.0.0.1:1/none", store).close();
  const exportOptions: Undefined<ExportOptions> = { ...call, ifMachine: undefined, revision: undefined };
  const importOptions: Undefined<ImportOptions> = { ...call, ifMachine: undefined, ifExists: undefined, dryRun: undefined };
  assert.equal((await engine.import(engine.export({ all: true }, exportOptions), importOptions)).created, 0);
  const diagnostics: Undefined<DiagnosticsOptions> = { ...call, startAt: undefined };
  assert.equal((await engine.maintenance.getDiagnostics(diagnostics)).members.length, 1);
  const keyPage = { ...page, revision: undefined };
  const children: Undefined<ChildrenOptions> = { ...keyPage, sizes: undefined, delimiter: undefined };
  const search: Undefined<SearchOptions> = { ...keyPage, in: undefined, ignoreCase: undefined };
  const listing: Undefined<ListingOptions> = { ...page, prefix: undefined };
  const forceRelease: Undefined<ForceReleaseOptions> = { ...call, token: undefined };
  await Promise.all([engine.inspect.listChildren("", children), engine.inspect.search({ all: true }, "a", search)]);
  await Promise.all([engine.inspect.listLocks(listing), engine.admin.forceRelease("none", forceRelease)]);
  const keyHistory: Undefined<KeyHistoryOptions> = { ...call, fromRevision: undefined };
  for await (const { key } of engine.scanHistory("b", keyHistory)) assert.equal(key, "b");
  const mounted: Undefined<DashboardOptions> = { allowedHosts: undefined };
  createDashboardHandler(engine, { ...mounted, authorize: () => false });
  const revert: Undefined<RevertOptions> = { ...call, ifMachine: undefined, from: undefined, timeline: undefined };
  await engine.planRevert({ all: true }, { ...revert, to: "now" });
  const stream = engine.watch("b", watch);
  await stream.ready();
  await stream.close();
  const { succeeded } = await engine.txn({
    success: [
      { put: "b", value: "2", lease: undefined, ignoreLease: undefined, prevKv: undefined },
      { range: { all: true }, limit: undefined, sortBy: undefined, order: undefined, keysOnly: undefined, revision: undefined },
      { delete: "a", prevKv: undefined },
    ],
  });
  assert.equal(succeeded, true);
  assert.equal((await engine.delete("b", remove)).deleted, 1);
  const close: Undefined<EngineCloseOptions> = { leave: undefined, graceMs: undefined, signal: undefined };
  await engine.close(close);
});

test("locks, jobs and presence ignore undefined options", async () => {
  await using engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const lockDefaults: Undefined<HoldOptions> = {
    leaseTtlMs: undefined,
    owner: undefined,
    maxAppLagMs: undefined,
    maxHoldMs: undefined,
  };
  const permit: Undefined<PermitOptions> = { ...call, ...lockDefaults };
  const lock: Undefined<LockOptions> = { ...permit, mode: undefined };
  const campaign: Undefined<CampaignOptions> = { ...permit, value: undefined };
  const register: Undefined<RegisterOptions> = { onError: undefined, ...call, leaseTtlMs: undefined, maxAppLagMs: undefined };
  const background: Undefined<BackgroundOptions> = { onError: undefined, signal: undefined };
  const job: Undefined<TaskOptions> = { ...lockDefaults, ...background, rebalance: undefined };
  const singleton: Undefined<SingletonOptions> = { ...job, ifReturned: undefined, restartDelayMs: undefined };
  const schedule: Undefined<ScheduleOptions> = {
    ...job,
    timeZone: undefined,
    ifMissed: undefined,
    misfireGraceMs: undefined,
    ifOverlapping: undefined,
    onSkipped: undefined,
  };
  await engine.withLock("lock", lock, (held) => held.release(call));
  await engine.withLock("lock", undefined, () => {});
  const { rebalance: _, maxHoldMs: _maxHoldMs, ...leaderJob } = job;
  const whileLeader: Undefined<WhileLeaderOptions> = { ...leaderJob, restartDelayMs: undefined };
  await engine.whileLeader("leader", whileLeader, () => {}).close();
  const semaphore: Undefined<SemaphoreOptions> = {};
  await engine.semaphore("semaphore", { ...semaphore, permits: 1 }).withPermit(permit, () => {});
  const distribute: Undefined<DistributeOptions> = {
    leaseTtlMs: undefined,
    owner: undefined,
    maxAppLagMs: undefined,
    rebalanceDelayMs: undefined,
    restartDelayMs: undefined,
    onError: undefined,
    signal: undefined,
  };
  const items = engine.distribute("items", [], distribute, () => {});
  await items.add("item", call);
  const close: Undefined<CloseOptions> = { graceMs: undefined, signal: undefined };
  await items.close(close);
  await engine.election("election").campaign(campaign);
  assert.notEqual(await engine.election("election").leader(read), undefined);
  await (await engine.register("key", "1", register)).update("2", call);
  await new Promise((resolve) => void engine.singleton("singleton", singleton, resolve));
  await new Promise((resolve) => void engine.schedule("schedule", { everyMs: 10 }, schedule, resolve));
});

test("a server ignores undefined options", async () => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const options: Undefined<ServeOptions> = {
    listen: undefined,
    advertise: undefined,
    tls: undefined,
    auth: undefined,
    insecure: undefined,
    http: undefined,
    maxRequestBytes: undefined,
    maxConnections: undefined,
    maxConcurrentStreams: undefined,
    watchProgressNotifyMs: undefined,
    keepAliveMs: undefined,
    keepAliveTimeoutMs: undefined,
    serverThreads: undefined,
  };
  const http = { allowedHosts: undefined, allowedOrigins: undefined, gateway: undefined, metrics: undefined };
  const auth: Undefined<AuthOptions> = {
    tokenTtlMs: undefined,
    signedTokens: undefined,
    oidc: undefined,
    bcryptCost: undefined,
    certificateUser: undefined,
    endStreamsWithToken: undefined,
  };
  const server = await serve(engine, { ...options, listen: "127.0.0.1:0", auth, http });
  await server.close({ graceMs: undefined });
  await engine.close();
});

test("authentication ignores undefined options", async () => {
  const keys: Undefined<SignedTokenOptions> = { privateKey: undefined, publicKey: undefined };
  const claims: Undefined<OidcOptions> = {
    ...{ userClaim: undefined, rolesClaim: undefined, allowRoot: undefined, ca: undefined, issuerAliases: undefined },
    ...{ jwksUrl: undefined, jwksFile: undefined, bearerTokenFile: undefined, allowHttp: undefined },
  };
  const auth: AuthOptions = {
    signedTokens: { ...keys, algorithm: "HS256", privateKey: new Uint8Array(32) },
    oidc: { ...claims, issuer: "https://issuer.test", audience: "store" },
  };
  const engine = await Engine.open({ dataDir: "memory:" });
  const server = await serve(engine, { listen: "127.0.0.1:0", auth });
  await server.close();
  await engine.close();
});

test("certificates ignore undefined options", async () => {
  const peerTls: Undefined<PeerTlsOptions> = {
    ca: undefined,
    client: undefined,
    crl: undefined,
    certNames: undefined,
    certHosts: undefined,
    certUris: undefined,
    optional: undefined,
    serverName: undefined,
    rejectUnauthorized: undefined,
  };
  const serverTls: Undefined<ServerTlsOptions> = {
    ca: undefined,
    requireClientCert: undefined,
    crl: undefined,
    certHosts: undefined,
    certUris: undefined,
    certNames: undefined,
    ciphers: undefined,
    minVersion: undefined,
    maxVersion: undefined,
  };
  const missing = { cert: "/no/such/certificate", key: "/no/such/key" };
  const isMissing = (error: unknown): boolean =>
    EngineError.is(error, "INVALID_ARGUMENT") && error.message.includes(missing.cert);
  await assert.rejects(
    Engine.open({ dataDir: "memory:", peer: { listen: "127.0.0.1:0", tls: { ...peerTls, ...missing } } }),
    isMissing,
  );
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await assert.rejects(serve(engine, { listen: "127.0.0.1:0", tls: { ...serverTls, ...missing } }), isMissing);
  await engine.close();
});

test("state machines ignore undefined options", async () => {
  await using engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const open: Undefined<MachineOptions> = {
    ...call,
    onError: undefined,
    ifDiverged: undefined,
    upgrade: undefined,
    effectPolicy: undefined,
  };
  const execute: Undefined<ExecuteOptions> = { ...call, idempotencyKey: undefined, fence: undefined };
  const query: Undefined<MachineQueryOptions> = {
    ...call,
    consistency: undefined,
    minRevision: undefined,
    maxStalenessMs: undefined,
  };
  const machine = await engine.machine(
    defineMachine({ name: "m", initial: { n: 0 }, effects: { added: 0 }, commands: { add: (state) => ++state.n } }),
    open,
  );
  const work: Undefined<EffectWorkOptions> = {
    id: undefined,
    concurrency: undefined,
    leaseTtlMs: undefined,
    maxAppLagMs: undefined,
    onError: undefined,
    signal: undefined,
  };
  assert.equal(machine.work("added", work, () => {}).concurrency, 1);
  assert.equal(await machine.execute("add", undefined, execute), await machine.query(query, ({ n }) => n));
});

test("the other entry points ignore undefined options", async () => {
  const cluster: Undefined<TestClusterOptions> = {
    nodes: undefined,
    seed: undefined,
    time: undefined,
    onMessage: undefined,
    engine: undefined,
  };
  await using testCluster = await createTestCluster(cluster);
  await (await testCluster.leader()).put("a", "1");
});

test("connect() ignores undefined options", async () => {
  const times = { connectTimeoutMs: undefined, timeoutMs: undefined, pingTimeoutMs: undefined, waitForServerMs: undefined };
  const choices = {
    signal: undefined,
    discoverMembers: undefined,
    protocol: undefined,
    consistency: undefined,
    thread: undefined,
    leaseTtlMs: undefined,
    releaseOnExit: undefined,
  };
  const options: Undefined<ConnectOptions> = {
    ...times,
    ...choices,
    handleSignals: undefined,
    closeTimeoutMs: undefined,
    tls: undefined,
    auth: undefined,
    log: undefined,
  };
  const tls: Undefined<ConnectTlsOptions> = {
    ca: undefined,
    cert: undefined,
    key: undefined,
    serverName: undefined,
    rejectUnauthorized: undefined,
  };
  const auth: Undefined<ConnectAuthOptions> = {};
  await using engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  await using client = await connect({ ...options, endpoints: server.addresses });
  await client.put("a", "1");
  const secure = connect({ endpoints: server.addresses, tls, auth: { ...auth, token: "t" }, connectTimeoutMs: 20 });
  await assert.rejects(secure, { code: "UNAVAILABLE" });
});

test("the adapters ignore undefined options", async () => {
  await using engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const open = () => engine.namespace("app/");
  const common: Undefined<SessionStoreOptions<SessionData>> = {
    name: undefined,
    defaultTtlMs: undefined,
    disableTouch: undefined,
    consistency: undefined,
    userOf: undefined,
    timeoutMs: undefined,
  };
  const sessions: Undefined<ExpressSessionStoreOptions<SessionData>> = {
    ...common,
    ttlMs: undefined,
    disableTTL: undefined,
    serializer: undefined,
  };
  assert.ifError(await new Promise((resolve) => createExpressSessionStore(engine, sessions).get("a", resolve)));
  const store: Undefined<RateLimitStoreOptions> = {
    name: undefined,
    maxKeys: undefined,
    ifFull: undefined,
    tolerance: undefined,
    timeoutMs: undefined,
  };
  assert.equal((await createExpressRateLimitStore(engine, store).increment("a")).totalHits, 1);
  const importing: Undefined<RedisImportOptions> = {
    ...call,
    prefix: undefined,
    queues: undefined,
    dryRun: undefined,
    onProgress: undefined,
  };
  // The options are checked before the client is awaited.
  await assert.rejects(importFromRedis(Promise.reject(new Error("no engine")), { ...importing, connection: {} }), /no engine/);
  const plugin: Undefined<DEnginePluginOptions> = {
    healthPath: undefined,
    graceMs: undefined,
    backgroundWork: undefined,
    client: undefined,
    open: undefined,
  };
  const app = fastify();
  await app.register(dEnginePlugin, { ...plugin, open });
  await app.engine.put("a", "1");
  await app.close();
  const module: Undefined<DEngineModuleOptions> = {
    inject: undefined,
    imports: undefined,
    queues: undefined,
    graceMs: undefined,
    backgroundWork: undefined,
    client: undefined,
    open: undefined,
  };
  const nest = await NestFactory.createApplicationContext(DEngineModule.forRoot({ ...module, open }), { logger: false });
  assert.equal((await nest.get<Engine>(D_ENGINE).get("a"))?.text(), "1");
  await nest.close();
});

test("continuous backup and its restore ignore undefined options", async () => {
  const directory = temporaryDirectory();
  const url = pathToFileURL(path.join(directory, "bucket")).href;
  const backup: Undefined<BackupOptions> = {
    url: undefined,
    store: undefined,
    encryptionKey: undefined,
    credentials: undefined,
    intervalMs: undefined,
    baseIntervalMs: undefined,
    retentionMs: undefined,
    synchronousForMs: undefined,
  };
  await using engine = await Engine.open({ dataDir: "memory:", closeTimeoutMs: 60_000, backup: { ...backup, url } });
  await engine.put("a", "1");
  await engine.close();
  const options: Undefined<BucketRestoreOptions> = {
    beforeEntry: undefined,
    bootstrap: undefined,
    name: undefined,
    bumpRevision: undefined,
    signal: undefined,
    toRevision: undefined,
    toTime: undefined,
    timeline: undefined,
    dryRun: undefined,
    onProgress: undefined,
  };
  assert.equal((await Engine.restore({ ...options, from: { url }, dataDir: path.join(directory, "new") })).keys, 1);
});
