/**
 * Measures how long the lock, the singleton and the job of a crashed replica wait for their next holder, beside redlock and
 * BullMQ. Everything has its default, and each request to the bucket takes 30 ms. Every sample has a new cluster.
 */
import { mkdtempSync, openSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import {
  canStartContainers,
  Contenders,
  IN_CONTAINER,
  nowMs,
  type Contender,
  type Ending,
  type Work,
} from "../../test/support/contenders.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../../test/support/memory-s3.ts";
import { leaderOf } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { hasLibraries } from "../harness/postgres.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const ENDINGS: readonly Ending[] = ["process.exit()", "an uncaught exception", "an unhandled rejection"];
const BUCKET_DELAY_MS = 30;
/** BullMQ checks every 30 s for jobs whose lock of 30 s has expired. */
const TAKEOVER_MS_MAX = 120_000;

type Crash = "exit" | "restart" | "kill";
/** Milliseconds, by the name of the side. */
type Sample = Readonly<Record<string, number>>;

interface Setup {
  readonly replicas: number;
  readonly role?: "leader" | "follower";
  readonly leaseTtlMs?: number;
}

interface Rivals {
  readonly contenders: Contenders;
  readonly holder: Contender;
  readonly others: readonly Contender[];
  /** Keyed by the name of the side. */
  readonly work: Readonly<Record<string, Work>>;
  restart(): Promise<Contender>;
}

/** Returns the times from the crash, or from when the restarted process has opened. */
async function sampleCrash({ contenders, holder, others, work, restart }: Rivals, crash: Crash, turn: number): Promise<Sample> {
  const compete = { kind: "compete", work: Object.values(work) } as const;
  await contenders.hold(holder, compete.work);
  for (const other of others) await other.request(compete);
  // The wait for a TTL depends on the time since the last renewal.
  await sleep(1_000 + (crash === "kill" ? 3_000 * Math.random() : 0));
  const successors = [...others];
  // This keeps the kernel from giving the next container's namespace the same number.
  if (crash === "restart") openSync(`/proc/${holder.pid}/ns/pid_for_children`, "r");
  let since = nowMs();
  if (crash === "exit") {
    await holder.request({ kind: "end", ending: ENDINGS[turn % ENDINGS.length]! });
    since = await contenders.waitFor([holder], "ending");
  } else await holder.kill();
  if (crash === "restart") {
    const next = await restart();
    await next.request(compete);
    successors.push(next);
    since = await contenders.waitFor([next], "open");
  }
  const sample: Record<string, number> = {};
  for (const [side, each] of Object.entries(work))
    sample[side] = (await contenders.waitFor(successors, each, TAKEOVER_MS_MAX)) - since;
  return sample;
}

async function sampleEngine(
  directoryPrefix: string,
  { replicas, role, leaseTtlMs }: Setup,
  crash: Crash,
  turn: number,
): Promise<Sample> {
  const directory = mkdtempSync(directoryPrefix);
  const contenders = new Contenders(directory);
  const s3 = Object.assign(await startMemoryS3(), { delayMs: BUCKET_DELAY_MS });
  const addresses = await freeAddresses(Array.from({ length: replicas }, (_, at) => `n${at + 1}`));
  const start = (name: string, alias = name): Promise<Contender> => {
    const cluster = replicas === 1 ? {} : { role: "voter" as const, discovery: s3.url, peer: { listen: addresses[name]! } };
    const engine = { dataDir: path.join(directory, name), leaseTtlMs, ...cluster };
    return contenders.start(alias, { engine }, { env: S3_ENVIRONMENT, launcher: crash === "restart" ? IN_CONTAINER : [] });
  };
  try {
    const members: Contender[] = [];
    for (const name of Object.keys(addresses)) members.push(await start(name));
    for (const member of members) while (!(await member.request<boolean>({ kind: "isVoter" }))) await sleep(10);
    const leader = await leaderOf(members);
    const holder = role === "follower" ? members.find((member) => member !== leader)! : leader;
    const others = members.filter((member) => member !== holder);
    const work = { lock: "lock", singleton: "singleton", job: "job" } as const;
    return await sampleCrash({ contenders, holder, others, work, restart: () => start(holder.name, "restarted") }, crash, turn);
  } finally {
    await contenders.close();
    s3.close();
  }
}

async function sampleRedis(directoryPrefix: string, crash: Crash): Promise<Sample> {
  const contenders = new Contenders(mkdtempSync(directoryPrefix));
  const redis = await startRedis(directoryPrefix, "always");
  const program = new URL("redis-contender.ts", import.meta.url);
  const start = (name: string): Promise<Contender> => contenders.start(name, { redisPort: redis.port }, { program });
  try {
    const [holder, other] = [await start("holder"), await start("other")];
    const work = { redlock: "lock", BullMQ: "job" } as const;
    return await sampleCrash({ contenders, holder, others: [other], work, restart: () => start("restarted") }, crash, 0);
  } finally {
    await contenders.close();
    await redis.close();
  }
}

/** The crash, its description, the setup, and the required and the target time of the slowest kind of work. */
const ROWS: readonly (readonly [Crash, string, Setup, number, number?])[] = [
  ["exit", "an exit of a pair's leader", { replicas: 2 }, 1_500, 400],
  ["exit", "an exit of a pair's follower", { replicas: 2, role: "follower" }, 1_500, 400],
  ["exit", "an exit of the leader of three", { replicas: 3 }, 1_500, 400],
  ["restart", "a lone node has opened in a new container", { replicas: 1 }, 1_500, 500],
  ["restart", "one of a pair has opened in a new container", { replicas: 2 }, 1_500, 500],
  // A lease does not age while its cluster has no leader.
  ["kill", "kill -9 of a pair's leader, default TTL", { replicas: 2 }, 11_000],
  ["kill", "kill -9 of a pair's leader, TTL of 4 s", { replicas: 2, leaseTtlMs: 4_000 }, 5_000],
];

export async function measureTakeover({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const report = (name: string, samples: readonly Sample[]): void => {
    const sides = Object.keys(samples[0]!).map((side) => [side, samples.map((sample) => sample[side]!)] as const);
    series[`takeover after ${name}`] = Object.fromEntries(sides);
    print(`  ${name}: ${sides.map(([side, times]) => `${side} ${round(median(times))} ms`).join(", ")}`);
  };
  /** These samples spend nearly all their time waiting, so they overlap. */
  const stagger = (sample: (turn: number) => Promise<Sample>): Promise<Sample[]> =>
    Promise.all(Array.from({ length: quick ? 1 : 3 }, (_, turn) => sleep(3_000 * turn).then(() => sample(turn))));
  print("\nTakeover of a crashed holder's work, after");
  for (const [crash, name, setup, required, target] of ROWS) {
    if (crash === "restart" && !canStartContainers()) {
      print(`  ${name}: skipped, because PID namespaces cannot be created`);
      continue;
    }
    const sample = (turn: number): Promise<Sample> => sampleEngine(directoryPrefix, setup, crash, turn);
    const samples = crash === "kill" ? await stagger(sample) : [];
    if (crash !== "kill") while (samples.length < (quick ? 3 : 6)) samples.push(await sample(samples.length));
    report(name, samples);
    const slowest = samples.map((each) => Math.max(...Object.values(each)));
    const goal = { unit: "ms", comparison: "atMost" } as const;
    goals.push(summarize(`takeover after ${name}`, slowest, { ...goal, required }));
    if (target !== undefined) goals.push(summarize("  the same, target", slowest, { ...goal, required: target }));
  }
  if (redisVersion() === undefined || !hasLibraries) return print("  Redis or redlock is not installed; skipping the comparison");
  await Promise.all(
    (["exit", "restart", "kill"] as const).map(async (crash) =>
      report(`the ${crash} of a Redis client`, await stagger(() => sampleRedis(directoryPrefix, crash))),
    ),
  );
}
