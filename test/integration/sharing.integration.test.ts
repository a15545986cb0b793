/** Several engines on one data directory. They attach to each other in one process as they do across processes. */
import assert from "node:assert/strict";
import { once } from "node:events";
import fs, {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import type { Socket } from "node:net";
import path from "node:path";
import { PassThrough } from "node:stream";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { connect, Engine, type EngineOptions, type LogRecord } from "d-engine";
import { serve } from "d-engine/server";
import { copyPackage, NEXT_VERSION, type BundleEdit } from "../support/edited-package.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { connectPrivately, PrivateListener } from "../../src/host/ipc/node-private-socket.ts";
import { until } from "../../src/host/test/until.ts";
import { encodeProcessFrame, ProcessFrameReader } from "../../src/protocol/processes/process-frames.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { ENGINES_PER_PROCESS_MAX } from "../../src/sharing/open-shared-engine.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const root = temporaryDirectory();
const newDirectory = (): string => mkdtempSync(path.join(root, "data-"));
const socketOf = (dataDir: string): string => path.join(dataDir, "processes/node.sock");
const TIMEOUT = { timeout: 120_000 };
const unlessWindows = (reason: string): typeof TIMEOUT & { skip: string | false } => ({
  ...TIMEOUT,
  skip: process.platform === "win32" && reason,
});

async function open(t: TestContext, dataDir: string, options: Partial<EngineOptions> = {}, copy = Engine): Promise<Engine> {
  const engine = await copy.open({ dataDir, timeoutMs: 60_000, closeTimeoutMs: 60_000, ...options });
  t.after(() => engine.close());
  return engine;
}

async function importCopy(...edits: readonly BundleEdit[]): Promise<typeof Engine> {
  const directory = newDirectory();
  copyPackage(directory, edits);
  return ((await import(pathToFileURL(path.join(directory, "dist/index.js")).href)) as { Engine: typeof Engine }).Engine;
}

/** Puts a proxy in front of the node's socket, for the engines that attach from now on. */
function interceptResponses(t: TestContext, dataDir: string): { isDropping: boolean } {
  const realSocket = `${socketOf(dataDir)}.real`;
  renameSync(socketOf(dataDir), realSocket);
  const control = { isDropping: false };
  const relay = (client: Socket): void => {
    client.on("error", () => {});
    const calls = client.pipe(new PassThrough());
    const node = connectPrivately(realSocket, () =>
      calls.pipe(node).on("data", (bytes: Buffer) => control.isDropping || client.write(bytes)),
    );
    node.on("error", () => {}).on("close", () => client.destroy());
  };
  const proxy = new PrivateListener(socketOf(dataDir), relay, assert.ifError);
  t.after(() => proxy.close());
  return control;
}

test("an attached engine has the whole interface, before and after it takes over", TIMEOUT, async (t) => {
  // The path is too long for a socket address.
  const dataDir = path.join(newDirectory(), "x".repeat(120));
  const host = await open(t, dataDir);
  const engine = await open(t, dataDir);
  assert.deepEqual([engine.name, engine.memberId], [host.name, host.memberId]);
  await engine.auth.addRole({ name: "writer", permissions: [{ target: { prefix: "mine/" }, access: "readwrite" }] });
  await engine.auth.addUser({ name: "ann", roles: ["writer"] });
  const ann = engine.as("ann");
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const remote = await connect({ endpoints: server.addresses, timeoutMs: 60_000, thread: "inline" });
  const large = new Uint8Array(1 << 20).fill(7);
  for (const round of [1, 2]) {
    await engine.waitReady();
    assert.ok(engine.isLeader() && engine.health().ready);
    await Promise.all(Array.from({ length: 3_000 }, (_, i) => engine.put(`keys/${i}`, String(round))));
    let scanned = 0;
    for await (const kv of engine.scan({ prefix: "keys/" })) scanned += Number(kv.text());
    assert.equal(scanned, round * 3_000);
    await engine.put("large", large);
    assert.deepEqual(new Uint8Array((await engine.put("large", "", { prevKv: true })).prevKv!.value), large);
    const lease = await engine.lease({ ttlMs: 60_000 });
    assert.deepEqual(await engine.leases.list(), [lease.id]);
    await lease.revoke();
    assert.equal(await ann.increment("mine/count"), round);
    await assert.rejects(ann.put("other", ""), { code: "PERMISSION_DENIED" });
    await assert.rejects(engine.as("nobody").get("large"));
    assert.equal(await remote.increment("remote"), round);
    assert.match(await engine.metrics(), new RegExp(`^etcd_server_has_leader 1$.*^d_engine_runs_node ${round - 1}$`, "ms"));
    await host.close();
    await assert.rejects(host.get("large"), { code: "CLOSED" });
  }
  await ann.get("mine/count");
  await engine.auth.revokeRole("ann", "writer");
  await assert.rejects(ann.get("mine/count"), { code: "PERMISSION_DENIED" });
  await remote.close();
  await server.close();
  await engine.close();
  assert.ok(!existsSync(path.join(dataDir, "processes")));
  await open(t, dataDir, { exclusive: true });
});

/** @guarantee shared-directories */
test("a write whose response was lost with its host is applied once, and the watch resumes", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await open(t, dataDir);
  const responses = interceptResponses(t, dataDir);
  const engine = await open(t, dataDir);
  const watch = engine.watch("count");
  await watch.ready();
  await engine.increment("count");
  responses.isDropping = true;
  const pending = engine.increment("count");
  await until(async () => (await host.get("count"))?.text() === "2");
  await host.close();
  assert.equal(await pending, 2);
  assert.equal(await engine.increment("count"), 3);
  const values: string[] = [];
  for await (const batch of watch) {
    if (batch.kind === "events") values.push(...batch.events.map((event) => (event.kind === "put" ? event.kv.text() : "")));
    if (values.includes("3")) break;
  }
  assert.deepEqual(values, ["1", "2", "3"]);
});

/** @guarantee shared-directories */
test("large results that were lost with their host are returned in full", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await open(t, dataDir);
  const value = "v".repeat(1_000);
  await Promise.all(Array.from({ length: 10_000 }, (_, i) => host.put(`keys/${i}`, value)));
  await host.put("large", value.repeat(1_000));
  const responses = interceptResponses(t, dataDir);
  const engine = await open(t, dataDir);
  await engine.put("first", "");
  responses.isDropping = true;
  const replaced = engine.put("large", "", { prevKv: true });
  const deleted = engine.delete({ prefix: "keys/" }, { prevKv: true });
  await until(async () => (await host.count({ prefix: "keys/" })) === 0);
  await host.close();
  assert.equal((await replaced).prevKv?.value.length, 1_000_000);
  assert.equal((await deleted).prevKvs?.filter((kv) => kv.text() === value).length, 10_000);
});

/** @guarantee shared-directories */
test("a version with another protocol cannot attach, and fails the engines that it strands", TIMEOUT, async (t) => {
  const newer = await importCopy(NEXT_VERSION, ["protocol: 7,", "protocol: 8,"], ["protocol !== 7", "protocol !== 8"]);
  const dataDir = newDirectory();
  const host = await open(t, dataDir);
  const message = /process \d+ runs the node with d-engine \S+, which cannot share a data directory with 99\.0\.0/;
  await assert.rejects(open(t, dataDir, {}, newer), { code: "INCOMPATIBLE", message });
  // This engine's thread crashes, so it keeps trying to take over.
  const workerUrl = path.join(newDirectory(), "worker.mjs");
  writeFileSync(workerUrl, 'throw new Error("crashed");');
  writeFileSync(path.join(path.dirname(workerUrl), "disk-worker.mjs"), "");
  const messages: string[] = [];
  const stranded = await open(t, dataDir, { workerUrl, log: (record) => messages.push(record.message) });
  await host.close();
  await until(() => messages.includes("failed to take over the node; retrying"));
  await open(t, dataDir, {}, newer);
  await assert.rejects(stranded.put("k", ""), { code: "UNAVAILABLE", message: /d-engine 99\.0\.0, which cannot share/ });
  assert.equal(stranded.state.kind === "failed" && stranded.state.error.code, "INCOMPATIBLE");
  await assert.rejects(open(t, dataDir), { code: "INCOMPATIBLE" });
});

/** @guarantee shared-directories */
test("options that conflict on identity or security are an error, and other differences a warning", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const { listen = "" } = await freeAddresses(["listen"]);
  const peer = { listen, joinKey: "a".repeat(32) };
  await open(t, dataDir, { name: "n1", peer, bootstrap: true });
  await assert.rejects(open(t, dataDir, { name: "n2", peer: { listen, joinKey: "b".repeat(32) } }), (error: Error) => {
    assert.match(error.message, /process \d+ .* different name, peer\.joinKey;/);
    return !/aaa|bbb/.test(error.message);
  });
  await assert.rejects(open(t, dataDir), { code: "INVALID_ARGUMENT", message: /peer\.joinKey, peer\.listen;/ });
  await assert.rejects(open(t, dataDir, { peer, unsafeNoFsync: true }), { message: /different unsafeNoFsync;/ });
  const warnings: LogRecord["fields"][] = [];
  const log = ({ level, fields }: LogRecord): void => void (level === "warn" && warnings.push(fields));
  await open(t, dataDir, { peer, consistency: "lease", unsafeNoFsync: false, log });
  assert.equal(warnings.length, 0);
  const engine = await open(t, dataDir, { peer, history: "forever", limits: { maxRequestBytes: 4_096 }, log });
  assert.deepEqual(warnings, [{ options: "history, limits.maxRequestBytes", pid: process.pid }]);
  await engine.put("large", new Uint8Array(10_000));
});

/** @guarantee shared-directories */
test("only the host's user can reach the socket, and an exclusive engine shares nothing", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  mkdirSync(path.join(dataDir, "processes"));
  chmodSync(path.join(dataDir, "processes"), 0o777);
  const host = await open(t, dataDir);
  // Windows has no modes. node-private-pipe.test.ts covers what protects the node there.
  if (process.platform !== "win32")
    assert.deepEqual(
      [statSync(path.join(dataDir, "processes")).mode & 0o777, statSync(socketOf(dataDir)).mode & 0o777],
      [0o700, 0o600],
    );
  await assert.rejects(open(t, dataDir, { exclusive: true }), { code: "IN_USE" });
  await host.close();
  await open(t, dataDir, { exclusive: true });
  await assert.rejects(open(t, dataDir), { code: "IN_USE" });
});

test("another copy of the package shares the node and replaces a job, however often it is reloaded", TIMEOUT, async (t) => {
  const copy = await importCopy();
  assert.notEqual(copy, Engine);
  const dataDir = newDirectory();
  const running = new Set<number>();
  const engines: Engine[] = [];
  for (let edit = 0; edit < 1_000; edit++) {
    const engine = await open(t, dataDir, {}, edit % 2 === 0 ? Engine : copy);
    engines.push(engine);
    if (edit > 1 && edit < 999) continue;
    engine.singleton("job", async ({ signal }) => {
      running.add(edit);
      await once(signal, "abort");
      running.delete(edit);
    });
    await until(() => running.has(edit));
    assert.deepEqual([...running], [edit]);
  }
  assert.equal(new Set(engines).size, ENGINES_PER_PROCESS_MAX);
  const other = await open(t, dataDir, { consistency: "eventual", allowConsistencyOverride: false });
  await assert.rejects(other.get("k", { consistency: "linearizable" }), { code: "INVALID_ARGUMENT" });
  // Each open takes one close.
  for (const engine of engines.slice(1, -1)) await engine.close();
  await engines.at(-1)!.put("open", "");
  await engines.at(-1)!.close();
  await assert.rejects(engines.at(-1)!.put("open", ""), { code: "CLOSED" });
});

/** @guarantee shared-directories */
test("of engines that close together with leave, exactly the last leaves the cluster", TIMEOUT, async (t) => {
  const { first = "", second = "" } = await freeAddresses(["first", "second"]);
  const seed = await open(t, newDirectory(), { name: "n1", peer: { listen: first }, bootstrap: true });
  const dataDir = newDirectory();
  const options = { name: "n2", peer: { listen: second }, join: [first] };
  // The second attaches before the node has joined.
  const engines = [await open(t, dataDir, options), await open(t, dataDir, options), await open(t, dataDir, options)];
  const lock = await engines[1]!.lock("lock", { leaseTtlMs: 60_000 });
  await engines[0]!.close({ leave: true });
  await lock.txn({ success: [{ put: "guarded", value: "" }] });
  assert.equal((await seed.listMembers()).members.length, 2);
  engines.push(await open(t, dataDir, options));
  await Promise.all(engines.map((engine) => engine.close({ leave: true })));
  assert.equal((await seed.listMembers()).members.length, 1);
});

test("an attached engine stops with its node when the member is removed", TIMEOUT, async (t) => {
  const { first = "", second = "" } = await freeAddresses(["first", "second"]);
  const seed = await open(t, newDirectory(), { name: "n1", peer: { listen: first }, bootstrap: true });
  const dataDir = newDirectory();
  const options = { name: "n2", peer: { listen: second }, join: [first] };
  await open(t, dataDir, options);
  const engine = await open(t, dataDir, options);
  await engine.put("a", "");
  await seed.cluster.remove(engine.memberId);
  await until(() => engine.state.kind === "removed");
  await assert.rejects(engine.put("a", ""), { code: "UNAVAILABLE", details: { reason: "removed" } });
});

test(
  "a takeover stays in its directory when a symbolic link to it is repointed",
  unlessWindows("symbolic links need a privilege on Windows"),
  async (t) => {
    const link = path.join(newDirectory(), "current");
    symlinkSync(newDirectory(), link);
    const [host, engine] = [await open(t, path.join(link, "data")), await open(t, path.join(link, "data"))];
    await engine.put("k", "v");
    fs.unlinkSync(link);
    symlinkSync(newDirectory(), link);
    await host.close();
    assert.equal((await engine.get("k"))?.text(), "v");
  },
);

test(
  "a host whose directory was moved leaves the socket of the next host alone",
  unlessWindows("Windows does not move a directory that is in use"),
  async (t) => {
    const dataDir = newDirectory();
    const moved = await open(t, dataDir);
    renameSync(dataDir, `${dataDir}-moved`);
    await open(t, dataDir);
    await moved.close();
    assert.ok(existsSync(socketOf(dataDir)));
  },
);

test("an election is repeated if the previous host removes its directory meanwhile", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  // No await separates the check of the directory from the bind, so the removal has to be injected.
  const { lstatSync } = fs;
  let isRemoved = false;
  const injected = t.mock.method(fs, "lstatSync", (...args: Parameters<typeof lstatSync>) => {
    const stats = lstatSync(...args);
    if (isRemoved || path.basename(String(args[0])) !== "processes") return stats;
    fs.rmdirSync(args[0]);
    isRemoved = true;
    return stats;
  });
  syncBuiltinESMExports();
  await open(t, dataDir).finally(() => {
    injected.mock.restore();
    syncBuiltinESMExports();
  });
  assert.ok(isRemoved && existsSync(socketOf(dataDir)));
});

test(
  "root does not attach through the socket of a user who does not own the data",
  { ...TIMEOUT, skip: process.geteuid?.() !== 0 && "needs root" },
  async (t) => {
    const dataDir = newDirectory();
    await open(t, dataDir);
    chownSync(path.join(dataDir, "processes"), 65_534, 65_534);
    await assert.rejects(open(t, dataDir), { code: "IN_USE" });
  },
);

test("store options that JSON cannot represent are rejected with a typed error", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  await open(t, dataDir);
  const openWith = (options: unknown): Promise<Engine> => open(t, dataDir, { recordStore: { module: "store", options } });
  await assert.rejects(openWith({ size: 1n }), { code: "INVALID_ARGUMENT", message: /must be plain JSON/ });
  const circular: unknown[] = [];
  circular.push(circular);
  await assert.rejects(openWith(circular), { code: "INVALID_ARGUMENT", message: /must be plain JSON/ });
});

test("with discovery, an engine attaches only to the node that stays", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const { listen = "", absent = "" } = await freeAddresses(["listen", "absent"]);
  const options = { discovery: `dns:localhost:${absent.split(":")[1]}`, peer: { listen, joinKey: "k".repeat(32) } };
  const stop = new AbortController();
  t.after(() => stop.abort());
  const host = open(t, dataDir, { ...options, signal: stop.signal });
  await until(() => existsSync(socketOf(dataDir)));
  const attached = open(t, dataDir, { ...options, signal: stop.signal }).then((engine) => engine.clusterId);
  await assert.rejects(open(t, dataDir, { ...options, signal: AbortSignal.timeout(500) }), { code: "ABORTED" });
  const status = await run(["status", "--data-dir", dataDir, "--timeout", "100ms"]);
  assert.equal(status.code, 3);
  assert.match(status.stderr, /is not ready.*waiting for a cluster/);
  assert.equal((await run(["bootstrap", "--data-dir", dataDir, "--timeout", "60s"])).code, 0);
  assert.equal(await attached, (await host).clusterId);
});

test("closing an engine ends a takeover that is waiting for its bucket", TIMEOUT, async (t) => {
  const [dataDir, bucket] = [newDirectory(), newDirectory()];
  const { listen = "" } = await freeAddresses(["listen"]);
  const options = { discovery: pathToFileURL(bucket).href, peer: { listen, joinKey: "k".repeat(32) } };
  let isWaiting = false;
  const log = ({ message }: LogRecord): void => void (isWaiting ||= message === "waiting for a cluster");
  const host = await open(t, dataDir, options);
  const engine = await open(t, dataDir, { ...options, closeTimeoutMs: 500, log });
  renameSync(bucket, `${bucket}-away`);
  writeFileSync(bucket, "");
  await host.close();
  await until(() => isWaiting);
  await engine.close();
  await until(() => !existsSync(path.join(dataDir, "processes")));
});

test("a build step gets an engine that touches no directory, joins no cluster and runs no tasks or jobs", TIMEOUT, async (t) => {
  const dataDir = path.join(newDirectory(), "data");
  const engine = await open(t, dataDir, { buildStep: true, peer: { listen: "127.0.0.1:1" }, join: ["127.0.0.1:2"] });
  const work = (): void => assert.fail("a job ran");
  await engine.queue("mail").add({});
  const jobs = [engine.singleton("a", work), engine.schedule("b", { everyMs: 1_000 }, work), engine.queue("mail").work(work)];
  // Each of them would have requested a lease by the time of these responses.
  for (let call = 0; call < 5; call++) assert.deepEqual(await engine.leases.list(), []);
  assert.ok(jobs.every(({ state }) => state === "waiting"));
  assert.equal((await engine.queue("mail").getCounts()).waiting, 1);
  assert.ok(!existsSync(dataDir));
});

/** Speaks the protocol as version 1.0.0 does. A change that breaks these messages needs a new PROCESS_PROTOCOL. */
class RawClient {
  readonly socket: Socket;
  readonly #received: Record<string, unknown>[] = [];

  static open(dataDir: string): Promise<RawClient> {
    return new Promise((resolve, reject) => {
      const socket: Socket = connectPrivately(socketOf(dataDir), () => resolve(new RawClient(socket))).on("error", reject);
    });
  }

  constructor(socket: Socket) {
    const reader = new ProcessFrameReader(Number.POSITIVE_INFINITY);
    this.socket = socket.on("data", (chunk: Buffer) => this.#received.push(...reader.push(chunk).map(({ message }) => message)));
  }

  async request(
    message: { readonly kind: string; readonly [field: string]: unknown },
    kind: string,
  ): Promise<Record<string, unknown>> {
    this.socket.write(encodeProcessFrame(message));
    return await this.receive(kind);
  }

  async receive(kind: string): Promise<Record<string, unknown>> {
    const find = (): number => this.#received.findIndex((received) => received["kind"] === kind);
    await until(() => find() >= 0);
    return this.#received.splice(find(), 1)[0]!;
  }
}

/** @guarantee shared-directories */
test("the node serves the messages of version 1.0.0, and survives those that it does not know", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await open(t, dataDir);
  await host.put("k", "v");
  const hello = { kind: "hello", protocol: 7, isSuccessor: false };
  const client = await RawClient.open(dataDir);
  let call = (await client.request(hello, "opened"))["firstCall"] as number;
  const fresh = { consistency: "linearizable", minRevision: 0, timeoutMs: 60_000 };
  const interval = { start: Uint8Array.of(107), end: Uint8Array.of(108) };
  const request = { interval, limit: 0, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false };
  const range = { kind: "range", request, maxBytes: 0, pin: false, pinned: 0, ...fresh };
  const { kvs: _, ...page } = await client.request({ ...range, call: ++call }, "range");
  assert.deepEqual(page, { kind: "range", call, returned: 1, count: 1, more: false, revision: 2, storeRevision: 2 });
  const watch = { kind: "watch", interval, fromRevision: 1, initial: false, prevKv: false, ifCompacted: "throw", progressMs: 0 };
  const update = await client.request({ ...watch, call: ++call, creditBytes: 1_000 }, "watchUpdate");
  assert.deepEqual(
    [update["call"], update["type"], update["revision"], update["count"], update["more"]],
    [call, "events", 2, 1, false],
  );
  for (const unknown of [
    { kind: "future" },
    { kind: "backupPosition", timeoutMs: 1 },
    { ...range, request: {} },
    { kind: "toString" },
  ]) {
    const { error } = await client.request({ ...unknown, call: ++call }, "failed");
    assert.equal((error as { code: string }).code, "UNSUPPORTED");
  }
  await client.request({ kind: "close" }, "closed");

  const newer = await RawClient.open(dataDir);
  assert.equal((await newer.request({ ...hello, protocol: 8 }, "welcome"))["protocol"], 7);
  await until(() => newer.socket.closed);
  const foreignId = Buffer.concat([
    encodeProcessFrame(hello),
    encodeProcessFrame({ kind: "cancel", call: 1 } as { kind: string }),
  ]);
  for (const garbage of [Buffer.alloc(64), Buffer.alloc(64, 255), foreignId]) {
    const { socket } = await RawClient.open(dataDir);
    socket.write(garbage);
    await until(() => socket.closed);
  }
  assert.equal((await host.get("k"))?.text(), "v");
});
