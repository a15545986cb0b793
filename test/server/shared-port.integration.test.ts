/** One port serves both an http and an https URL, as it does in etcd. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:https";
import { connect, type Socket } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import type { LogRecord } from "../../src/index.ts";
import { MEMBER_TLS } from "../../src/transport/test/certificates.ts";
import { bytes, startServed, WireClient } from "../../src/server/test/wire.ts";

const { cert, key } = MEMBER_TLS;
const ca = Buffer.from(MEMBER_TLS.ca);

for (const [schemes, serverThreads] of [
  [["http", "https"], 1],
  [["https", "http"], 2],
] as const) {
  void test(`gRPC and HTTP work with and without TLS on one port: ${schemes[0]} first`, { timeout: 120_000 }, async (context) => {
    const [port = 0] = await freePorts(1);
    const listen = schemes.map((scheme) => `${scheme}://127.0.0.1:${port}`);
    const records: LogRecord[] = [];
    const log = (record: LogRecord): void => void records.push(record);
    const { address, client, server } = await startServed(context, { listen, serverThreads, tls: { cert, key } }, { log });
    for (const wireClient of [client, new WireClient(context, address, { ca })])
      await wireClient.call("etcdserverpb.KV", "Put", { key: bytes("k") });
    assert.equal((await fetch(`http://${address}/health`)).status, 200);
    const [response] = await once(get(`https://${address}/health`, { ca, agent: false }), "response");
    assert.equal(response.resume().statusCode, 200);
    const { members } = await client.call("etcdserverpb.Cluster", "MemberList", {});
    assert.deepEqual(members[0]!.clientURLs.toSorted(), listen.toSorted());

    const [error] = await once(
      get(`https://${address}/health`, { ca, maxVersion: "TLSv1.2", ciphers: "DHE-RSA-AES128-SHA", agent: false }),
      "error",
    );
    assert.ok(error instanceof Error);
    while (!records.some(({ message }) => message === "rejected connection on client endpoint")) await sleep(20);

    // A connection that has sent too little to be classified does not outlive the server.
    const silent = connect(port, "127.0.0.1").on("error", () => {});
    const closed = new Promise((resolve) => silent.resume().on("close", resolve));
    await new Promise((resolve) => silent.write("G", resolve));
    await server.close({ graceMs: 0 });
    await closed;
  });
}

const NO_ALIASES = process.platform === "linux" ? false : "127.0.0.2 is not a local address";

void test("idle connections to a mixed port evict only those of their own address", { skip: NO_ALIASES }, async (context) => {
  const [port = 0] = await freePorts(1);
  const listen = ["http", "https"].map((scheme) => `${scheme}://127.0.0.1:${port}`);
  await startServed(context, { listen, serverThreads: 1, tls: { cert, key } });
  const open = async (localAddress: string): Promise<Socket> => {
    const socket = connect({ port, host: "127.0.0.1", localAddress }).on("error", () => {});
    context.after(() => socket.destroy());
    await once(socket, "connect");
    return socket.resume();
  };
  const oldest = await open("127.0.0.1");
  const idle: Socket[] = [];
  while (!oldest.closed && idle[0]?.closed !== true) idle.push(await open("127.0.0.2"));
  assert.equal(oldest.closed, false);
  oldest.write("GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n");
  assert.match(String(await once(oldest, "data")), /^HTTP\/1.1 200/);
});
