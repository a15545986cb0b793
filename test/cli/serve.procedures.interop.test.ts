/** Operating procedures and startup scripts that were written for etcd, with processes and etcdctl. */
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { etcdctl } from "../../src/server/test/etcdctl.ts";
import { isInstalled } from "../../src/server/test/wire.ts";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const OPTIONS = { skip: !isInstalled("etcdctl") && "etcdctl is not installed", timeout: 300_000 };
const READY = /ready to serve client requests/;
const ALL = [0, 1, 2];

async function createCluster(context: TestContext) {
  const running: CliProcess[] = [];
  const stop = async (i: number, signal: NodeJS.Signals = "SIGTERM"): Promise<void> => {
    running[i]?.child.kill(signal);
    await running[i]?.exited;
  };
  context.after(() => Promise.all(ALL.map((i) => stop(i, "SIGKILL"))));
  const directory = temporaryDirectory();
  const ports = await freePorts(6);
  const endpoint = (i: number): string => `127.0.0.1:${ports[i]}`;
  const peerUrl = (i: number, scheme: string): string => `${scheme}://127.0.0.1:${ports[3 + i]}`;
  const dataDir = (i: number): string => path.join(directory, `n${i}`);
  const start = (i: number, flags: readonly string[] = [], scheme = "http"): CliProcess =>
    (running[i] = new CliProcess(context, [
      ...["--name", `n${i}`, "--data-dir", dataDir(i), "--listen-client-urls", `http://${endpoint(i)}`],
      ...["--listen-peer-urls", peerUrl(i, scheme), "--initial-cluster", ALL.map((j) => `n${j}=${peerUrl(j, scheme)}`).join(",")],
      ...flags,
    ]));
  /** Retries, because an election may be in progress. */
  const run = async (i: number, ...args: readonly string[]): Promise<string> => {
    for (;;) {
      const { code, out } = await etcdctl(endpoint(i), args);
      if (code === 0) return out;
      await sleep(200, undefined, { signal: context.signal });
    }
  };
  const getMemberId = async (i: number): Promise<string> =>
    new RegExp(`^(\\w+), started, n${i},`, "m").exec(await run(0, "member", "list"))![1]!;
  const startAll = (flags?: readonly string[], scheme?: string): Promise<unknown> =>
    Promise.all(ALL.map((i) => start(i, flags, scheme).waitForOutput(READY)));
  /** Returns the flags for a peer certificate with these names. */
  const certificate = (names: { readonly hosts: readonly string[]; readonly uris?: readonly string[] }): readonly string[] => {
    const [key, keyFile, certFile] = [generatePrivateKey(), path.join(directory, "key.pem"), path.join(directory, "cert.pem")];
    const caKey = generatePrivateKey();
    const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 1e10 }, caKey);
    writeFileSync(keyFile, key);
    writeFileSync(
      certFile,
      createCertificate({ name: "member", kind: "server", validityMs: 1e10, ...names }, key, { cert: ca, key: caKey }),
    );
    writeFileSync(`${certFile}.ca`, ca);
    return ["--peer-cert-file", certFile, "--peer-key-file", keyFile, "--peer-trusted-ca-file", `${certFile}.ca`];
  };
  return { running, start, startAll, stop, run, getMemberId, endpoint, peerUrl, dataDir, certificate };
}

void test(
  "peer TLS is enabled one member at a time, and every member accepts writes after each step",
  OPTIONS,
  async (context) => {
    const { start, startAll, stop, run, getMemberId, peerUrl, certificate } = await createCluster(context);
    const files = certificate({ hosts: ["127.0.0.1"] });
    // Plaintext, as between machines. On loopback, members would otherwise use the user key.
    await startAll(["--peer-insecure"]);
    for (const scheme of ["http", "https"]) {
      for (const i of ALL) {
        await run(i, "member", "update", await getMemberId(i), "--peer-urls", peerUrl(i, scheme));
        await stop(i);
        await start(i, files, scheme).waitForOutput(READY);
        for (const j of ALL) await run(j, "put", "step", `${scheme} ${i}`);
      }
    }
    assert.equal((await run(0, "member", "list")).match(/https:/g)?.length, 3);
    // The port now requires TLS.
    await stop(2);
    await start(2).waitForOutput(/cannot connect to peer/);
  },
);

void test("members whose certificates have only a SPIFFE ID form a cluster", OPTIONS, async (context) => {
  const { startAll, running, run, certificate } = await createCluster(context);
  const files = certificate({ hosts: [], uris: ["spiffe://example.org/store/n"] });
  await startAll([...files, "--peer-tls-cert-uris", "spiffe://example.org/store/*"], "https");
  await run(0, "put", "k", "v");
  assert.doesNotMatch(running[0]!.stderr, /is not valid for host/);
});

void test(
  "a new --initial-cluster-token replaces a cluster in place, and the log says why it needs every member",
  OPTIONS,
  async (context) => {
    const { start, startAll, running, stop, run, dataDir } = await createCluster(context);
    await startAll(["--initial-cluster-token", "old"]);
    await run(0, "put", "k", "old");
    for (const i of ALL) {
      await stop(i);
      rmSync(dataDir(i), { recursive: true });
      const member = start(i, ["--initial-cluster-token", "new"]);
      if (i < 2)
        await Promise.all([
          member.waitForOutput(/uses a different bootstrap token/),
          member.waitForOutput(/a majority is not enough/),
        ]);
    }
    await Promise.all(running.map((member) => member.waitForOutput(READY)));
    assert.equal(await run(0, "get", "k"), "");
  },
);

void test("the log has the lines that startup scripts wait for", OPTIONS, async (context) => {
  const { start, startAll, running, run, getMemberId } = await createCluster(context);
  await startAll();
  await running[2]!.waitForOutput(/"msg":"established TCP streaming connection with remote peer"/);
  await running[2]!.waitForOutput(/"msg":"serving client traffic insecurely"/);
  await run(0, "member", "remove", await getMemberId(2));
  await running[2]!.waitForOutput(/the member has been permanently removed from the cluster/);
  await running[2]!.exited;
  await start(2).waitForOutput(/the member has been permanently removed from the cluster/);
});

void test("etcd_server_proposals_failed_total counts each write that fails without a quorum", OPTIONS, async (context) => {
  const { startAll, stop, endpoint } = await createCluster(context);
  await startAll();
  await Promise.all([stop(1, "SIGKILL"), stop(2, "SIGKILL")]);
  const put = async (): Promise<boolean> =>
    (await fetch(`http://${endpoint(0)}/v3/kv/put`, { method: "POST", body: '{"key":"YQ=="}' })).ok;
  const failed = async (): Promise<number> =>
    Number(/^etcd_server_proposals_failed_total (\d+)/m.exec(await (await fetch(`http://${endpoint(0)}/metrics`)).text())![1]);
  // The first writes time out. Once the outage is older than their timeout, writes are rejected at once.
  for (let round = 0; round < 3; round++) {
    const before = await failed();
    assert.deepEqual(new Set(await Promise.all(Array.from({ length: 20 }, put))), new Set([false]));
    assert.ok((await failed()) - before >= 20, `round ${round}`);
  }
});
