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
import { createCertificate, generatePrivateKey, type KeyPair } from "../../host/tls/node-x509.ts";
import { freePorts } from "../../host/network/node-free-ports.ts";
import { Servers } from "../../server/test/servers.ts";
import { startServer } from "../test/processes.ts";
import { revocationList } from "../test/revocation-list.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const TIMEOUT = { timeout: 120_000 };
const LIFE_MS = 3_600_000;

/** A CA and the files of the certificates that it has issued. */
class TestCa {
  readonly directory: string;
  readonly pair: KeyPair;
  readonly ca: string;

  constructor() {
    this.directory = temporaryDirectory();
    const key = generatePrivateKey();
    this.pair = { key, cert: createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: LIFE_MS }, key) };
    this.ca = this.write("ca.pem", this.pair.cert);
  }

  write(name: string, text: string | Uint8Array): string {
    const file = path.join(this.directory, name);
    writeFileSync(file, text);
    return file;
  }

  /** Returns the PEM certificate and key, and their file paths. */
  issue(name: string, kind: "server" | "client", hosts: readonly string[]): KeyPair & { readonly files: KeyPair } {
    const key = generatePrivateKey();
    const cert = createCertificate({ name, kind, hosts, uris: [`spiffe://test/${name}`], validityMs: LIFE_MS }, key, this.pair);
    return { cert, key, files: { cert: this.write(`${name}.pem`, cert), key: this.write(`${name}-key.pem`, key) } };
  }
}

/** Returns the HTTP status of /health, or undefined if the server closes the connection. */
type Probe = (client?: KeyPair) => Promise<number | undefined>;

/**
 * Starts a TLS server and creates the clients `good` and `bad`. `probe` uses the client port and
 * `probeMetrics` the metrics port.
 */
async function open(context: TestContext, settings: (issuer: TestCa) => readonly string[]) {
  const issuer = new TestCa();
  const server = issuer.issue("server", "server", ["127.0.0.1"]);
  const clients = { good: issuer.issue("good", "client", ["good.test"]), bad: issuer.issue("bad", "client", ["bad.test"]) };
  const [port = 0] = await freePorts(1);
  const { program, address } = await startServer(context, [
    ...["--listen-client-urls", "https://127.0.0.1:0", "--cert-file", server.files.cert, "--key-file", server.files.key],
    ...["--listen-metrics-urls", `https://127.0.0.1:${port}`, "--trusted-ca-file", issuer.ca, "--server-threads", "2"],
    ...settings(issuer),
  ]);
  const createProbe =
    (host: string): Probe =>
    ({ cert, key } = { cert: "", key: "" }) =>
      new Promise((resolve) => {
        const identity = cert === "" ? {} : { cert, key };
        const request = get(`https://${host}/health`, { ...identity, ca: issuer.pair.cert, agent: false }, (response) => {
          response.resume();
          resolve(response.statusCode);
        });
        request.on("error", () => resolve(undefined));
      });
  return { issuer, clients, program, probe: createProbe(address), probeMetrics: createProbe(`127.0.0.1:${port}`) };
}

test("trusted-ca-file requires client certificates, as in etcd", TIMEOUT, async (context) => {
  const { clients, probe, probeMetrics } = await open(context, () => []);
  for (const send of [probe, probeMetrics]) assert.deepEqual([await send(clients.good), await send()], [200, undefined]);
});

for (const [setting, value] of [
  ["client-cert-allowed-hostname", "elsewhere.test,good.test"],
  ["client-cert-allowed-cn", "good"],
  ["client-cert-allowed-uri", "spiffe://test/good"],
] as const) {
  test(`${setting} rejects other clients on every listener`, TIMEOUT, async (context) => {
    const { clients, probe, probeMetrics } = await open(context, () => [`--${setting}`, value]);
    // Repeat the requests because either of the two server threads may receive them.
    for (const send of [probeMetrics, probe, probe, probe, probe, probe])
      assert.deepEqual([await send(clients.good), await send(clients.bad), await send()], [200, undefined, undefined]);
  });
}

test("client-crl-file rejects revoked clients and is reloaded", TIMEOUT, async (context) => {
  const { issuer, clients, program, probe, probeMetrics } = await open(context, (issuer) => [
    "--client-crl-file",
    issuer.write("crl.der", revocationList([], issuer.pair)),
  ]);
  assert.deepEqual([await probe(clients.good), await probe(clients.bad)], [200, 200]);
  issuer.write("crl.der", revocationList([clients.bad.cert], issuer.pair));
  program.child.kill("SIGHUP");
  await program.waitForOutput(/reloaded certificates/);
  // The other server thread reloads the file slightly later.
  await sleep(500);
  const assertCrlEnforced = async (): Promise<void> => {
    for (const send of [probeMetrics, probe, probe, probe, probe, probe])
      assert.deepEqual([await send(clients.good), await send(clients.bad)], [200, undefined]);
  };
  await assertCrlEnforced();
  issuer.write("crl.der", "nonsense");
  program.child.kill("SIGHUP");
  await program.waitForOutput(/client-crl-file: .*failed to reload certificates; keeping the current ones/);
  await assertCrlEnforced();
});

test("peers reject a member with a revoked certificate until it is removed from the CRL", TIMEOUT, async (context) => {
  const issuer = new TestCa();
  const names = ["n1", "n2", "n3"];
  const certificates = names.map((name) => issuer.issue(name, "server", ["127.0.0.1"]));
  const crl = issuer.write("crl.der", revocationList([], issuer.pair));
  const servers = await Servers.start(context, "ours", 3, {
    tls: "members",
    flags: (name) => {
      const { files } = certificates[names.indexOf(name)]!;
      return [
        ...[
          "--log-format",
          "text",
          "--peer-tls-ca-file",
          issuer.ca,
          "--peer-tls-cert-file",
          files.cert,
          "--peer-tls-key-file",
          files.key,
        ],
        ...["--peer-tls-cert-names", names.join(","), "--peer-tls-crl-file", crl],
      ];
    },
  });
  await servers.stop(2, "SIGKILL");
  const others = servers.programs();
  const revoke = async (revoked: readonly string[], times: number): Promise<void> => {
    issuer.write("crl.der", revocationList(revoked, issuer.pair));
    for (const { child, stderr } of others) {
      assert.equal(stderr.split("reloaded certificates").length, times);
      child.kill("SIGHUP");
    }
    while (others.some(({ stderr }) => stderr.split("reloaded certificates").length <= times)) await sleep(20);
  };
  await revoke([certificates[2]!.cert], 1);
  const ready = servers.start(2);
  const restarted = servers.programs()[2]!;
  await restarted.waitForOutput(/ clients /);
  await sleep(1_000);
  assert.doesNotMatch(restarted.stderr, /ready to serve client requests/);
  await revoke([], 2);
  await ready;
});
