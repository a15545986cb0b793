/** Runs three replicas in containers of 512 MiB under steady load, kills them, and samples their memory, disk use and latency. */
import { randomBytes } from "node:crypto";
import { readdirSync, statSync } from "node:fs";
import { rm } from "node:fs/promises";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { freePorts } from "../../../src/host/network/node-free-ports.ts";
import { until } from "../../../src/host/test/until.ts";
import { MemoryCgroup } from "../../support/memory-cgroup.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../../support/memory-s3.ts";
import { findPeer } from "../../support/postgres.ts";
import { NodeProcess, type Leadership } from "../../support/process-cluster.ts";
import { temporaryDirectory } from "../../support/temporary-directory.ts";
import { CALL_KINDS, COMPLETIONS_KEY, now, type CallKind, type SoakCommand, type SoakEvent } from "./replica-load.ts";
import { quantile, SoakHistory, type Sample } from "./soak-checks.ts";
import { checkIncidents, countErrors, IncidentLog, type Disturbance, type Incident } from "./soak-incidents.ts";
import { probeCpus, probeEventLoop, probeMachine } from "./stall-probes.ts";
import { TALLY_MACHINE } from "./tally-machine.ts";

const CONTAINER_MIB = 512;
/** About what an orchestrator takes to start a replacement. */
const DOWNTIME_MS = 5_000;
const POLL_MS = 500;
const WAIT_MS_MAX = 120_000;
const FAILURES_MAX = 20;
const INCIDENTS_MAX = 100;
/** A shorter soak may not fill the cache. */
const EVICTION_MS_MIN = 400_000;
const KEYV_LIBRARIES = findPeer("KEYV_LIBRARIES", "keyv");

/** Returns why the soak cannot run here, or false. */
export const soakUnavailableReason = (): string | false =>
  KEYV_LIBRARIES === undefined ? "run scripts/install-peers.sh keyv" : MemoryCgroup.unavailableReason();

export interface SoakOptions {
  readonly sampleCount: number;
  readonly sampleMs: number;
  readonly killEveryMs: number;
  onSample?(sample: Sample): void;
  /** Receives every error, stall, kill and log record, with its time. */
  onLog?(line: string): void;
}

export interface SoakResult {
  readonly samples: readonly Sample[];
  readonly counts: Readonly<Record<string, number>>;
  readonly faults: Readonly<Record<string, number>>;
  readonly failures: readonly string[];
  /** The errors and their causes, the unexcused ones first. */
  readonly incidents: readonly Incident[];
}

interface Replica {
  readonly process: NodeProcess<SoakCommand>;
  readonly group: MemoryCgroup;
  readonly dataDir: string;
  isExpectedUp: boolean;
}

const mib = (bytes: number): number => Math.round(bytes / 2 ** 20);

/** Files come and go during the listing. */
function diskBytes(directory: string): number {
  try {
    const names = readdirSync(directory, { recursive: true, encoding: "utf8" });
    return names.reduce((sum, name) => sum + 512 * statSync(path.join(directory, name)).blocks, 0);
  } catch {
    return 0;
  }
}

/** Rejects if the cluster stops working, and reports violated guarantees in `failures`. */
export async function runSoak(options: SoakOptions): Promise<SoakResult> {
  const root = temporaryDirectory();
  const s3 = await startMemoryS3();
  s3.delayMs = 30;
  const backup = { url: s3.url, encryptionKey: randomBytes(16).toString("hex") };
  const joinKey = randomBytes(16).toString("hex");
  const history = new SoakHistory();
  const incidentLog = new IncidentLog(now());
  const { onLog = () => {} } = options;
  const disturb = (source: string, disturbance: Disturbance): void => onLog(incidentLog.addDisturbance(source, disturbance));
  const faults: Record<string, number> = {};
  const latencies = new Map<CallKind, number[]>(CALL_KINDS.map((call) => [call, []]));
  const onNotification = (name: string, notification: unknown): void => {
    const event = notification as SoakEvent;
    if (event.kind === "latency") latencies.get(event.call)!.push(event.ms);
    if (event.kind === "message") latencies.get("broadcast")!.push(event.atMs - event.sentAtMs);
    if (event.kind === "error") onLog(incidentLog.addError(name, event));
    if (event.kind === "disturbance") disturb(name, event);
    history.record(name, event);
  };
  const replicas = (await freePorts(3)).map((port, at): Replica => {
    const [name, group] = [`replica ${at + 1}`, new MemoryCgroup(CONTAINER_MIB)];
    const dataDir = path.join(root, String(at + 1));
    const args = [
      JSON.stringify({ dataDir, role: "voter", discovery: s3.url, backup, peer: { listen: `127.0.0.1:${port}`, joinKey } }),
    ];
    const program = new URL("replica-process.ts", import.meta.url);
    const process = new NodeProcess<SoakCommand>(name, {
      program,
      args,
      env: { ...S3_ENVIRONMENT, KEYV_LIBRARIES: KEYV_LIBRARIES! },
      launcher: group.launcher,
      onNotification,
    });
    return { process, group, dataDir, isExpectedUp: false };
  });
  const processes = replicas.map(({ process }) => process);
  const [survivor] = processes as [NodeProcess<SoakCommand>];

  const start = async (replica: Replica): Promise<void> => {
    history.onStart(replica.process.name);
    await replica.process.start();
    replica.isExpectedUp = true;
  };
  let kills = 0;
  /** Eight kills cover both victims, as leader and as follower, with and without their disks. */
  const killOne = async (round: number): Promise<void> => {
    const victim = replicas[1 + ((round + (round >> 2)) % 2)]!;
    const [isLeader, isWiped] = [round % 2 === 0, round % 4 >= 2];
    const leader = isLeader ? victim.process : survivor;
    await until(async () => {
      await leader.request({ kind: "lead" }).catch(() => sleep(POLL_MS)); // A newcomer cannot lead until its probation has ended.
      return (await leader.request<Leadership>({ kind: "leader" })).isLeader;
    }, WAIT_MS_MAX);
    await sleep(2 * POLL_MS);
    victim.isExpectedUp = false;
    const fromMs = now();
    await victim.process.kill();
    kills++;
    const fault = `kill -9 of ${isLeader ? "the leader" : "a follower"}${isWiped ? ", which loses its disk" : ""}`;
    faults[fault] = (faults[fault] ?? 0) + 1;
    if (isWiped) await rm(victim.dataDir, { recursive: true });
    await sleep(DOWNTIME_MS);
    await start(victim);
    disturb(victim.process.name, { cause: "a killed replica", text: fault, fromMs, toMs: now() });
  };
  const sample = async (endsAt: number, minute: number): Promise<Sample> => {
    const [memory, disk] = [replicas.map(() => 0), replicas.map(() => 0)];
    const killsBefore = kills;
    do {
      await sleep(POLL_MS);
      for (const [at, { process, group, dataDir, isExpectedUp }] of replicas.entries()) {
        if (isExpectedUp && !process.isRunning) throw new Error(`${process.name} exited by itself, with up to ${memory[at]} MiB`);
        memory[at] = Math.max(memory[at]!, mib(group.residentBytes()));
        disk[at] = Math.max(disk[at]!, mib(diskBytes(dataDir)));
      }
    } while (performance.now() < endsAt);
    const p99s = Array.from(latencies, ([call, values]) => [call, Number(quantile(values.splice(0), 0.99).toPrecision(3))]);
    return { minute, memory, disk, p99Ms: Object.fromEntries(p99s) as Sample["p99Ms"], kills: kills - killsBefore };
  };

  const stop = new AbortController();
  const onProbed = (disturbance: Disturbance): void => disturb("probe", disturbance);
  const machineProbe = probeMachine(path.join(root, "probe"), onProbed);
  const cpuProbe = probeCpus(() => [process.pid, ...processes.map(({ pid }) => pid)], onProbed);
  // This thread serves the bucket.
  const bucketProbe = probeEventLoop("the bucket stalled", onProbed);
  try {
    const loadStartedAt = performance.now();
    await Promise.all(replicas.map(start));
    const { sampleCount, sampleMs, killEveryMs } = options;
    const startedAt = performance.now();
    const samples: Sample[] = [];
    const observe = async (): Promise<void> => {
      for (let at = 1; at <= sampleCount && !stop.signal.aborted; at++) {
        samples.push(await sample(startedAt + at * sampleMs, (at * sampleMs) / 60_000));
        options.onSample?.(samples.at(-1)!);
      }
    };
    const injectFaults = async (): Promise<void> => {
      for (let round = 0, atMs = killEveryMs / 2; atMs < sampleCount * sampleMs; round++, atMs += killEveryMs) {
        await sleep(Math.max(0, startedAt + atMs - performance.now()), undefined, { signal: stop.signal });
        await killOne(round);
      }
    };
    await Promise.all([observe(), injectFaults()]);

    await Promise.all(processes.map((process) => process.request({ kind: "stopLoad" })));
    const elapsedMs = performance.now() - loadStartedAt;
    await until(() => survivor.request<boolean>({ kind: "isDrained" }), WAIT_MS_MAX);
    const completions = { "the cluster": await survivor.request<number>({ kind: "readCompletions" }), "the backup": 0 };
    const totals: Record<string, number> = {};
    for (const process of processes) totals[process.name] = await process.request<number>({ kind: "readTally" });
    const evictions = await survivor.request<number>({ kind: "readEvictions" });
    const failedJobs = await survivor.request<number>({ kind: "countFailedBullmqJobs" });
    // The backup promises to be at most five seconds behind, without the help of close().
    await sleep(5_000);
    // An error from here on is due to this kill.
    const incidents = incidentLog.classify().toSorted((a, b) => Number(a.isExcused) - Number(b.isExcused));
    await Promise.all(processes.map((process) => process.kill()));
    const credentials = {
      accessKeyId: S3_ENVIRONMENT["AWS_ACCESS_KEY_ID"]!,
      secretAccessKey: S3_ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]!,
    };
    const dataDir = path.join(root, "restored");
    await Engine.restore({ from: { ...backup, credentials: () => credentials }, dataDir });
    await using restored = await Engine.open({ dataDir });
    completions["the backup"] = Number((await restored.get(COMPLETIONS_KEY))?.text());
    totals["the backup"] = await (await restored.machine(TALLY_MACHINE)).query(({ total }) => total);
    const counts: Record<string, number> = { ...history.counts, "cache evictions": evictions };
    for (const incident of incidents) {
      const name = `errors (${incident.cause})`;
      counts[name] = (counts[name] ?? 0) + countErrors(incident);
    }
    const isCacheExercised = counts["cache hits"]! > 0 && (evictions > 0 || elapsedMs < EVICTION_MS_MIN);
    const failures = [
      ...history.check(elapsedMs, completions, totals),
      ...(failedJobs === 0 ? [] : [`${failedJobs} BullMQ jobs have failed for good`]),
      ...(isCacheExercised ? [] : ["the cache had no hits or no evictions"]),
      ...checkIncidents(incidents),
    ];
    return { samples, counts, faults, failures: failures.slice(0, FAILURES_MAX), incidents: incidents.slice(0, INCIDENTS_MAX) };
  } finally {
    stop.abort();
    clearInterval(bucketProbe);
    clearInterval(cpuProbe);
    await machineProbe.close();
    await Promise.all(processes.map((process) => process.kill()));
    for (const { group } of replicas) group.remove();
    s3.close();
  }
}
