import assert from "node:assert/strict";
import { once } from "node:events";
import { X509Certificate } from "node:crypto";
import { connect as connectPlain } from "node:net";
import { test, type TestContext } from "node:test";
import { connect as connectTls } from "node:tls";
import { createCertificate, generatePrivateKey } from "../host/tls/node-x509.ts";
import { EngineError } from "../errors.ts";
import { encodeHello } from "./control-frames.ts";
import { encodeFrame } from "./frame.ts";
import type { TlsConfig } from "./peer-tls.ts";
import type { TcpTransportOptions } from "./tcp-transport.ts";
import { OTHER_HOST_TLS, MEMBER_TLS, SPLIT_TLS, UNTRUSTED_TLS } from "./test/certificates.ts";
import { eventually, createTestHello, TestMember } from "./test/test-member.ts";

const TEST_TIMEOUT = { timeout: 20_000 };

async function open(t: TestContext, number: number, options: Partial<TcpTransportOptions>): Promise<TestMember> {
  const member = await new TestMember(number).open(options);
  t.after(() => member.transport.close());
  return member;
}

function portOf(member: TestMember): number {
  return Number(member.address.address.slice(member.address.address.lastIndexOf(":") + 1));
}

function failure(member: TestMember, peer: TestMember): string {
  return member.problems.get(peer.id) ?? "";
}

test("members with certificates from one CA can communicate", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: MEMBER_TLS });
  const b = await open(t, 2, { tls: MEMBER_TLS, listen: "localhost:0" });
  for (const member of [a, b]) member.transport.setPeers([a.address, b.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  const large = "x".repeat(3_000_000);
  assert.equal(a.transport.send(b.id, "bulk", [new TextEncoder().encode(large)]), true);
  assert.equal(b.send(a, "urgent", "small"), true);
  assert.equal(b.send(a, "snapshot", "chunk"), true);
  await b.waitUntil(() => b.texts(a).includes(large));
  await a.waitUntil(() => a.received.length === 2);
  await eventually(() => a.transport.connections.handshaking === 0 && b.transport.connections.handshaking === 0);
  assert.equal(a.transport.connections.accepted, 2);
});

test(
  "a member with optional TLS talks to members with and without TLS, and they do not talk to each other",
  TEST_TIMEOUT,
  async (t) => {
    const plain = await open(t, 1, {});
    const optional = await open(t, 2, { tls: { ...MEMBER_TLS, optional: true } });
    const required = await open(t, 3, { tls: MEMBER_TLS });
    const all = [plain, optional, required];
    for (const member of all) member.transport.setPeers(all.map(({ address }) => address));
    for (const [from, to] of [plain, required].flatMap((other) => [[other, optional] as const, [optional, other] as const])) {
      await from.waitForReport(`up ${to.id}`);
      assert.equal(from.send(to, "urgent", "small"), true);
      // A frame that is queued for the snapshot connection is dropped if its first dial fails.
      await eventually(() => to.texts(from).includes("chunk") || (from.send(to, "snapshot", "chunk") && false));
      await to.waitUntil(() => to.texts(from).includes("small"));
    }
    await eventually(() => failure(plain, required) !== "" && failure(required, plain) !== "");
    assert.deepEqual([plain.reports, required.reports], [[`up ${optional.id}`], [`up ${optional.id}`]]);
  },
);

test("members are admitted by the URI in their certificate, which needs no host name", TEST_TIMEOUT, async (t) => {
  const key = generatePrivateKey();
  const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, key);
  const uris = ["spiffe://example.org/store/*", "spiffe://example.org/witness"];
  const issue = (uri: string): TlsConfig => {
    const leafKey = generatePrivateKey();
    const cert = createCertificate({ name: "n", kind: "server", hosts: [], uris: [uri], validityMs: 3_600_000 }, leafKey, {
      cert: ca,
      key,
    });
    return { ca, cert, key: leafKey, rules: { names: undefined, hosts: undefined, uris, revoked: new Set() } };
  };
  const a = await open(t, 1, { tls: issue("spiffe://example.org/store/a") });
  const b = await open(t, 2, { tls: issue("spiffe://example.org/witness") });
  for (const member of [a, b]) member.transport.setPeers([a.address, b.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  for (const [i, path] of ["store", "storefront/a", "witness/a", "web, URI:spiffe://example.org/witness"].entries()) {
    const other = await open(t, i + 3, { tls: issue(`spiffe://example.org/${path}`) });
    a.transport.setPeers([b.address, other.address]);
    other.transport.setPeers([a.address]);
    await eventually(() => failure(a, other) !== "" && failure(other, a) !== "");
    assert.match(failure(a, other), /does not match any allowed URI/);
    assert.match(a.rejectedCallers.at(-1)!.problem, /does not match any allowed URI/);
    assert.deepEqual(other.reports, []);
  }
});

/** @guarantee hostile-input */
test("a certificate from another CA is rejected, whichever side dials", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: MEMBER_TLS });
  const untrusted = await open(t, 2, { tls: UNTRUSTED_TLS });
  // This impostor trusts the members, but has no certificate that they trust.
  const impostor = await open(t, 3, { tls: { ...UNTRUSTED_TLS, ca: MEMBER_TLS.ca } });
  a.transport.setPeers([untrusted.address]);
  untrusted.transport.setPeers([a.address]);
  impostor.transport.setPeers([a.address]);
  await eventually(() => failure(a, untrusted) !== "" && failure(untrusted, a) !== "" && failure(impostor, a) !== "");
  assert.match(failure(a, untrusted), /^the peer's certificate is not signed by a trusted CA \([A-Z_]+\)$/);
  assert.match(failure(impostor, a), /alert|closed|lost|RESET/i);
  for (const member of [a, untrusted, impostor]) assert.deepEqual(member.reports, []);
  assert.equal(a.transport.connections.accepted, 0);
  await eventually(() => a.transport.connections.handshaking === 0);
});

/** @guarantee hostile-input */
test("a caller rejected by TLS is reported with the reason, and one that merely connects is not", TEST_TIMEOUT, async (t) => {
  const key = generatePrivateKey();
  const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, key);
  const issue = (validityMs: number): TlsConfig => {
    const leafKey = generatePrivateKey();
    return {
      ca,
      key: leafKey,
      cert: createCertificate({ name: "n", kind: "server", hosts: ["127.0.0.1"], validityMs }, leafKey, { cert: ca, key }),
    };
  };
  const a = await open(t, 1, { tls: issue(3_600_000) });
  const probe = connectPlain(portOf(a), "127.0.0.1");
  probe.on("connect", () => probe.destroy());
  await once(probe, "close");
  await eventually(() => a.transport.connections.handshaking === 0);
  assert.equal(a.rejectedCallers.length, 0);
  const cases = [
    [{ ...UNTRUSTED_TLS, ca }, /^CN=/, /not signed by a trusted CA/],
    [issue(-1_000), /^CN=n$/, /the peer's certificate has expired/],
    [undefined, undefined, /the peer does not use TLS/],
  ] as const;
  for (const [i, [tls, certificate, problem]] of cases.entries()) {
    const caller = await open(t, i + 2, tls === undefined ? {} : { tls });
    caller.transport.setPeers([a.address]);
    await a.waitUntil(() => problem.test(a.rejectedCallers.at(-1)?.problem ?? ""));
    assert.equal(a.rejectedCallers.at(-1)!.ip, "127.0.0.1");
    if (certificate !== undefined) assert.match(a.rejectedCallers.at(-1)!.certificate!, certificate);
    assert.deepEqual(caller.reports, []);
  }
  assert.equal(a.transport.connections.accepted, 0);
});

test("the dialing side rejects a certificate for another host unless it expects that name", TEST_TIMEOUT, async (t) => {
  const elsewhere = await open(t, 1, { tls: OTHER_HOST_TLS });
  const b = await open(t, 2, { tls: MEMBER_TLS });
  b.transport.setPeers([elsewhere.address]);
  await eventually(() => failure(b, elsewhere) !== "");
  assert.equal(failure(b, elsewhere), "the peer's certificate is not valid for 127.0.0.1 (ERR_TLS_CERT_ALTNAME_INVALID)");
  const c = await open(t, 3, { tls: { ...MEMBER_TLS, serverName: "elsewhere.test" } });
  c.transport.setPeers([elsewhere.address]);
  await c.waitForReport(`up ${elsewhere.id}`);
  const d = await open(t, 4, { tls: { ...MEMBER_TLS, serverName: "members.test" } });
  d.transport.setPeers([b.address]);
  await d.waitForReport(`up ${b.id}`);
});

test("a connection fails if only one side uses TLS", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: MEMBER_TLS });
  const plain = await open(t, 2, {});
  plain.transport.setPeers([a.address]);
  a.transport.setPeers([plain.address]);
  await eventually(() => failure(plain, a) !== "" && failure(a, plain) !== "");
  const raw = connectPlain({ host: "127.0.0.1", port: portOf(a) });
  raw.on("error", () => {});
  raw.write(encodeFrame("control", [encodeHello(createTestHello(7), "consensus")]));
  await new Promise<void>((resolve) => raw.once("close", () => resolve()));
  assert.deepEqual([...a.reports, ...plain.reports], []);
  await eventually(() => a.transport.connections.handshaking === 0);
  assert.equal(a.transport.connections.accepted, 0);
});

/** @guarantee hostile-input */
test("a client without a certificate is rejected", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: MEMBER_TLS });
  const client = connectTls({ host: "127.0.0.1", port: portOf(a), ca: MEMBER_TLS.ca as string });
  client.on("error", () => {});
  client.write(encodeFrame("control", [encodeHello(createTestHello(7), "consensus")]));
  await new Promise<void>((resolve) => client.once("close", () => resolve()));
  await eventually(() => a.transport.connections.handshaking === 0);
  assert.equal(a.transport.connections.accepted, 0);
});

/** @guarantee hostile-input */
test("a client certificate is rejected for a member, even from the same CA", TEST_TIMEOUT, async (t) => {
  const key = generatePrivateKey();
  const hosts = ["127.0.0.1", "localhost"];
  const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, key);
  const issue = (kind: "server" | "client"): TlsConfig => {
    const leafKey = generatePrivateKey();
    return {
      ca,
      key: leafKey,
      cert: createCertificate({ name: kind, kind, hosts, validityMs: 3_600_000 }, leafKey, { cert: ca, key }),
    };
  };
  const a = await open(t, 1, { tls: issue("server") });
  const b = await open(t, 2, { tls: issue("server") });
  const client = await open(t, 3, { tls: issue("client") });
  b.transport.setPeers([a.address]);
  client.transport.setPeers([a.address]);
  await b.waitForReport(`up ${a.id}`);
  await eventually(() => failure(client, a) !== "");
  assert.match(failure(client, a), /^the peer closed the connection.*: it may have rejected this member's certificate$/);
  await eventually(() => a.transport.connections.handshaking === 0);
  assert.equal(a.transport.connections.accepted, 1);
  assert.deepEqual(client.reports, []);
});

/** @guarantee hostile-input */
test("members can use server-only certificates for listening and separate ones for dialing", TEST_TIMEOUT, async (t) => {
  const [a, b] = [await open(t, 1, { tls: SPLIT_TLS }), await open(t, 2, { tls: SPLIT_TLS })];
  const { client: _, ...single } = SPLIT_TLS;
  const withoutClientCert = await open(t, 3, { tls: single });
  for (const member of [a, b, withoutClientCert]) member.transport.setPeers([a.address, b.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  await eventually(() => failure(withoutClientCert, a) !== "");
  assert.deepEqual(withoutClientCert.reports, []);
  assert.equal(a.transport.connections.accepted, 1);
});

test("without verification, members with unrelated certificates can communicate over TLS", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: { ...UNTRUSTED_TLS, rejectUnauthorized: false } });
  const b = await open(t, 2, { tls: { ...OTHER_HOST_TLS, rejectUnauthorized: false } });
  for (const member of [a, b]) member.transport.setPeers([a.address, b.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  const plain = await open(t, 3, {});
  plain.transport.setPeers([a.address]);
  await eventually(() => failure(plain, a) !== "");
});

test("members accept only unrevoked certificates with allowed names, whichever side dials", TEST_TIMEOUT, async (t) => {
  const key = generatePrivateKey();
  const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, key);
  const issue = (name: string, host: string): TlsConfig & { readonly cert: string } => {
    const leafKey = generatePrivateKey();
    const request = { name, kind: "server", hosts: ["127.0.0.1", "localhost", host], validityMs: 3_600_000 } as const;
    return { ca, key: leafKey, cert: createCertificate(request, leafKey, { cert: ca, key }) };
  };
  const [allowed, other] = [issue("member", "a.members.test"), issue("app", "a.apps.test")];
  const revoked = new Set([new X509Certificate(other.cert).serialNumber]);
  const none = { names: undefined, hosts: undefined, revoked: new Set<string>() };
  const cases = [
    [{ ...none, names: ["x", "member"] }, /certificate common name is not allowed/],
    [{ ...none, hosts: ["a.members.test"] }, /certificate does not match any allowed host/],
    [{ ...none, revoked }, /certificate is revoked: serial number [0-9A-F]+$/],
  ] as const;
  for (const [i, [rules, rejection]] of cases.entries()) {
    const strict = await open(t, 10 * i + 1, { tls: { ...allowed, rules } });
    const trusted = await open(t, 10 * i + 2, { tls: { ...allowed, rules } });
    const untrusted = await open(t, 10 * i + 3, { tls: other });
    strict.transport.setPeers([trusted.address, untrusted.address]);
    untrusted.transport.setPeers([strict.address]);
    await strict.waitForReport(`up ${trusted.id}`);
    await eventually(() => failure(strict, untrusted) !== "" && failure(untrusted, strict) !== "");
    assert.match(failure(strict, untrusted), rejection);
    assert.deepEqual(untrusted.reports, []);
    assert.equal(strict.transport.connections.accepted, 0);
    // The rules are replaced along with the certificates.
    strict.transport.setTls(allowed);
    await untrusted.waitForReport(`up ${strict.id}`);
  }
});

test("renewed certificates are used without a restart, and open connections stay open", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { tls: MEMBER_TLS });
  const b = await open(t, 2, { tls: MEMBER_TLS });
  const late = await open(t, 3, { tls: UNTRUSTED_TLS });
  b.transport.setPeers([a.address]);
  await b.waitForReport(`up ${a.id}`);
  late.transport.setPeers([a.address]);
  await eventually(() => failure(late, a) !== "");
  a.transport.setTls(UNTRUSTED_TLS);
  await late.waitForReport(`up ${a.id}`);
  assert.equal(b.send(a, "urgent", "still up"), true);
  await a.waitUntil(() => a.texts(b).includes("still up"));
  assert.throws(
    () => a.transport.setTls({ ...MEMBER_TLS, key: UNTRUSTED_TLS.key }),
    (error) => EngineError.is(error, "INVALID_ARGUMENT"),
  );
});

test("invalid or mismatched certificates and keys fail with INVALID_ARGUMENT", TEST_TIMEOUT, async () => {
  const bad = [
    { ...MEMBER_TLS, cert: "nonsense" },
    { ...MEMBER_TLS, key: "" },
    { ...MEMBER_TLS, key: UNTRUSTED_TLS.key },
    { ...MEMBER_TLS, ca: "" },
  ];
  for (const tls of bad) {
    await assert.rejects(new TestMember(1).open({ tls }), (error) => {
      assert.ok(EngineError.is(error, "INVALID_ARGUMENT"));
      assert.equal(error.details.argument, "peer.tls");
      return true;
    });
  }
});
