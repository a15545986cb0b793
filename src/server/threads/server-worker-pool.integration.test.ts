/** Tests multiple server threads for one engine. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Engine } from "../../index.ts";
import { RpcClient } from "../../rpc/index.ts";
import { CERTIFICATE, KEY } from "../../rpc/test/certificate.ts";
import { Total, CallCounters, createCallCounters } from "../call-counters.ts";
import { ServerStack } from "./server-stack.ts";
import { ServerWorkerPool, type ServerWorkerPoolOptions } from "./server-worker-pool.ts";
import { canSharePort, findSharedPort } from "../listeners.ts";
import type { ListenAddress } from "../listen-addresses.ts";
import { resolveServeOptions, type ServeOptions } from "../serve-options.ts";
import { serve } from "../serve.ts";
import { bytes, WireClient } from "../test/wire.ts";
import { repoUrl } from "../../../test/support/paths.ts";

const skip = canSharePort() ? false : "multiple server threads require Linux";

async function openEngine(context: TestContext): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
  context.after(() => engine.close());
  await engine.waitReady();
  return engine;
}

/** Serves from worker threads only. The first server, on this thread, does not listen. */
async function openThreads(
  context: TestContext,
  engine: Engine,
  options: ServeOptions = {},
  overrides: Partial<ServerWorkerPoolOptions> = {},
): Promise<{ readonly address: string; readonly threads: ServerWorkerPool; readonly first: ServerStack }> {
  const resolved = resolveServeOptions({ listen: "127.0.0.1:0", ...options });
  const endpoint = await findSharedPort(resolved.listen[0] as ListenAddress & { readonly kind: "tcp" });
  const serverThreads = 3;
  const clientUrls = [`http://127.0.0.1:${endpoint.port}`];
  const first = new ServerStack(engine, resolved, { threadIndex: 0, serverThreads, counters: undefined }, () => clientUrls);
  const { counters } = first;
  const threads = new ServerWorkerPool({
    engine,
    options: resolved,
    addresses: [endpoint],
    clientUrls,
    serverThreads,
    counters,
    log: () => {},
    ...overrides,
  });
  context.after(async () => {
    await threads.close(0);
    await first.close(0);
  });
  await threads.open();
  return { address: `127.0.0.1:${endpoint.port}`, threads, first };
}

async function exercise(clients: readonly WireClient[]): Promise<void> {
  const [first] = clients as readonly [WireClient];
  const watches = clients.map((client) => {
    const watch = client.stream("etcdserverpb.Watch", "Watch");
    watch.send({ create_request: { key: bytes("k"), range_end: bytes("l") } });
    return watch[Symbol.asyncIterator]();
  });
  for (const watch of watches) assert.equal((await watch.next()).value?.created, true);
  await Promise.all(
    clients.map((client, i) => client.call("etcdserverpb.KV", "Put", { key: bytes(`k${i}`), value: bytes("v") })),
  );
  for (const client of clients) {
    for (const serializable of [false, true]) {
      const { count } = await client.call("etcdserverpb.KV", "Range", { key: bytes("k"), range_end: bytes("l"), serializable });
      assert.equal(count, clients.length);
    }
  }
  for (const watch of watches) {
    let eventCount = 0;
    while (eventCount < clients.length) eventCount += (await watch.next()).value!.events.length;
  }
  const { ID } = await first.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 });
  for (const client of clients) assert.ok((await client.call("etcdserverpb.Lease", "LeaseTimeToLive", { ID })).TTL > 50);
  await first.call("v3lockpb.Lock", "Lock", { name: bytes("L"), lease: ID });
  const waiting = clients.at(-1)!.call("v3lockpb.Lock", "Lock", { name: bytes("L") });
  await first.call("etcdserverpb.Lease", "LeaseRevoke", { ID });
  assert.ok((await waiting).key.length > 0);
}

/** @guarantee etcd-clients */
void test("server threads serve all methods, and their calls are counted together", { skip }, async (context) => {
  const engine = await openEngine(context);
  const { address, first } = await openThreads(context, engine);
  const clients = Array.from({ length: 12 }, () => new WireClient(context, address));
  await exercise(clients);
  assert.equal((await engine.get("k3"))?.text(), "v");
  const [member] = (await clients[0]!.call("etcdserverpb.Cluster", "MemberList", {})).members;
  assert.deepEqual(member?.clientURLs, [`http://${address}`]);
  const mainMetrics = Buffer.from(await first.metrics.render()).toString();
  const workerMetrics = await (await fetch(`http://${address}/metrics`, { headers: { connection: "close" } })).text();
  for (const text of [mainMetrics, workerMetrics]) {
    assert.match(text, /grpc_server_handled_total\{[^}]*grpc_method="Put",grpc_code="OK"\} 12\n/);
    assert.match(text, /grpc_server_started_total\{[^}]*grpc_service="etcdserverpb.Watch",grpc_method="Watch"\} 12\n/);
  }
  assert.equal((await fetch(`http://${address}/readyz`, { headers: { connection: "close" } })).status, 200);
  const startTime = (text: string): string => /process_start_time_seconds (\d+)/.exec(text)![1]!;
  assert.ok(
    Math.abs(Number(startTime(mainMetrics)) - Number(startTime(workerMetrics))) <= 1,
    "a server thread must report the start time of the process",
  );
});

void test("a server with several threads closes all of them, but not the engine", { skip }, async (context) => {
  const engine = await openEngine(context);
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 3 });
  context.after(() => server.close({ graceMs: 0 }));
  assert.equal(server.serverThreads, 3);
  const clients = Array.from({ length: 12 }, () => new WireClient(context, server.addresses[0]!));
  await exercise(clients);
  await assert.rejects(serve(engine, { listen: server.addresses[0]!, serverThreads: 2 }), { code: "IN_USE" });
  await assert.rejects(serve(engine, { listen: server.addresses[0]!, serverThreads: 1 }), { code: "IN_USE" });
  const ended = clients.map((client) => {
    const watch = client.stream("etcdserverpb.Watch", "Watch");
    watch.send({ create_request: { key: bytes("a") } });
    const responses = watch[Symbol.asyncIterator]();
    return responses.next().then(() => assert.rejects(responses.next(), { code: 14, message: "etcdserver: server stopped" }));
  });
  await clients.at(-1)!.call("etcdserverpb.KV", "Range", { key: bytes("a") });
  await Promise.all(clients.map((client) => client.call("grpc.health.v1.Health", "Check", {})));
  await server.close({ graceMs: 60_000 });
  await Promise.all(ended);
  await assert.rejects(fetch(`http://${server.addresses[0]}/livez`));
  assert.equal((await engine.get("k3"))?.text(), "v");
  // The first server's threads have exited, which frees their slots.
  const next = await serve(engine, { listen: server.addresses[0]!, serverThreads: 2 });
  await next.close({ graceMs: 0 });
});

void test("server threads present the certificate, including after renewal", { skip }, async (context) => {
  const engine = await openEngine(context);
  const tls = { cert: CERTIFICATE, key: KEY };
  const { address, threads } = await openThreads(context, engine, { tls });
  const check = async (): Promise<number> => {
    const rpc = new RpcClient({ endpoints: [`https://${address}`], tls: { ca: CERTIFICATE } });
    try {
      const secure = Object.assign(Object.create(WireClient.prototype) as WireClient, { rpc });
      return (await secure.call("grpc.health.v1.Health", "Check", {})).status;
    } finally {
      await rpc.close();
    }
  };
  assert.equal(await check(), 1);
  threads.setCertificates({ cert: "no certificate" });
  assert.equal(await check(), 1);
  threads.setCertificates(tls);
  assert.equal(await check(), 1);
});

/** @guarantee etcd-clients */
void test("a server thread that exits is restarted, and its calls and watches are released", { skip }, async (context) => {
  const engine = await openEngine(context);
  let exits = 0;
  let lines = 0;
  let onExit = (): void => {};
  const exited = new Promise<void>((resolve) => {
    onExit = resolve;
  });
  // This program exits its thread when the certificate is renewed.
  const entry = new URL(
    `data:text/javascript,${encodeURIComponent(`
      import { parentPort } from "node:worker_threads";
      parentPort.postMessage({ kind: "log", line: ["warn", "a line of a thread", {}] });
      parentPort.on("message", ({ kind }) => kind === "renew" && process.exit(1));
      await import(${JSON.stringify(repoUrl("src/server/threads/server-thread.ts").href)});
    `)}`,
  );
  const { address, threads } = await openThreads(
    context,
    engine,
    {},
    {
      entry,
      log: (_level, message) => {
        if (message === "a line of a thread") lines++;
        if (!message.startsWith("server thread exited;")) return;
        exits++;
        onExit();
      },
    },
  );
  const client = new WireClient(context, address);
  await client.call("etcdserverpb.KV", "Put", { key: bytes("a"), value: bytes("1") });
  threads.setCertificates({});
  await exited;
  await engine.put("a", "2");
  // Retry until one of the threads is listening again.
  for (;;) {
    const retryClient = new WireClient(context, address);
    const response = await retryClient.call("etcdserverpb.KV", "Range", { key: bytes("a") }).catch(() => undefined);
    if (response === undefined) continue;
    assert.equal(response.count, 1);
    break;
  }
  assert.equal(exits, 2);
  assert.ok(lines >= 2);
});

void test("if multiple server threads are unavailable, one is used and `serverThreads` reports it", async (context) => {
  const inline = await Engine.open({ dataDir: "memory:", name: "n1", thread: "inline" });
  context.after(() => inline.close());
  const server = await serve(inline, { listen: "127.0.0.1:0", serverThreads: 4 });
  assert.equal(server.serverThreads, 1);
  await server.close({ graceMs: 0 });
  for (const serverThreads of [0, 33, 1.5])
    await assert.rejects(serve(inline, { listen: "127.0.0.1:0", serverThreads }), { code: "INVALID_ARGUMENT" });
});

void test("each server thread counts in its own memory region, and all return the sum", () => {
  const buffer = createCallCounters(2, 3);
  const all = [0, 1, 2].map((threadIndex) => new CallCounters(buffer, { threadIndex, serverThreads: 3 }));
  for (const [i, counts] of all.entries()) {
    for (let n = 0; n <= i; n++) counts.recordStarted(1);
    counts.recordHandled(1, 16);
    counts.recordHandled(0, 0);
    counts.add(Total.receivedBytes, 10 ** i);
    counts.add(Total.sentBytes, 2 * 10 ** i);
  }
  for (const counts of all) {
    assert.deepEqual([counts.getStarted(0), counts.getStarted(1)], [0, 6]);
    assert.deepEqual([counts.getHandled(1, 16), counts.getHandled(0, 0), counts.getHandled(1, 15)], [3, 3, 0]);
    assert.deepEqual([counts.getTotal(Total.receivedBytes), counts.getTotal(Total.sentBytes)], [111, 222]);
  }
});
