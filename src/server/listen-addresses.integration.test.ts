/** Tests listening on Unix sockets as well as ports. */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import path from "node:path";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { RpcClient } from "../rpc/index.ts";
import { CERTIFICATE, KEY } from "../rpc/test/certificate.ts";
import { parseListenAddress } from "./listen-addresses.ts";
import { serve } from "./serve.ts";
import { bytes, startServed, WireClient } from "./test/wire.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const skip = process.platform === "win32" ? "Unix sockets are not supported on Windows" : false;

function get(socketPath: string, target: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const outgoing = request({ socketPath, path: target, headers: { host: "localhost" }, agent: false }, (response) => {
      let text = "";
      response.setEncoding("utf8");
      response.on("data", (chunk: string) => (text += chunk));
      response.on("end", () => resolve(text));
    });
    outgoing.on("error", reject).end();
  });
}

void test("gRPC and HTTP are served on a Unix socket, which is removed when the server closes", { skip }, async (context) => {
  const socket = path.join(temporaryDirectory(), "client.sock");
  const { engine, server, client, address } = await startServed(context, {
    listen: ["127.0.0.1:0", `unix://${socket}`],
    serverThreads: 2,
  });
  assert.deepEqual(server.addresses, [address, `unix:${socket}`]);
  const local = new WireClient(context, `unix:${socket}`);
  await local.call("etcdserverpb.KV", "Put", { key: bytes("a"), value: bytes("1") });
  assert.equal((await client.call("etcdserverpb.KV", "Range", { key: bytes("a") })).count, 1);
  assert.equal(await get(socket, "/kv/a"), "1");
  // The socket is omitted because other machines cannot reach it.
  const [member] = (await local.call("etcdserverpb.Cluster", "MemberList", {})).members;
  assert.deepEqual(member?.clientURLs, [`http://${address}`]);
  await assert.rejects(serve(engine, { listen: `unix:${socket}` }), { code: "IN_USE" });
  assert.equal(await get(socket, "/kv/a"), "1");
  await server.close();
  assert.equal(existsSync(socket), false);
});

/** @guarantee etcd-clients */
void test("a stale socket from a killed server is replaced, and any other file is left alone", { skip }, async (context) => {
  const directory = temporaryDirectory();
  const socket = path.join(directory, "stale.sock");
  const source =
    'import { createServer } from "node:net"; ' +
    `createServer().listen(${JSON.stringify(socket)}, () => process.kill(process.pid, "SIGKILL"));`;
  spawnSync(process.execPath, ["--input-type=module", "-e", source]);
  assert.ok(existsSync(socket));
  const { engine, server } = await startServed(context, { listen: `unix:${socket}` });
  assert.deepEqual(JSON.parse(await get(socket, "/health")), { health: "true", reason: "" });
  await server.close({ graceMs: 0 });
  const file = path.join(directory, "file");
  writeFileSync(file, "precious");
  await assert.rejects(serve(engine, { listen: `unix:${file}` }), { code: "IN_USE" });
  assert.ok(existsSync(file));
  await assert.rejects(serve(engine, { listen: "unixs:secure.sock" }), { code: "INVALID_ARGUMENT" });
});

void test("unixs:PATH uses the server's certificates, and unix:PATH is plaintext", { skip }, async (context) => {
  const directory = temporaryDirectory();
  const [secure, plaintext] = [path.join(directory, "s.sock"), path.join(directory, "c.sock")];
  const { server } = await startServed(context, {
    listen: [`unixs:${secure}`, `unix:${plaintext}`],
    tls: { cert: CERTIFICATE, key: KEY },
  });
  assert.deepEqual(server.addresses, [`unixs:${secure}`, `unix:${plaintext}`]);
  const rpc = new RpcClient({ endpoints: [`unixs://${secure}`], tls: { ca: CERTIFICATE } });
  context.after(() => rpc.close());
  const client = Object.assign(Object.create(WireClient.prototype) as WireClient, { rpc });
  assert.equal((await client.call("grpc.health.v1.Health", "Check", {})).status, 1);
  assert.equal((await new WireClient(context, `unix:${plaintext}`).call("grpc.health.v1.Health", "Check", {})).status, 1);
  server.renewCertificates();
  assert.equal((await client.call("grpc.health.v1.Health", "Check", {})).status, 1);
});

void test("listen addresses round-trip", () => {
  assert.deepEqual(parseListenAddress("[::1]:2379", true), { kind: "tcp", host: "::1", port: 2379, isSecure: true });
  for (const text of ["unix:/run/d.sock", "unix:///run/d.sock"])
    assert.deepEqual(parseListenAddress(text, true), { kind: "unix", path: "/run/d.sock", isSecure: false });
  assert.deepEqual(parseListenAddress("unixs:d.sock", true), { kind: "unix", path: "d.sock", isSecure: true });
  for (const text of ["unix:", "unix:a\0b", `unix:/${"x".repeat(103)}`, "d.sock", "unixx:/a"])
    assert.equal(parseListenAddress(text, true), undefined);
});
