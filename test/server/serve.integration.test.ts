/** Tests serve(): options, TLS and shutdown. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import type { IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import { connect } from "node:net";
import path from "node:path";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { test } from "node:test";
import { Engine, EngineError, type LogRecord } from "../../src/index.ts";
import { RpcClient } from "../../src/rpc/index.ts";
import { CERTIFICATE, KEY } from "../../src/rpc/test/certificate.ts";
import { serve, type ServeOptions } from "../../src/server/serve.ts";
import { bytes, startServed, WireClient } from "../../src/server/test/wire.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

void test("invalid options are rejected before the server listens", async (context) => {
  const { engine, address } = await startServed(context);
  const invalidOptions: readonly (readonly [ServeOptions | { readonly lisen: string }, string])[] = [
    [{ listen: "0.0.0.0:0" }, "listen"],
    [{ listen: "db.example:2379" }, "listen"],
    [{ listen: "nonsense" }, "listen"],
    [{ listen: [] }, "listen"],
    [{ listen: 2379 as unknown as string }, "listen"],
    [{ listen: "127.0.0.1:0", advertise: "" as unknown as string[] }, "advertise"],
    [{ listen: "127.0.0.1:0", advertise: ["n1"] }, "advertise"],
    [{ lisen: "127.0.0.1:0" }, "options"],
    [{ listen: "127.0.0.1:0", tls: { cert: "/no/such/file", key: KEY } }, "tls.cert"],
    [{ listen: "127.0.0.1:0", tls: { cert: CERTIFICATE, key: KEY, requireClientCert: true } }, "tls.ca"],
    [{ listen: "127.0.0.1:0", maxRequestBytes: 0 }, "maxRequestBytes"],
  ];
  for (const [options, argument] of invalidOptions) {
    await assert.rejects(serve(engine, options as ServeOptions), (error: unknown) => {
      assert.ok(EngineError.is(error, "INVALID_ARGUMENT"), String(error));
      assert.equal(error.details.argument, argument);
      return true;
    });
  }
  await assert.rejects(serve(engine, { listen: address }), (error: unknown) => EngineError.is(error, "IN_USE"));
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const invalidCloseOptions = { graceMs: 7n as unknown as number };
  await assert.rejects(server.close(invalidCloseOptions), (error: unknown) => EngineError.is(error, "INVALID_ARGUMENT"));
  await server.close();
  await assert.rejects(serve({} as Engine), (error: unknown) => EngineError.is(error, "UNSUPPORTED"));
});

void test("with TLS, gRPC and HTTP/1.1 share the port, and clients that lack a required certificate are rejected", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
  context.after(() => engine.close());
  for (const requireClientCert of [false, true]) {
    const server = await serve(engine, {
      listen: "127.0.0.1:0",
      tls: { cert: CERTIFICATE, key: KEY, ca: CERTIFICATE, requireClientCert },
    });
    context.after(() => server.close({ graceMs: 0 }));
    const address = server.addresses[0]!;
    const port = Number(address.split(":")[1]);
    const identity = requireClientCert ? { cert: CERTIFICATE, key: KEY } : {};
    const wire = new WireClient(context, address);
    await wire.rpc.close();
    const rpc = new RpcClient({ endpoints: [`https://127.0.0.1:${port}`], tls: { ca: CERTIFICATE, ...identity } });
    context.after(() => rpc.close());
    const secure = Object.assign(Object.create(WireClient.prototype) as WireClient, { rpc });
    assert.equal((await secure.call("grpc.health.v1.Health", "Check", {})).status, 1);
    const [member] = (await secure.call("etcdserverpb.Cluster", "MemberList", {})).members;
    // The list may also include the address of the other server, which is still open.
    assert.ok(member!.clientURLs.includes(`https://${address}`), member!.clientURLs.join(" "));
    assert.equal(await fetchLivezStatus(port, identity), 200);
    const halfClosed = connectTls({ port, ca: CERTIFICATE, ...identity });
    halfClosed.allowHalfOpen = true;
    halfClosed.end("GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert.match(String((await once(halfClosed, "data"))[0]), / 200 /, "the client has closed its sending side");
    if (requireClientCert) await assert.rejects(fetchLivezStatus(port, {}));
  }
});

void test(
  "a closing server aborts handshakes immediately but still responds to in-flight calls",
  { timeout: 20_000 },
  async (context) => {
    const engine = await Engine.open({ dataDir: "memory:" });
    context.after(() => engine.close());
    const server = await serve(engine, { listen: "127.0.0.1:0", tls: { cert: CERTIFICATE, key: KEY } });
    const port = Number(server.addresses[0]!.split(":")[1]);
    // The second client starts its handshake and then stalls.
    const stalled = [connect(port), connect(port)];
    for (const socket of stalled) socket.on("error", () => {});
    await Promise.all(stalled.map((socket) => once(socket, "connect")));
    stalled[1]!.write(Buffer.from("1603010200", "hex"));
    // This client waits for a lock.
    await engine.put("l/1", "");
    const body = JSON.stringify({ name: Buffer.from("l").toString("base64") });
    const client = connectTls({ port, ca: CERTIFICATE });
    client.write(`POST /v3/lock/lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
    const response = once(client, "data");
    while ((await engine.count({ prefix: "l/" })) < 2);
    const startMs = performance.now();
    const ended = Promise.all(stalled.map((socket) => once(socket.resume(), "close")));
    await server.close();
    await ended;
    assert.ok(performance.now() - startMs < 5_000);
    assert.match(String((await response)[0]), /^HTTP\/1\.1 50\d /);
  },
);

void test("a call that fails with an internal server error is logged, but not every time", async (context) => {
  const lines: LogRecord[] = [];
  const engine = await Engine.open({ dataDir: "memory:", log: (line) => void (line.level === "error" && lines.push(line)) });
  context.after(() => engine.close());
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close({ graceMs: 0 }));
  const fault = (): never => {
    throw new TypeError("a fault");
  };
  const { calls } = internalsOf(engine)!.context;
  Object.defineProperty(calls, "beginWrite", { value: fault });
  Object.defineProperty(calls, "request", { value: fault });
  const [address = ""] = server.addresses;
  const client = new WireClient(context, address);
  for (let i = 0; i < 20; i++) {
    await assert.rejects(client.call("etcdserverpb.Maintenance", "Status", {}), { code: 2 });
    assert.equal((await fetch(`http://${address}/v3/maintenance/status`, { method: "POST", body: "{}" })).status, 500);
    assert.equal((await fetch(`http://${address}/kv/secret`, { method: "PUT", body: "1" })).status, 500);
  }
  assert.deepEqual(
    lines.map(({ fields }) => fields!["method"]),
    ["/etcdserverpb.Maintenance/Status", "/kv"],
  );
  for (const { fields } of lines) assert.match(String(fields!["error"]), /^TypeError: a fault\n +at /);
});

void test("a server can serve both plaintext and TLS, and with TLS accepts any Host header", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
  context.after(() => engine.close());
  const tls = {
    cert: CERTIFICATE,
    key: KEY,
    ciphers: "ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES128-GCM-SHA256",
    maxVersion: "TLSv1.2",
  } as const;
  const server = await serve(engine, { listen: ["http://127.0.0.1:0", "https://127.0.0.1:0"], tls });
  context.after(() => server.close({ graceMs: 0 }));
  const [plaintext = "", secure = ""] = server.addresses;
  assert.equal((await fetch(`http://${plaintext}/livez`)).status, 200);
  const request = httpsRequest(`https://${secure}/livez`, {
    ca: CERTIFICATE,
    servername: "localhost",
    headers: { host: "any.example" },
  }).end();
  const [response] = (await once(request, "response")) as [IncomingMessage];
  const { name, standardName } = (response.socket as TLSSocket).getCipher();
  assert.match(standardName ?? name, /AES_128_GCM_SHA256/);
  assert.deepEqual([response.statusCode, (response.socket as TLSSocket).getProtocol()], [200, "TLSv1.2"]);
  response.destroy();
  await assert.rejects(serve(engine, { listen: "http://0.0.0.0:0", tls }), (error: unknown) =>
    EngineError.is(error, "INVALID_ARGUMENT"),
  );
  await assert.rejects(serve(engine, { listen: "https://127.0.0.1:0", tls: { ...tls, ciphers: "none" } }), (error: unknown) =>
    EngineError.is(error, "INVALID_ARGUMENT"),
  );
});

test("if Node.js denies network access, serve() rejects and the process keeps running", () => {
  const application = `
    import { Engine } from ${JSON.stringify(repoUrl("src/index.ts").href)};
    import { serve } from ${JSON.stringify(repoUrl("src/server/serve.ts").href)};
    const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
    for (const listen of ["127.0.0.1:0", "localhost:0", "0.0.0.0:0", "unix:/tmp/d-engine-forbidden"])
      console.log(await serve(engine, { listen, insecure: true }).catch(({ code }) => code));
    await engine.close();
  `;
  const args = ["--permission", "--allow-fs-read=*", "--input-type=module", "-e", application];
  const { stdout, stderr, status: code } = spawnSync(process.execPath, args, { encoding: "utf8" });
  assert.deepEqual([stdout, code], ["INVALID_ARGUMENT\n".repeat(4), 0], stderr);
});

test("the error about a forbidden network names --allow-net, which lets serve() listen", () => {
  const application = `
    import { Engine } from ${JSON.stringify(repoUrl("src/index.ts").href)};
    import { serve } from ${JSON.stringify(repoUrl("src/server/serve.ts").href)};
    const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
    console.log(await serve(engine, { listen: "127.0.0.1:0" }).then((server) => server.close().then(() => "served"), String));
    await engine.close();
  `;
  const outputWith = (...flags: string[]): string =>
    spawnSync(process.execPath, ["--permission", "--allow-fs-read=*", ...flags, "--input-type=module", "-e", application], {
      encoding: "utf8",
    }).stdout;
  assert.match(outputWith(), /start Node.js with --allow-net/);
  assert.equal(outputWith("--allow-net"), "served\n");
});

const NO_OPENSSL = spawnSync("openssl", ["version"]).error === undefined ? false : "openssl is not installed";

void test(
  "new connections get renewed certificates, and invalid ones are rejected in favor of the old",
  { skip: NO_OPENSSL },
  async (context) => {
    const directory = temporaryDirectory();
    const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
    await Promise.all([writeFile(cert, CERTIFICATE), writeFile(key, KEY)]);
    const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
    context.after(() => engine.close());
    const server = await serve(engine, { listen: "127.0.0.1:0", tls: { cert, key } });
    context.after(() => server.close({ graceMs: 0 }));
    const port = Number(server.addresses[0]!.split(":")[1]);
    assert.equal(await fetchLivezStatus(port, {}), 200);
    await writeFile(cert, "-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n");
    assert.throws(
      () => server.renewCertificates(),
      (error: unknown) => EngineError.is(error, "INVALID_ARGUMENT"),
    );
    assert.equal(await fetchLivezStatus(port, {}), 200);
    const [otherCert, otherKey] = createSelfSignedCertificate(directory);
    await Promise.all([writeFile(cert, otherCert), writeFile(key, otherKey)]);
    server.renewCertificates();
    await assert.rejects(fetchLivezStatus(port, {}), { code: "DEPTH_ZERO_SELF_SIGNED_CERT" });
    assert.equal(await fetchLivezStatus(port, { ca: otherCert }), 200);
  },
);

/** Creates a self-signed certificate for 127.0.0.1 with openssl. */
function createSelfSignedCertificate(directory: string): readonly [cert: string, key: string] {
  const [cert, key] = [path.join(directory, "other-cert.pem"), path.join(directory, "other-key.pem")];
  const result = spawnSync("openssl", [
    ...[
      "req",
      "-x509",
      "-newkey",
      "ec",
      "-pkeyopt",
      "ec_paramgen_curve:prime256v1",
      "-nodes",
      "-days",
      "2",
      "-subj",
      "/CN=other",
    ],
    ...["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
  ]);
  assert.equal(result.status, 0, result.stderr.toString());
  return [readFileSync(cert, "utf8"), readFileSync(key, "utf8")];
}

function fetchLivezStatus(port: number, identity: object): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const request = httpsRequest(
      { host: "127.0.0.1", port, path: "/livez", ca: CERTIFICATE, agent: false, ...identity },
      (response) => {
        response.resume();
        resolve(response.statusCode);
      },
    );
    request.on("error", reject).end();
  });
}

void test("connections beyond maxConnections are closed", async (context) => {
  const { address, client } = await startServed(context, { maxConnections: 2 });
  await client.call("etcdserverpb.KV", "Range", { key: bytes("k") });
  const port = Number(address.split(":")[1]);
  const [second, third] = [connect(port, "127.0.0.1"), connect(port, "127.0.0.1")];
  context.after(() => second.destroy());
  third.on("error", () => {}).resume();
  await once(third, "close");
  assert.equal(second.readyState, "open");
  await client.call("etcdserverpb.KV", "Range", { key: bytes("k") });
});

void test("a server listens on several addresses, and closing it ends all pending calls but not the engine", async (context) => {
  const { engine, server, client } = await startServed(context, { listen: ["127.0.0.1:0", "127.0.0.1:0"] });
  assert.equal(new Set(server.addresses).size, 2);
  const other = new WireClient(context, server.addresses[1]!);
  await other.call("etcdserverpb.KV", "Put", { key: bytes("a"), value: bytes("1") });
  assert.equal((await client.call("etcdserverpb.KV", "Range", { key: bytes("a") })).count, 1);
  const watch = client.stream("etcdserverpb.Watch", "Watch");
  watch.send({ create_request: { key: bytes("a") } });
  const responses = watch[Symbol.asyncIterator]();
  await responses.next();
  const ended = assert.rejects(responses.next(), { code: 14, message: "etcdserver: server stopped" });
  await client.call("v3lockpb.Lock", "Lock", { name: bytes("L") });
  const waiting = assert.rejects(client.call("v3lockpb.Lock", "Lock", { name: bytes("L") }), { code: 14 });
  await other.call("etcdserverpb.KV", "Range", { key: bytes("a") });
  // The server may wait up to a minute, but must not need to.
  await server.close({ graceMs: 60_000 });
  await ended;
  await waiting;
  await server.close();
  assert.equal((await engine.get("a"))?.text(), "1");
});

void test("after the engine closes, clients are told that the server has stopped", async (context) => {
  const { engine, client } = await startServed(context);
  const watch = client.stream("etcdserverpb.Watch", "Watch");
  watch.send({ create_request: { key: bytes("a") } });
  const responses = watch[Symbol.asyncIterator]();
  await responses.next();
  const ended = assert.rejects(responses.next(), { code: 14 });
  await engine.close();
  await ended;
  await assert.rejects(client.call("etcdserverpb.KV", "Put", { key: bytes("a") }), {
    code: 14,
    message: "etcdserver: server stopped",
  });
  await assert.rejects(client.call("etcdserverpb.KV", "Range", { key: bytes("a"), serializable: true }), { code: 14 });
});
