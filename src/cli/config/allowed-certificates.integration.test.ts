/**
 * Tests the additional checks on certificates signed by a trusted CA: allowed names and certificate
 * revocation lists (CRLs).
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { get } from "node:https";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { makeCertificate, makeKey, type KeyPair } from "../certificates/x509.ts";
import { freePorts } from "../../host/node-free-ports.ts";
import { Servers } from "../../server/test/servers.ts";
import { startServer, temporaryDirectory } from "../test/processes.ts";
import { revocationList } from "../test/revocation-list.ts";

const SOON = { timeout: 120_000 };
const LIFE_MS = 3_600_000;

/** A CA and the files of the certificates that it has issued. */
class Authority {
  readonly directory: string;
  readonly pair: KeyPair;
  readonly ca: string;

  constructor(context: TestContext) {
    this.directory = temporaryDirectory(context);
    const key = makeKey();
    this.pair = { key, cert: makeCertificate({ name: "ca", kind: "authority", hosts: [], lifeMs: LIFE_MS }, key) };
    this.ca = this.write("ca.pem", this.pair.cert);
  }

  write(name: string, text: string | Uint8Array): string {
    const file = path.join(this.directory, name);
    writeFileSync(file, text);
    return file;
  }

  /** Returns the PEM certificate and key, and their file paths. */
  issue(name: string, kind: "server" | "client", hosts: readonly string[]): KeyPair & { readonly files: KeyPair } {
    const key = makeKey();
    const cert = makeCertificate({ name, kind, hosts, uris: [`spiffe://test/${name}`], lifeMs: LIFE_MS }, key, this.pair);
    return { cert, key, files: { cert: this.write(`${name}.pem`, cert), key: this.write(`${name}-key.pem`, key) } };
  }
}

/** Returns the HTTP status of /health, or undefined if the server closes the connection. */
type Ask = (client?: KeyPair) => Promise<number | undefined>;

/**
 * Starts a TLS server and creates the clients `good` and `bad`. `ask` uses the client port and
 * `askMetrics` the metrics port.
 */
async function open(context: TestContext, settings: (authority: Authority) => readonly string[]) {
  const authority = new Authority(context);
  const server = authority.issue("server", "server", ["127.0.0.1"]);
  const clients = { good: authority.issue("good", "client", ["good.test"]), bad: authority.issue("bad", "client", ["bad.test"]) };
  const [port = 0] = await freePorts(1);
  const { program, address } = await startServer(context, [
    ...["--listen-client-urls", "https://127.0.0.1:0", "--cert-file", server.files.cert, "--key-file", server.files.key],
    ...["--listen-metrics-urls", `https://127.0.0.1:${port}`, "--trusted-ca-file", authority.ca, "--front-ends", "2"],
    ...settings(authority),
  ]);
  const at =
    (host: string): Ask =>
    ({ cert, key } = { cert: "", key: "" }) =>
      new Promise((resolve) => {
        const identity = cert === "" ? {} : { cert, key };
        const request = get(`https://${host}/health`, { ...identity, ca: authority.pair.cert, agent: false }, (response) => {
          response.resume();
          resolve(response.statusCode);
        });
        request.on("error", () => resolve(undefined));
      });
  return { authority, clients, program, ask: at(address), askMetrics: at(`127.0.0.1:${port}`) };
}

test("trusted-ca-file requires client certificates, as in etcd", SOON, async (context) => {
  const { clients, ask, askMetrics } = await open(context, () => []);
  for (const each of [ask, askMetrics]) assert.deepEqual([await each(clients.good), await each()], [200, undefined]);
});

for (const [setting, value] of [
  ["client-cert-allowed-hostname", "elsewhere.test,good.test"],
  ["client-cert-allowed-cn", "good"],
  ["client-cert-allowed-uri", "spiffe://test/good"],
] as const) {
  test(`${setting} rejects other clients on every listener`, SOON, async (context) => {
    const { clients, ask, askMetrics } = await open(context, () => [`--${setting}`, value]);
    // Repeat the requests because either of the two server threads may receive them.
    for (const each of [askMetrics, ask, ask, ask, ask, ask])
      assert.deepEqual([await each(clients.good), await each(clients.bad), await each()], [200, undefined, undefined]);
  });
}

test("client-crl-file rejects revoked clients and is reloaded", SOON, async (context) => {
  const { authority, clients, program, ask, askMetrics } = await open(context, (its) => [
    "--client-crl-file",
    its.write("crl.der", revocationList([], its.pair)),
  ]);
  assert.deepEqual([await ask(clients.good), await ask(clients.bad)], [200, 200]);
  authority.write("crl.der", revocationList([clients.bad.cert], authority.pair));
  program.child.kill("SIGHUP");
  await program.said(/certificates were reread/);
  // The other server thread reloads the file slightly later.
  await sleep(500);
  const isKept = async (): Promise<void> => {
    for (const each of [askMetrics, ask, ask, ask, ask, ask])
      assert.deepEqual([await each(clients.good), await each(clients.bad)], [200, undefined]);
  };
  await isKept();
  authority.write("crl.der", "nonsense");
  program.child.kill("SIGHUP");
  await program.said(/client-crl-file: .*certificates stay as they were/);
  await isKept();
});

test("peers reject a member with a revoked certificate until it is removed from the CRL", SOON, async (context) => {
  const authority = new Authority(context);
  const names = ["n1", "n2", "n3"];
  const certificates = names.map((name) => authority.issue(name, "server", ["127.0.0.1"]));
  const crl = authority.write("crl.der", revocationList([], authority.pair));
  const servers = await Servers.start(context, "ours", 3, {
    tls: "members",
    flags: (name) => {
      const { files } = certificates[names.indexOf(name)]!;
      return [
        ...[
          "--log-format",
          "text",
          "--peer-trusted-ca-file",
          authority.ca,
          "--peer-cert-file",
          files.cert,
          "--peer-key-file",
          files.key,
        ],
        ...["--peer-cert-allowed-cn", names.join(","), "--peer-crl-file", crl],
      ];
    },
  });
  await servers.stop(2, "SIGKILL");
  const others = servers.programs();
  const revoke = async (revoked: readonly string[], times: number): Promise<void> => {
    authority.write("crl.der", revocationList(revoked, authority.pair));
    for (const { child, stderr } of others) {
      assert.equal(stderr.split("certificates were reread").length, times);
      child.kill("SIGHUP");
    }
    while (others.some(({ stderr }) => stderr.split("certificates were reread").length <= times)) await sleep(20);
  };
  await revoke([certificates[2]!.cert], 1);
  const ready = servers.start(2);
  const again = servers.programs()[2]!;
  await again.said(/ clients /);
  await sleep(1_000);
  assert.doesNotMatch(again.stderr, /ready to serve client requests/);
  await revoke([], 2);
  await ready;
});
