/** Discovery with real disks, sockets and threads. The simulator covers the faults (test/simulation/discovery-scenarios.ts). */
import assert from "node:assert/strict";
import { appendFileSync, cpSync, existsSync, lstatSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { hostname } from "node:os";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { FileBucket } from "../../src/backup/buckets/file-bucket.ts";
import type { Diagnostics } from "../../src/client/diagnostics.ts";
import { diagnose } from "../../src/doctor/diagnose.ts";
import { Ledger, LEDGER_ENTRY_BYTES_MAX } from "../../src/discovery/ledger/ledger.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { isOnVolume } from "../../src/host/files/node-volume.ts";
import { until } from "../../src/host/test/until.ts";
import { Engine, type EngineOptions } from "d-engine";
import { eventually } from "../../src/transport/test/test-member.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { slowTest } from "../support/depth.ts";

const joinKey = "k".repeat(32);

async function createDeployment(context: TestContext) {
  const engines: Engine[] = [];
  context.after(() => Promise.all(engines.map((engine) => engine.close({ leave: false }))));
  const root = temporaryDirectory();
  const url = pathToFileURL(path.join(root, "bucket")).href;
  const ports = await freePorts(6);
  const logs: string[] = [];
  const open = async (slot: number, options: Partial<EngineOptions> = {}): Promise<Engine> => {
    const engine = await Engine.open({
      dataDir: path.join(root, `data-${slot}`),
      role: options.peer?.listen === false ? undefined : "voter",
      discovery: url,
      backup: { url },
      peer: { listen: `127.0.0.1:${ports[slot]}`, joinKey },
      timeoutMs: 60_000,
      closeTimeoutMs: 60_000,
      log: ({ message, fields }) => logs.push(`${message} ${Object.values(fields).join(" ")}`),
      ...options,
    });
    engines.push(engine);
    return engine;
  };
  return { root, url, ports, logs, open };
}

/** @guarantee discovery */
test("replicas form one cluster, and continue its revisions and history after scaling to zero", async (context) => {
  const { root, url, ports, open } = await createDeployment(context);
  const [a, b] = await Promise.all([open(0), open(1)]);
  assert.equal(a.clusterId, b.clusterId);
  assert.ok(a.name.endsWith(`-${ports[0]}`) && (a.name.startsWith(hostname()) || hostname().startsWith("localhost")));
  await until(async () => /^d_engine_failures_tolerated 1$/m.test(await a.metrics()));
  assert.doesNotMatch((await b.maintenance.status()).warnings.join(), /on probation/);
  const first = await a.put("k", "1");
  const second = await b.put("k", "2");
  await Promise.all([a.close(), b.close()]);

  const outcomes = await Promise.allSettled(
    [0, 1].map(async (slot) => (await Engine.open({ dataDir: path.join(root, `data-${slot}`) })).close()),
  );
  assert.equal(outcomes.filter((each) => each.status === "rejected" && /sealed cluster/.test(String(each.reason))).length, 1);

  const next = await open(2);
  assert.notEqual(next.clusterId, a.clusterId);
  assert.equal((await next.get("k", { revision: first.revision }))?.text(), "1");
  await next.close();
  // The two timelines end at the same revision.
  const restored = await Engine.restore({ from: { url }, dataDir: path.join(root, "restored") });
  assert.equal(restored.source.revision, second.revision);
  assert.equal((await (await open(0)).put("k", "3")).revision, second.revision + 1);
});

slowTest("members that all return at new addresses, or at each other's, elect a leader", async (context) => {
  const { ports, open } = await createDeployment(context);
  for (const [round, slots] of [
    [0, 1, 2],
    [3, 4, 5],
    [4, 5, 3],
  ].entries()) {
    const engines = await Promise.all(
      slots.map((slot, disk) => open(disk, { backup: undefined, peer: { listen: `127.0.0.1:${ports[slot]}`, joinKey } })),
    );
    assert.equal(await engines[0]!.increment("rounds"), round + 1);
    const expected = slots.map((slot) => `voter 127.0.0.1:${ports[slot]}`);
    const describe = async (engine: Engine): Promise<string> => {
      const { role, peerAddress } = (await engine.listMembers()).members.find(({ id }) => id === engine.memberId)!;
      return `${role} ${peerAddress}`;
    };
    await until(async () => (await Promise.all(engines.map(describe))).join() === expected.join());
    await Promise.all(engines.map((engine) => engine.close({ leave: false })));
  }
});

/**
 * @guarantee copied-disks
 *
 * A copy of a data directory does not run beside the original.
 *
 * A copy is detected in any of these cases:
 *
 * - The original is running at the address that the copy has recorded, accepts a connection within two heartbeat
 *   intervals (half of one if there are other voters), and responds within two election timeouts.
 * - The copy dials a peer that is connected to the original at another address. A member without discovery may
 *   have opened by then, and fails.
 * - With a ledger, the original has restarted since, or another copy has started.
 * - With a ledger, the last heartbeat shows a committed entry on the original's disk that the copy lacks.
 *   Heartbeats are ten seconds apart, and follow each membership change at once. A copy that lacks the last
 *   recorded change never campaigns.
 *
 * With discovery, it waits for evidence of a leader, moves its files to `abandoned-MEMBER/`, and joins as a new
 * member. Otherwise it fails with INCOMPATIBLE.
 *
 * Exceptions:
 *
 * - Any other copy is taken for a restart. If it lacks entries or votes, the member has lost them.
 * - With a ledger, the original stops within 15 seconds of being able to read the bucket. A sole voter serves
 *   beside its copy until then. So can a pair's voter, after 15 seconds, or at once if the original's address
 *   refuses the copy or is the copy's own. Without a ledger, a sole voter serves beside its copy indefinitely.
 * - A clone of a running virtual machine, with its memory, continues the same run. So does a member that starts
 *   on a full disk. If both lead, and can write to the bucket, one stops within a minute.
 * - A copy of a member without a peer listener is never detected.
 * - If both of a pair stop, and one returns at a new address while its former one is silent, it waits 15 seconds
 *   before it continues alone.
 */
slowTest(
  "a copy of a running member is rejected, or with discovery joins as a new one and keeps its files readable",
  async (context) => {
    const { root, ports, open } = await createDeployment(context);
    const copy = (from: string, to: string): void =>
      cpSync(path.join(root, from), path.join(root, to), { recursive: true, filter: (file) => !lstatSync(file).isSocket() });
    const first = await open(0);
    const { revision } = await first.put("k", "1");
    await first.close({ leave: false });
    copy("data-0", "data-1");
    const original = await open(0);
    const withoutDiscovery = { discovery: undefined, backup: undefined };
    await assert.rejects(open(1, withoutDiscovery), {
      code: "INCOMPATIBLE",
      message: new RegExp(`is a copy of .* running at 127.0.0.1:${ports[0]}. To add a member, start it with an empty directory`),
    });

    const twin = await open(1);
    assert.deepEqual([twin.clusterId === original.clusterId, twin.memberId === original.memberId], [true, false]);
    await using _ = await original.lock("lock");
    assert.equal(await twin.tryLock("lock"), undefined);

    copy(`data-1/abandoned-${original.memberId}`, "data-2");
    assert.match((await run(["survivor", "inspect", path.join(root, "data-2")])).stdout, /cannot start as its member again/);
    await Engine.recover({ from: path.join(root, "data-2") });
    const kept = await open(2, withoutDiscovery);
    assert.equal((await kept.get("k"))?.modRevision, revision);
  },
);

test("of the engines that share a replica's directory, only the last seals", async (context) => {
  const { logs, open } = await createDeployment(context);
  const abort = new AbortController();
  const owner = await open(0);
  const attached = await open(0, { signal: abort.signal });
  abort.abort();
  await owner.close();
  await attached.put("k", "1");
  assert.doesNotMatch(logs.join(), /sealed the backup/);
  await attached.close();
  assert.equal((await (await open(1)).get("k"))?.text(), "1");
});

test("a running cluster adopts discovery, and a foreign one takes over only if the current one is abandoned", async (context) => {
  const { root, open } = await createDeployment(context);
  const clusters: string[] = [];
  for (const slot of [0, 1]) {
    await using engine = await Engine.open({ dataDir: path.join(root, `data-${slot}`) });
    await engine.put("slot", String(slot));
    clusters.push(engine.clusterId);
  }
  const adopted = await open(0);
  assert.equal((await adopted.get("slot"))?.text(), "0");
  await adopted.close();
  await assert.rejects(open(1), { code: "INCOMPATIBLE", message: new RegExp(`abandonCluster: "${clusters[0]}"`) });
  assert.equal((await open(1, { abandonCluster: clusters[0] })).clusterId, clusters[1]);
});

slowTest(
  "an empty replica that precedes a cluster's move to discovery asks for its directory, and then joins",
  async (context) => {
    const { root, url, logs, open } = await createDeployment(context);
    const single = await Engine.open({ dataDir: path.join(root, "data-0"), backup: { url } });
    await single.queue("mail").add("later", { delayMs: 3_600_000 });
    await single.close();
    const joining = open(1);
    joining.catch(() => {});
    await until(() => logs.some((line) => line.includes("has no reachable leader")));
    await open(0);
    assert.equal((await (await joining).queue("mail").getCounts()).delayed, 1);
    assert.match(logs.join(), /ran without discovery, start a replica on its data directory/);
  },
);

test("a used disk waits at a bucket that lacks its cluster, unless that cluster is abandoned", async (context) => {
  const { root, logs, open } = await createDeployment(context);
  const sealed = await open(0);
  await sealed.close();
  const url = pathToFileURL(path.join(root, "unmounted")).href;
  const elsewhere = { discovery: url, backup: { url } };
  const expectWaiting = async (advice: string): Promise<void> => {
    const abort = new AbortController();
    const opening = open(0, { ...elsewhere, signal: abort.signal });
    await eventually(() => logs.some((line) => line.includes("has no record of it") && line.includes(advice)));
    abort.abort();
    await assert.rejects(opening, { code: "ABORTED" });
  };
  await expectWaiting("lost for good");
  assert.ok(!existsSync(path.join(root, "unmounted")));
  const other = await open(1, elsewhere);
  await expectWaiting(`join cluster ${other.clusterId}`);
  assert.equal((await open(0, { ...elsewhere, abandonCluster: sealed.clusterId })).clusterId, other.clusterId);
  assert.ok(existsSync(path.join(root, "data-0", `abandoned-${sealed.memberId}`)));
});

test("a replica with the wrong join key is rejected", async (context) => {
  const { ports, open } = await createDeployment(context);
  await open(0);
  const opening = open(1, { peer: { listen: `127.0.0.1:${ports[1]}`, joinKey: "w".repeat(32) } });
  await assert.rejects(opening, { code: "UNAUTHENTICATED", message: /do not accept the join key.*same join key/ });
});

test("a replica without a join key is told that it may need one", async (context) => {
  const { ports, logs, open } = await createDeployment(context);
  await open(0);
  const abort = new AbortController();
  const opening = open(1, { peer: { listen: `127.0.0.1:${ports[1]}`, insecure: true }, signal: abort.signal });
  await until(() => logs.some((line) => line.includes("This replica has no join key")));
  abort.abort();
  await assert.rejects(opening, { code: "ABORTED" });
});

test("a replica that lacks the sealed backup's encryption key is rejected", async (context) => {
  const { url, open } = await createDeployment(context);
  await (await open(0, { backup: { url, encryptionKey: "e".repeat(32) } })).close();
  await assert.rejects(open(1), { code: "INVALID_ARGUMENT", message: /no key was given.*D_ENGINE_BACKUP_ENCRYPTION_KEY/ });
});

test("replicas that only dial wait for a cluster, reach each other, and survive the replacement of its voter", async (context) => {
  const { logs, open } = await createDeployment(context);
  const peer = { listen: false, joinKey } as const;
  const opening = Promise.all([open(0, { peer }), open(1, { peer })]);
  await until(() => logs.some((line) => line.includes("a replica that only dials does not start one")));
  const old = await open(2);
  const [a, b] = await opening;
  const exchange = async (): Promise<void> => {
    await using subscription = b.channel("news").subscribe();
    await subscription.ready();
    await a.channel("news").publish("hello");
    for await (const { kind } of subscription) if (kind === "message") return;
  };
  await exchange();
  await assert.rejects(old.cluster.promote(a.memberId), /does not listen for peers/);

  const next = await open(3);
  await old.close();
  await a.withLock("locks/a", () => a.put("k", "1"));
  assert.equal((await b.get("k"))?.text(), "1");
  await exchange();
  await a.close();
  await next.close();
  assert.ok(logs.some((line) => line.startsWith("sealed the backup")));
  await b.close();
  assert.ok(!logs.some((line) => line.includes("failed to leave")), "the last one has waited for a leader until its deadline");
  await assert.rejects(open(3, { peer }), { code: "INCOMPATIBLE", message: /listens for peers, but this node only dials/ });
});

test("a replica does not dial a Unix socket that the bucket names", { skip: process.platform === "win32" }, async (context) => {
  const { root, url, open } = await createDeployment(context);
  const { clusterId } = await open(0);
  let connections = 0;
  const socketPath = path.join(root, "s");
  const impostor = createServer((socket) => (connections++, socket.destroy())).listen(socketPath);
  context.after(() => impostor.close());
  await new Ledger(new FileBucket(url)).addAddress(clusterId, `127.0.0.1:1,unix:${socketPath}`);
  await open(1);
  assert.equal(connections, 0);
});

test("a ledger entry counts as damaged if it is oversized, or has only a Unix socket to dial", async (context) => {
  const { root, url, open } = await createDeployment(context);
  await (await open(0)).close();
  appendFileSync(path.join(root, "bucket/discovery/generations/0000000001_claim"), " ".repeat(LEDGER_ENTRY_BYTES_MAX));
  const ledger = new Ledger(new FileBucket(url));
  await assert.rejects(ledger.readNewest(), { code: "CORRUPT" });
  await ledger.claim(2, { clusterId: "1".repeat(16), nonce: "2".repeat(16), revision: 1, address: "unix:/run/peer" });
  await assert.rejects(ledger.readClaim(2), { code: "CORRUPT" });
});

test("a replica waits while its bucket is unreachable, until it is aborted or the bucket is back", async (context) => {
  const { logs, open } = await createDeployment(context);
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const options = {
    discovery: s3.url,
    backup: { url: s3.url, credentials: () => ({ accessKeyId: "id", secretAccessKey: "secret" }) },
  };
  s3.fault = "unreachable";
  const abort = new AbortController();
  const [aborted, patient] = [open(0, { ...options, signal: abort.signal }), open(1, options)];
  await eventually(() => logs.filter((line) => line.startsWith("waiting for a cluster")).length >= 2);
  abort.abort();
  await assert.rejects(aborted, { code: "ABORTED" });
  s3.fault = undefined;
  await (await patient).close();
  assert.ok(s3.objects.has("discovery/generations/0000000001_seal"));
});

test("serve waits for the command that its log spells out, and leaves when it is stopped", async (context) => {
  const { root, ports } = await createDeployment(context);
  const keyFile = path.join(root, "key");
  writeFileSync(keyFile, joinKey);
  const [first, second, third] = [0, 1, 2].map(
    (slot) =>
      new CliProcess(
        context,
        [
          "serve",
          `--data-dir=${path.join(root, `data-${slot}`)}`,
          `--listen-peer-urls=http://127.0.0.1:${ports[slot]}`,
          "--listen-client-urls=http://127.0.0.1:0",
        ],
        { environment: { D_ENGINE_DISCOVERY: `dns:localhost:${ports[0]}`, D_ENGINE_PEER_JOIN_KEY_FILE: keyFile } },
      ),
  ) as [CliProcess, CliProcess, CliProcess];
  await third.waitForOutput(/exactly one replica/);
  third.child.kill("SIGTERM");
  assert.equal(await third.exited, 0);
  const [, command] = await first.waitForOutput(/exactly one replica: d-engine ([^"\n]*)/);
  assert.match((await run(command!.split(" "))).stdout, /^bootstrapped cluster/);
  assert.match((await run(command!.split(" "))).stderr, /already belongs to cluster/);
  const [, endpoint] = await second.waitForOutput(/clients(?: +|":")http:\/\/([^,\s"]+)/);
  assert.match((await run(["status", "--endpoints", endpoint!])).stdout, /no failure is tolerated/);
  await first.waitForOutput(/ready to serve/);
  first.child.kill("SIGTERM");
  assert.equal(await first.exited, 0);
  assert.equal((await run(["put", "k", "v", "--endpoints", endpoint!])).code, 0);
});

test("replicas in two regions on Tigris are reported by a process warning, the status and doctor", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const [port] = await freePorts(1);
  const options: EngineOptions = {
    dataDir: temporaryDirectory(),
    discovery: "s3://bucket?endpoint=http://t3.storage.dev&pathStyle=true",
    peer: { listen: `127.0.0.1:${port}`, joinKey },
  };
  const script = `const { Engine } = await import("d-engine");
    const engine = await Engine.open(${JSON.stringify(options)});
    console.log(JSON.stringify(await engine.maintenance.getDiagnostics()));
    await engine.close();`;
  const HTTP_PROXY = new URL(s3.url).searchParams.get("endpoint")!;
  const replica = new CliProcess(context, ["--input-type=module", "-e", script], {
    command: [process.execPath],
    cwd: ROOT,
    environment: { ...S3_ENVIRONMENT, HTTP_PROXY, FLY_REGION: "syd", PRIMARY_REGION: "ams" },
  });
  assert.equal(await replica.exited, 0, replica.stderr);
  assert.match(replica.stderr, /DEngineWarning: two clusters can form: the replicas span the regions ams, syd/);
  const findings = diagnose(JSON.parse(replica.stdout) as Diagnostics);
  assert.match(findings.find(({ check }) => check === "discovery")!.message, /ams, syd/);
});

test("a replica warns at startup and in the diagnostics if its platform's settings will lose the cluster", async (context) => {
  const { root, logs, open } = await createDeployment(context);
  if (isOnVolume(root)) return context.skip("the temporary directory is on a file system of its own");
  process.env["RAILWAY_REPLICA_ID"] = "1";
  const engine = await open(0).finally(() => delete process.env["RAILWAY_REPLICA_ID"]);
  const advice = /Railway kills a replica 0 s after SIGTERM.* RAILWAY_DEPLOYMENT_DRAINING_SECONDS/;
  assert.match(logs.join("\n"), advice);
  const findings = diagnose(await engine.maintenance.getDiagnostics());
  assert.match(JSON.stringify(findings), advice);
});
