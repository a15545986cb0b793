/** Tests connect() over real sockets against in-process servers. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync } from "node:fs";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { clientMethod } from "../../src/wire/codec/client-methods.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { connect, Engine, EngineError, type ConnectOptions } from "../../src/index.ts";
import { RpcServer } from "../../src/rpc/index.ts";
import { serve } from "../../src/server/serve.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { MEMBER_TLS, UNTRUSTED_TLS } from "../../src/transport/test/certificates.ts";
import { createBatchReader, connectForTest, startRelay } from "../../src/remote/test/clients.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const INLINE = { thread: "inline" } as const;
const LONG_TIMEOUTS = { timeoutMs: 30_000, connectTimeoutMs: 10_000 };

/** Returns the address of a port that accepts connections but never responds. */
async function hungEndpoint(context: TestContext, sockets: Socket[] = []): Promise<string> {
  const server = createServer((socket) => sockets.push(socket.on("error", () => {}))).listen(0, "127.0.0.1");
  context.after(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  await once(server, "listening");
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** @guarantee remote-clients */
test("connect() rejects invalid options without leaking secrets in its errors", async () => {
  const endpoints = ["127.0.0.1:1"];
  const invalidAuths = ["secret", { username: "u" }, { token: "secret\n" }, { token: "secret", password: "secret" }, null];
  const invalidOptions = [
    { protocol: "grpc" },
    { timeout: 1 },
    { pingTimeoutMs: 0 },
    { connectTimeoutMs: Number.NaN },
    { log: 1 },
    { thread: "" },
  ];
  const invalidTlsOptions = [
    false,
    null,
    { cert: "x" },
    { ca: "/no/such/file" },
    { cert: MEMBER_TLS.cert, key: UNTRUSTED_TLS.key },
  ];
  for (const options of [
    ...[undefined, null, 7, "", "host", {}, { endpoints: [] }, { endpoints: "a:1" }, { endpoints: [1] }],
    { endpoints: ["http://a:1"], tls: true },
    { endpoints: ["http://alice:secret@a:1"] },
    ...[...invalidOptions, ...invalidAuths.map((auth) => ({ auth })), ...invalidTlsOptions.map((tls) => ({ tls }))].map(
      (overrides) => ({ endpoints, ...overrides }),
    ),
  ]) {
    await assert.rejects(
      connect(options as ConnectOptions),
      { code: "INVALID_ARGUMENT", message: /^(?!.*secret)/s },
      JSON.stringify(options),
    );
  }
});

/** @guarantee remote-clients */
test("connect() skips dead and hung endpoints, and names each if none responds", async (context) => {
  const endpoints = [await hungEndpoint(context), `127.0.0.1:${(await freePorts(1))[0]}`, await hungEndpoint(context)];
  const expectedError = {
    code: "UNAVAILABLE",
    details: { reason: "noEndpoint" },
    message: /(?=.*ECONNREFUSED)(?=.*(no response within|timed out after) 200 ms)/,
  };
  await assert.rejects(connect({ endpoints, connectTimeoutMs: 200 }), expectedError);
  await assert.rejects(connect(endpoints as never), { code: "INVALID_ARGUMENT", message: /endpoints: \[/ });
  const { address } = await startServed(context, {}, INLINE);
  const startedAt = performance.now();
  const client = await connectForTest(context, {
    endpoints: [...endpoints, address],
    ...LONG_TIMEOUTS,
    log: () => assert.fail("a bad logger"),
  });
  await client.put("k", "v");
  assert.ok(performance.now() - startedAt < LONG_TIMEOUTS.connectTimeoutMs);
});

/** @guarantee remote-clients */
test("an error through connect() has its caller's stack", async (context) => {
  const { address } = await startServed(context, {}, INLINE);
  for (const protocol of ["auto", "etcd"] as const) {
    const client = await connectForTest(context, { endpoints: [address], protocol, ...LONG_TIMEOUTS });
    const calls = [
      () => client.put("k", "v", { lease: "abc" }),
      () => client.get("k", { revision: 99 }),
      () => client.get("k", { minRevision: 99, timeoutMs: 10 }),
      () => connect({ endpoints: ["127.0.0.1:1"], connectTimeoutMs: 10 }),
    ];
    const ownFunctionOfTheCaller = async (call: () => Promise<unknown>): Promise<void> => void (await call());
    for (const call of calls) await assert.rejects(ownFunctionOfTheCaller(call), { stack: /ownFunctionOfTheCaller/ });
  }
});

/** @guarantee remote-clients */
test("writes are applied once over cut and half-open connections, and the given endpoint stays in use", async (context) => {
  const { address: direct, engine } = await startServed(
    context,
    { advertise: [`http://${await hungEndpoint(context)}`] },
    INLINE,
  );
  const { relay, address } = await startRelay(context, direct);
  const client = await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS, pingTimeoutMs: 400 });
  const next = createBatchReader(client.watch("n"));
  assert.equal(await client.increment("n"), 1);
  relay.dropResponses();
  const second = client.increment("n");
  await until(async () => (await engine.get("n"))?.text() === "2");
  relay.cut();
  relay.heal();
  assert.equal(await second, 2);
  relay.dropResponses();
  assert.equal(await client.increment("n"), 3);
  relay.freeze();
  assert.equal(await engine.increment("n"), 4);
  for (const count of ["1", "2", "3", "4"]) {
    const batch = await next();
    assert.equal(batch.kind === "events" && batch.events[0]?.kind === "put" && batch.events[0].kv.text(), count);
  }
  assert.ok(relay.dials >= 4);
});

/** @guarantee remote-clients */
test("large responses and oversized requests leave the connection intact", async (context) => {
  const { address: direct } = await startServed(context, { maxRequestBytes: 200_000 }, INLINE);
  const { relay, address } = await startRelay(context, direct);
  const messages: string[] = [];
  const log = ({ message }: { message: string }): void => void messages.push(message);
  const client = await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS, pingTimeoutMs: 30_000, log });
  await Promise.all(Array.from({ length: 10 }, (_, i) => client.put(`k${i}`, "x".repeat(100_000))));
  const ranges = await Promise.all(Array.from({ length: 20 }, () => client.range({ all: true })));
  assert.ok(ranges.every(({ kvs }) => kvs.length === 10 && kvs[9]!.value.length === 100_000));
  await assert.rejects(client.put("k", "x".repeat(200_000)), { code: "INVALID_ARGUMENT" });
  await assert.rejects(client.getMany(Array.from({ length: 10 }, () => "k".repeat(30_000))), { code: "INVALID_ARGUMENT" });
  assert.deepEqual([relay.dials, messages.filter((message) => message === "connected").length], [1, 1]);
});

for (const [source, protocol] of [
  ["a backup", "auto"],
  ["an old copy of the disk", "auto"],
  ["an old copy of the disk", "etcd"],
] as const) {
  /** @guarantee remote-clients */
  test(`a restore is a gap for watches, and ends leases: ${source}, protocol ${protocol}`, async (context) => {
    const opened: { close(): Promise<void> }[] = [];
    const stop = async (): Promise<void> => void (await Promise.all(opened.splice(0).map((resource) => resource.close())));
    context.after(stop);
    const directory = temporaryDirectory();
    const [first, second, listen] = [join(directory, "first"), join(directory, "second"), `127.0.0.1:${(await freePorts(1))[0]}`];
    const start = async (dataDir: string): Promise<Engine> => {
      const engine = await Engine.open({ dataDir, name: "n1", unsafeNoFsync: true, ...INLINE });
      opened.push(await serve(engine, { listen }), engine);
      return engine;
    };
    const engine = await start(first);
    const client = await connectForTest(context, { endpoints: [listen], protocol, ...LONG_TIMEOUTS, ...INLINE });
    const lease = await client.lease({ ttlMs: 600_000 });
    await client.put("k", "old");
    const view = await client.view("k");
    const [strict, lenient] = [
      createBatchReader(client.watch("k")),
      createBatchReader(client.watch("k", { ifCompacted: "reset" })),
    ];
    if (source === "a backup") await Engine.restore({ from: engine.maintenance.snapshot(), dataDir: second, name: "n1" });
    await client.get("k");
    await stop();
    if (source !== "a backup") cpSync(first, second, { recursive: true });
    await start(first);
    await client.put("k", "lost");
    assert.deepEqual(
      [(await strict()).kind, (await lenient()).kind, lease.signal.aborted],
      ["events", "events", false],
      "a restart is not a restore",
    );
    await stop();
    await start(second);
    await assert.rejects(strict(), { code: "COMPACTED" });
    const reset = await lenient();
    assert.deepEqual(reset.kind === "reset" && [reset.reason, reset.kvs.map((kv) => kv.text())], ["restored", ["old"]]);
    assert.ok(lease.signal.aborted);
    await until(() => view.get("k")?.text() === "old");
    const { revision } = await client.put("k", "new");
    assert.equal((await lenient()).revision, revision);
    await client.close();
  });
}

/** @guarantee remote-clients */
test("a TLS client never dials a discovered address in plaintext, and trusts only its CA", async (context) => {
  const { ca, cert, key } = MEMBER_TLS as { ca: string; cert: string; key: string };
  const { address: direct, engine } = await startServed(context, { tls: { ca, cert, key, requireClientCert: true } }, INLINE);
  const [plain, secure]: [Socket[], Socket[]] = [[], []];
  const advertised = [`http://${await hungEndpoint(context, plain)}`, `https://${await hungEndpoint(context, secure)}`];
  internalsOf(engine)!.addresses.add(advertised);
  await until(async () => (await engine.listMembers()).members[0]!.clientAddresses.includes(advertised[0]!));
  const options = { endpoints: [direct], auth: { username: "u", password: "p" }, ...LONG_TIMEOUTS };
  await assert.rejects(connect({ ...options, tls: { ca: UNTRUSTED_TLS.ca, cert, key }, connectTimeoutMs: 100 }), {
    code: "UNAVAILABLE",
  });
  const client = await connectForTest(context, { ...options, tls: { ca, cert, key } });
  await client.put("k", "v");
  await engine.close();
  await until(() => secure.length > 0);
  await sleep(150);
  assert.equal(plain.length, 0);
});

test("without discovery, a client dials only its endpoints", async (context) => {
  const dialed: Socket[] = [];
  const advertise = [`http://${await hungEndpoint(context, dialed)}`];
  const { address, server, engine } = await startServed(context, { advertise }, INLINE);
  await until(async () => (await engine.listMembers()).members[0]!.clientAddresses.length > 0);
  const client = await connectForTest(context, { endpoints: [address], discoverMembers: false, ...LONG_TIMEOUTS });
  await server.close();
  await until(async () => /ECONNREFUSED/.test(String(await client.get("k", { timeoutMs: 50 }).catch((error: unknown) => error))));
  assert.equal(dialed.length, 0);
});

/** @guarantee remote-clients */
test("another cluster at a discovered address is not used", async (context) => {
  const otherCluster = await startServed(context, {}, INLINE);
  const { address, server, engine } = await startServed(context, { advertise: [`http://${otherCluster.address}`] }, INLINE);
  await until(async () => (await engine.listMembers()).members[0]!.clientAddresses.length > 0);
  const client = await connectForTest(context, address);
  await server.close();
  await until(async () =>
    /a different cluster/.test(String(await client.put("k", "v", { timeoutMs: 50 }).catch((error: unknown) => error))),
  );
  assert.equal(await otherCluster.engine.get("k"), undefined);
});

/** @guarantee remote-clients */
test("if the cluster has no capacity for a session, a write is sent once and never retried", async (context) => {
  const { address: direct, engine } = await startServed(context, {}, INLINE);
  const open = (window: number): Promise<unknown> =>
    internalsOf(engine)!.context.command({ signal: undefined, timeoutMs: 30_000 }, (batch) =>
      batch.openSession({ window, lifeMs: 600_000 }),
    );
  await Promise.allSettled(Array.from({ length: 128 }, (_, i) => open(i < 64 ? 65_536 : 1_024)));
  const { relay, address } = await startRelay(context, direct);
  const client = await connectForTest(context, address);
  await client.increment("n");
  relay.dropResponses();
  const lost = assert.rejects(client.increment("n"), { code: "UNAVAILABLE", mayHaveApplied: true });
  await until(async () => (await engine.get("n"))?.text() === "2");
  relay.cut();
  relay.heal();
  await lost;
  assert.equal(await client.increment("n"), 3);
});

test("a server rejects the handshake of an earlier candidate", async (context) => {
  const stream = (await startServed(context, {}, INLINE)).client.stream("d_engine.remote.Remote", "Calls");
  stream.send({ hello: 0 });
  await assert.rejects(stream[Symbol.asyncIterator]().next(), /the client runs an earlier release candidate/);
});

/** @guarantee remote-clients */
test("malformed server responses fail calls, not the process", async (context) => {
  const { client: wire, server } = await startServed(context, {}, INLINE);
  const realStream = wire.stream("d_engine.remote.Remote", "Calls");
  realStream.send({ hello: 0, protocol: 1 });
  const greeting = (await realStream[Symbol.asyncIterator]().next()).value!;
  await server.close();
  let fieldsFor = (_id: number): string => greeting.fields;
  const rpc = new RpcServer();
  rpc.add(clientMethod("d_engine.remote.Remote", "Calls"), async (call) => {
    for await (const { id } of call)
      call.send({ revision: 1, fields: fieldsFor(id!), written: undefined, packed: [new Uint8Array(3)] });
  });
  const listener = createServer((socket) => rpc.accept(socket)).listen(0, "127.0.0.1");
  context.after(() => Promise.all([listener.close(), rpc.close({ graceMs: 0 })]));
  await once(listener, "listening");
  const endpoints = [`127.0.0.1:${(listener.address() as AddressInfo).port}`];
  for (const kind of ["read", "written", "failed", "status", "hello", "closed", "shared", "watchUpdate", "leases", "lost"]) {
    fieldsFor = (call) => (call === 0 ? greeting.fields : JSON.stringify({ kind, call }));
    const client = await connectForTest(context, { endpoints, ...LONG_TIMEOUTS, timeoutMs: 20 });
    client.watch("k");
    await assert.rejects(client.get("k"), (error) => EngineError.is(error) && error.code !== "CLOSED", kind);
    await client.close();
  }
  // This object throws when coerced to a string or number.
  const uncoercible = { toString: 0 };
  for (const field of ["memberId", "ready", "featureLevel", "name", "maxMessageBytes", "leaderlessMs"]) {
    fieldsFor = () =>
      JSON.stringify(JSON.parse(greeting.fields), (name, value: unknown) => (name === field ? uncoercible : value));
    await assert.rejects(connect({ endpoints, connectTimeoutMs: 100 }), { code: "UNAVAILABLE" }, field);
  }
  fieldsFor = () => JSON.stringify({ ...JSON.parse(greeting.fields), protocol: undefined });
  await assert.rejects(connect({ endpoints, connectTimeoutMs: 1_000 }), /the server runs an earlier release candidate/);
  fieldsFor = () => "null";
  await assert.rejects(connect({ endpoints, connectTimeoutMs: 50 }), { code: "UNAVAILABLE" });
});
