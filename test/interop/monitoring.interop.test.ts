/** Injects one fault after another into three servers, while `d-engine doctor` and a real Prometheus watch them. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { openOutbox } from "d-engine/postgres";
import postgres from "postgres";
import { EXIT } from "../../src/cli/exit.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import type { SlowRequest } from "../../src/client/diagnostics.ts";
import type { Finding } from "../../src/doctor/diagnose.ts";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { DAY_MS } from "../../src/host/time/time-units.ts";
import { readText } from "../support/paths.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { NAMES, QUOTA_BYTES, startMonitoredCluster, type MonitoredCluster } from "./monitored-cluster.ts";
import { JOB, startPrometheus, type Prometheus } from "./prometheus.ts";

const { PROMETHEUS, LIBFAKETIME } = process.env;
/** Longer than the minute for which a member remembers a blocked event loop, which a busy machine can cause. */
const WAIT_MS_MAX = 90_000;

interface Fixture extends MonitoredCluster {
  readonly prometheus: Prometheus;
  /** The alerts that a scenario has expected and seen. */
  readonly fired: Set<string>;
}

const ignore = (): void => {};

async function eventually(check: () => Promise<void>): Promise<void> {
  for (const deadline = performance.now() + WAIT_MS_MAX; performance.now() < deadline; await sleep(250))
    if ((await Promise.allSettled([check()]))[0].status === "fulfilled") return;
  await check();
}

/** Runs `action` over and over until the test ends. It may fail. */
function repeat(context: TestContext, action: () => Promise<unknown>): void {
  const stop = new AbortController();
  const loop = (async () => {
    while (!stop.signal.aborted) await Promise.allSettled([action(), sleep(200)]);
  })();
  context.after(() => {
    stop.abort();
    return loop;
  });
}

async function expectAlerts({ prometheus, fired }: Fixture, ...names: readonly string[]): Promise<void> {
  for (const name of names.map((each) => `DEngine${each}`)) {
    await eventually(async () => {
      const rule = (await prometheus.rules()).find((each) => each.name === name);
      assert.equal(rule?.state, "firing", name);
      // A label that does not exist expands to nothing.
      assert.doesNotMatch(rule.alerts[0]!.annotations.summary, /^ | [ .]|error expanding/);
    });
    fired.add(name);
  }
}

function expectFinding({ cli }: Fixture, finding: RegExp): Promise<void> {
  return eventually(async () => {
    const { stdout, stderr, code } = await cli("doctor");
    assert.match(stdout + stderr, finding);
    assert.equal(code, EXIT.negative);
  });
}

/** Waits until no alert is even pending, and the doctor objects only to the shared host. */
function expectHealthy({ prometheus, cli }: Fixture): Promise<void> {
  return eventually(async () => {
    assert.deepEqual(await prometheus.query("min_over_time(up[2s]) and up offset 2s"), [1, 1, 1]);
    const active = (await prometheus.rules()).filter(({ state, health }) => state !== "inactive" || health !== "ok");
    assert.deepEqual(active, []);
    const { stdout, code } = await cli("doctor", "--fail-on", "critical", "-o", "json");
    const { examined, findings } = JSON.parse(stdout) as { examined: string[]; findings: Finding[] };
    // The machine's own disk may really be slow, and a member remembers that for five minutes.
    const unexpected = findings.filter(({ check }) => check !== "shared-host" && check !== "disk");
    assert.deepEqual([examined, unexpected], [NAMES, []]);
    assert.equal(code, findings.some(({ severity }) => severity === "critical") ? EXIT.negative : EXIT.ok);
  });
}

const SCENARIOS: Readonly<Record<string, (fixture: Fixture, context: TestContext) => Promise<void>>> = {
  "on a healthy cluster, no alert fires and every Grafana query returns data": async (fixture, context) => {
    const { client, prometheus, cli } = fixture;
    await client.lock("held", { leaseTtlMs: 600_000 });
    client.schedule("report", { everyMs: 1_000 }, { onError: ignore }, ignore);
    client.queue("mail").work({ onError: ignore }, ignore);
    // `lease grant` provides the calls of etcd's gRPC API.
    repeat(context, () => Promise.all([cli("put", "key", "value"), cli("lease", "grant", "5"), client.queue("mail").add(1)]));
    await expectHealthy(fixture);
    const { panels, templating } = JSON.parse(readText("deploy/grafana/dashboard.json")) as {
      panels: { type: string; targets: { expr: string }[] }[];
      templating: { list: { query: string }[] };
    };
    const variable = templating.list[1]!.query.replace(/^label_values\((\w+), job\)$/, '$1{job="$$job"}');
    const queries = panels.flatMap(({ type, targets }) => (type === "row" ? [] : targets.map(({ expr }) => expr)));
    for (const query of [variable, ...queries])
      await eventually(async () => {
        const values = await prometheus.query(query.replaceAll("$job", JOB).replaceAll("$__rate_interval", "10s"));
        assert.ok(values.some(Number.isFinite), query);
      });
    await eventually(async () => {
      // Twice the longest `for` of any rule.
      assert.deepEqual(await prometheus.query("up offset 10s"), [1, 1, 1]);
      assert.deepEqual(await prometheus.query('count_over_time(ALERTS{alertstate="firing"}[10s])'), []);
    });
  },

  "voters that share a host": (fixture) =>
    expectFinding(fixture, /warning \[shared-host\] cluster: the voters n1, n2, n3 .*\n {2}Run each voter/),

  "a failing schedule, a queue without workers, and a failed job": async (fixture) => {
    let isBroken = true;
    const work = (): void => assert.ok(!isBroken);
    fixture.client.schedule("nightly", { everyMs: 1_000 }, { onError: ignore }, work);
    const queue = fixture.client.queue("exports");
    const { id } = await queue.add(1, { maxAttempts: 1 });
    await expectAlerts(fixture, "TaskFailing", "QueueHasNoWorkers", "QueueIsBehind");
    queue.work({ onError: ignore }, work);
    await expectAlerts(fixture, "QueueHasFailedJobs");
    isBroken = false;
    await queue.retry(id);
    await expectHealthy(fixture);
  },

  "a queue's schedule whose job hangs": async (fixture) => {
    const queue = fixture.client.queue("digests");
    const hang = new AbortController();
    queue.work({ onError: ignore }, async () => void (hang.signal.aborted || (await once(hang.signal, "abort"))));
    await queue.upsertSchedule("digest", { everyMs: 1_000 }, 1);
    await expectAlerts(fixture, "QueueSkipsOccurrences");
    await queue.removeSchedule("digest");
    hang.abort();
    await expectHealthy(fixture);
  },

  // Only an application has an outbox, so it gets a Prometheus of its own.
  "an outbox whose queue is full": async (fixture, context) => {
    if (WITHOUT_POSTGRES) {
      fixture.fired.add("DEngineOutboxIsBehind");
      return context.skip(WITHOUT_POSTGRES);
    }
    const [database, engine] = [await PostgresServer.start(), await Engine.open({ dataDir: "memory:" })];
    const sql = postgres(database.url);
    const key = generatePrivateKey();
    const cert = createCertificate({ name: "application", kind: "ca", hosts: [], validityMs: DAY_MS }, key);
    const server = createServer({ key, cert }, (_, response) => void engine.metrics().then((text) => response.end(text), ignore));
    context.after(async () => {
      server.close().closeAllConnections();
      await Promise.all([engine.close(), sql.end()]);
      await database.close();
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const prometheus = await startPrometheus(context, PROMETHEUS!, [`127.0.0.1:${(server.address() as AddressInfo).port}`]);
    const [outbox, queue] = [await openOutbox(engine, { database: sql, onError: ignore }), engine.queue("q", { maxBacklog: 1 })];
    await queue.add(1);
    await sql.begin((transaction) => outbox.add(transaction, queue, 2));
    await expectAlerts({ ...fixture, prometheus }, "OutboxIsBehind");
    queue.work(ignore);
    await eventually(async () => assert.deepEqual(await prometheus.query('ALERTS{alertname="DEngineOutboxIsBehind"}'), []));
  },

  "a low file descriptor limit": async (fixture) => {
    const { pid } = fixture.servers.programs()[1]!.child;
    const setLimit = (limit: number): unknown => execFileSync("prlimit", [`--pid=${pid}`, `--nofile=${limit}:`]);
    setLimit(1_024);
    await expectFinding(fixture, /warning \[file-descriptors\] n2: .* of 1024 are in use\n {2}Raise the hard limit/);
    setLimit(Math.ceil(readdirSync(`/proc/${pid}/fd`).length * 1.1));
    await expectFinding(fixture, /critical \[file-descriptors\] n2/);
    await expectAlerts(fixture, "FileDescriptorsNearlyExhausted");
    setLimit(4_096);
    await expectHealthy(fixture);
  },

  "an expiring certificate": async (fixture) => {
    fixture.issueCertificate("n3", 90_000);
    await expectFinding(fixture, /critical \[certificate\] n3: client-facing TLS: certificate expires .*\n {2}Replace/);
    await expectAlerts(fixture, "CertificateWarning");
    fixture.issueCertificate("n3", DAY_MS);
    await expectHealthy(fixture);
  },

  "clock skew of the member that responds": async (fixture) => {
    fixture.setClock("n1", 3);
    await expectFinding(fixture, /warning \[clock\] n1: its clock is 3\.0 s ahead of that of n[23]\n {2}Synchronize/);
    for (const name of NAMES) fixture.setClock(name, 3);
    await expectHealthy(fixture);
  },

  "a backup that fails, and is stale eleven minutes later": async (fixture) => {
    fixture.s3.fault = "full";
    await expectFinding(fixture, /warning \[backup\] cluster: backup is failing/);
    await expectAlerts(fixture, "BackupFailing");
    for (const name of NAMES) fixture.setClock(name, 660);
    await expectFinding(
      fixture,
      /critical \[backup\] cluster: the backup is stale: .* 1\d minutes.*\n {2}Check that every voter/,
    );
    await expectAlerts(fixture, "BackupStale");
    fixture.s3.fault = undefined;
    await expectHealthy(fixture);
  },

  "a nearly full quota, and a full one": async (fixture, context) => {
    let count = 0;
    const fillOnePercent = (): Promise<unknown> => fixture.client.put(`blobs/${count++}`, new Uint8Array(QUOTA_BYTES / 100));
    // The queues of earlier scenarios reserve an eighth of the quota, so this is 94% of the rest.
    for (let percent = 0; percent < 82; percent++) await fillOnePercent();
    await expectFinding(fixture, /warning \[quota\] n1: 9\d% of the quota .*\n {2}Delete keys/);
    await expectAlerts(fixture, "QuotaNearlyFull");
    await context.test("writes are rejected", async (inner) => {
      repeat(inner, fillOnePercent);
      await expectFinding(fixture, /critical \[quota\] n\d: writes are rejected/);
      await expectAlerts(fixture, "Alarm", "WritesFailing");
    });
    await fixture.client.delete({ prefix: "blobs/" });
    await expectHealthy(fixture);
  },

  "frequent leader changes": async (fixture, context) => {
    repeat(context, () => fixture.client.cluster.moveLeader());
    await expectAlerts(fixture, "FrequentLeaderChanges");
    assert.match((await fixture.cli("event", "list")).stdout, /Z +n3 +info +n\d is the leader in term/);
  },

  "slow disks": async (fixture, context) => {
    const targets = fixture.servers.programs().map(({ child }) => `--attach=${child.pid}`);
    const flags = ["--follow-forks", "--output=/dev/null", "--trace=fdatasync", "--inject=fdatasync:delay_enter=400ms"];
    await new CliProcess(context, [...flags, ...targets], { command: ["strace"] }).waitForOutput(/attached/);
    repeat(context, () => fixture.client.put("slow", ""));
    await expectAlerts(fixture, "SlowDisk", "SlowRequests");
    // The severity depends on whether a write has queued behind two other syncs.
    await expectFinding(fixture, /\[disk\] n2: the disk is slow: WAL syncs took [4-9]\d\d ms .*\n {2}Put the data/);
    await eventually(async () => {
      const requests = JSON.parse((await fixture.cli("slow-request", "list", "-o", "json")).stdout) as SlowRequest[];
      assert.ok(
        requests.some(({ syncMs, durationMs }) => syncMs >= 400 && syncMs > durationMs / 2),
        JSON.stringify(requests),
      );
    });
    assert.match(fixture.servers.programs()[0]!.stderr, /"syncMs":.*"slow request"/);
  },

  "a process that gets no CPU time": async (fixture) => {
    const { child } = fixture.servers.programs()[2]!;
    child.kill("SIGSTOP");
    await sleep(2_000);
    child.kill("SIGCONT");
    await expectFinding(fixture, /warning \[event-loop\] n3: the node thread was blocked/);
    await expectAlerts(fixture, "EventLoopBlocked");
  },

  "a single voter": async (fixture) => {
    const { cluster } = fixture.client;
    const others = (await fixture.client.listMembers()).members.filter(({ name }) => name !== "n1");
    for (const { id } of others) await cluster.demote(id);
    await expectFinding(fixture, /warning \[redundancy\] cluster: no failure is tolerated: writes are on one disk only/);
    await expectAlerts(fixture, "SingleCopy");
    for (const { id } of others) await cluster.promote(id);
  },

  "a lost member": async (fixture) => {
    await fixture.servers.stop(2, "SIGKILL");
    await expectFinding(fixture, /warning \[member\] n3: could not be examined[^]*examined 2 of 3 members/);
    await expectAlerts(fixture, "MemberDown", "PeerConnectionDown");
  },

  "a name that does not resolve": async (fixture) => {
    const { members } = await fixture.client.listMembers();
    await fixture.client.cluster.updateAddress(members.find(({ name }) => name === "n3")!.id, "n3.invalid:2380");
    await expectFinding(fixture, /warning \[dns\] n1: cannot resolve the peer name n3\.invalid .*\n {2}Fix the DNS record/);
  },

  "a lost quorum": async (fixture) => {
    await fixture.client.close();
    await fixture.servers.stop(1, "SIGKILL");
    await expectAlerts(fixture, "NoLeader");
    await expectFinding(fixture, /^critical \[leader\] cluster: the cluster has no leader/);
    assert.match((await fixture.cli("event", "list")).stderr, /^no report from n2 \(.*\), n3 \(/);
  },
};

/** @guarantee diagnostics */
test(
  "the doctor and the alerting rules report each fault, and are silent without it",
  { skip: PROMETHEUS === undefined && "PROMETHEUS is not set", timeout: 600_000 },
  async (context) => {
    const cluster = await startMonitoredCluster(context, LIBFAKETIME!);
    const prometheus = await startPrometheus(context, PROMETHEUS!, cluster.servers.addresses);
    const fixture = { ...cluster, prometheus, fired: new Set<string>() };
    for (const [name, scenario] of Object.entries(SCENARIOS)) await context.test(name, (inner) => scenario(fixture, inner));
    assert.deepEqual(fixture.fired, new Set((await prometheus.rules()).map(({ name }) => name)), "every rule needs a scenario");
  },
);
