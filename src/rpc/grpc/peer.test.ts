/** Tests what handlers learn about their clients, over real connections. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { test, type TestContext } from "node:test";
import { connect, type ConnectionOptions } from "node:tls";
import { createCertificate, generatePrivateKey, type CertificateRequest, type KeyPair } from "../../host/tls/node-x509.ts";
import { CERTIFICATE, KEY } from "../test/certificate.ts";
import { ListeningServer } from "../test/listening-server.ts";
import type { CallPeer } from "./peer.ts";

function createKeyPair(request: Omit<CertificateRequest, "validityMs">, issuer?: KeyPair): KeyPair {
  const key = generatePrivateKey();
  return { key, cert: createCertificate({ ...request, validityMs: 3_600_000 }, key, issuer) };
}

const CA = createKeyPair({ name: "ca", kind: "ca", hosts: [] });

/** Makes a gRPC call and a plain request on one connection, and returns the peer that both saw. */
async function observePeer(context: TestContext, client: ConnectionOptions): Promise<CallPeer> {
  const seen: CallPeer[] = [];
  const server = new ListeningServer({
    tls: { cert: CERTIFICATE, key: KEY, ca: CA.cert, requestCert: true, rejectUnauthorized: false },
    onHttpRequest: (exchange) => {
      seen.push(exchange.peer);
      exchange.respond(200, {}, new Uint8Array(0));
    },
  });
  context.after(() => server.close());
  const identity = (bytes: Uint8Array): Uint8Array => bytes;
  const codecs = { encodeRequest: identity, decodeRequest: identity, encodeResponse: identity, decodeResponse: identity };
  server.add({ path: "/test.Test/Who", kind: "unary", ...codecs }, (request, call) => {
    seen.push(call.peer);
    return request;
  });
  const port = await server.listen();
  const createConnection = () => connect({ port, host: "127.0.0.1", ca: CERTIFICATE, ALPNProtocols: ["h2"], ...client });
  const session = connectHttp2("https://localhost", { createConnection });
  const call = session.request({ ":method": "POST", ":path": "/test.Test/Who", "content-type": "application/grpc" });
  await Promise.all(
    [call.end(Buffer.alloc(5)), session.request({ ":path": "/" })].map((stream) => once(stream.resume(), "close")),
  );
  session.destroy();
  assert.equal(seen.length, 2);
  assert.equal(seen[0], seen[1]);
  return { address: seen[0]!.address, certificate: seen[0]!.certificate };
}

test("a handler sees its client's address and the names in a verified certificate", async (context) => {
  const hosts = ["a.example", "10.0.0.1", "b.example, DNS:root"];
  assert.deepEqual(await observePeer(context, createKeyPair({ name: "ada", kind: "server", hosts }, CA)), {
    address: "127.0.0.1",
    certificate: { commonName: "ada", altNames: ["DNS:a.example", "IP Address:10.0.0.1", "DNS:b.example, DNS:root"] },
  });
});

test("a certificate not signed by a trusted CA counts as no certificate", async (context) => {
  for (const client of [{}, createKeyPair({ name: "root", kind: "client", hosts: [] })])
    assert.deepEqual(await observePeer(context, client), { address: "127.0.0.1", certificate: undefined });
});
