/**
 * Measures replicas that use discovery when one of them is killed, with 30 ms added to each request to the bucket.
 * Everything else has its default. `--against DIRECTORY` adds the time that another build takes to move a vote.
 */
import { mkdtempSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import { freeAddresses } from "../src/host/node-free-ports.ts";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../test/support/memory-s3.ts";
import { leaderOf, NodeProcess } from "../test/support/process-cluster.ts";
import { createCheckoutHome } from "./compare-builds.ts";
import type { BenchContext } from "./interruptions.ts";
import { measure } from "./measure.ts";
import type { Member } from "./protocol.ts";
import { median, round, summarize } from "./report.ts";
import { sampleFailovers } from "./server/network.ts";

const BUCKET_DELAY_MS = 30;
/** After a newcomer's probation, its loss leaves a vacancy that the next one fills at once. */
const PROBATION_MS = 10_500;

class Deployment {
  members: Member[] = [];
  readonly #directory: string;
  readonly #s3: MemoryS3;
  readonly #home: string;
  #started = 0;

  private constructor(directory: string, s3: MemoryS3, home: string) {
    this.#directory = directory;
    this.#s3 = s3;
    this.#home = home;
  }

  /** Resolves once that many members vote. */
  static async start(directoryPrefix: string, voters: number, home = import.meta.url): Promise<Deployment> {
    const s3 = Object.assign(await startMemoryS3(), { delayMs: BUCKET_DELAY_MS });
    const deployment = new Deployment(mkdtempSync(directoryPrefix), s3, home);
    for (let count = 0; count < voters; count++) await deployment.add();
    for (const member of deployment.members) await untilVoter(member);
    return deployment;
  }

  async add(): Promise<Member> {
    const name = `n${++this.#started}`;
    const listen = (await freeAddresses([name]))[name]!;
    const options: EngineOptions = { dataDir: path.join(this.#directory, name), discovery: this.#s3.url, peer: { listen } };
    const program = new URL("member.js", this.#home);
    const member: Member = new NodeProcess(name, { program, env: S3_ENVIRONMENT, args: [JSON.stringify(options)] });
    this.members.push(member);
    await member.start();
    return member;
  }

  /** Kills the leader or a voting follower, and returns the time until `isOver` has resolved. */
  async kill(role: "leader" | "follower", isOver: (survivor: Member) => Promise<unknown>): Promise<number> {
    const leader = await leaderOf(this.members);
    const voters = await Promise.all(
      this.members.map(async (member) => member !== leader && member.request<boolean>({ kind: "isVoter" })),
    );
    const victim = role === "leader" ? leader : this.members[voters.indexOf(true)]!;
    this.members = this.members.filter((member) => member !== victim);
    const killedAt = performance.now();
    await victim.kill();
    await isOver(this.members[0]!);
    return performance.now() - killedAt;
  }

  async close(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
    this.#s3.close();
  }
}

async function untilVoter(member: Member): Promise<void> {
  while (!(await member.request<boolean>({ kind: "isVoter" }))) await sleep(10);
}

const ROLES = ["leader", "follower"] as const;

const describe = (times: readonly number[]): string =>
  `${round(median(times))} ms (${round(Math.min(...times))} - ${round(Math.max(...times))})`;

async function measurePairFailover(context: BenchContext): Promise<void> {
  const { directoryPrefix, quick, print, goals, series } = context;
  const etcd = (await sampleFailovers(context, quick ? 3 : 9))?.etcd;
  print(`  three etcd members: ${etcd === undefined ? "skipped" : describe(etcd)}`);
  const measureRole = async (role: (typeof ROLES)[number]): Promise<void> => {
    const deployment = await Deployment.start(directoryPrefix, 2);
    const pauses: number[] = [];
    for (let left = quick ? 2 : 5; left > 0; left--) {
      await sleep(PROBATION_MS + 100 * Math.random());
      pauses.push(await deployment.kill(role, (survivor) => survivor.request({ kind: "firstWrite" })));
      await untilVoter(await deployment.add());
    }
    await deployment.close();
    series[`failover of a pair's ${role}`] = { this: pauses, etcd: etcd ?? [] };
    print(`  the ${role} of a pair: ${describe(pauses)}`);
    const ratios = pauses.map((ms) => ms / median(etcd ?? []));
    if (etcd !== undefined)
      goals.push(
        summarize(`pause after kill -9 of a pair's ${role} vs. etcd`, ratios, { unit: "x", required: 2, comparison: "atMost" }),
      );
  };
  // Both spend nearly all their time waiting.
  await Promise.all(ROLES.map((role, at) => sleep(5_000 * at).then(() => measureRole(role))));
}

async function measurePairThroughput({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const sides = await Promise.all([2, 3].map((voters) => Deployment.start(directoryPrefix, voters)));
  const run = async (seconds: number): Promise<readonly number[]> => {
    const rates: number[] = [];
    for (const { members } of sides)
      rates.push((await measure(members, { operation: "put", clients: 100, keys: 100_000, seconds })).perSecond);
    return rates;
  };
  await run(8);
  const rounds: (readonly number[])[] = [];
  for (let left = quick ? 5 : 15; left > 0; left--) rounds.push(await run(0.5));
  await Promise.all(sides.map((side) => side.close()));
  const [pair, three] = [0, 1].map((side) => round(median(rounds.map((rates) => rates[side]!))));
  print(`\n100 writers: ${pair}/s on a pair, ${three}/s on three voters`);
  const ratios = rounds.map(([two, more]) => two! / more!);
  goals.push(
    summarize("write throughput of a pair vs. three voters", ratios, { unit: "x", required: 0.9, comparison: "atLeast" }),
  );
}

/** Returns the times from the kill of one of three voters until a ready learner has its vote. */
async function sampleVoteMoves(
  directoryPrefix: string,
  role: (typeof ROLES)[number],
  rounds: number,
  home?: string,
): Promise<number[]> {
  const deployment = await Deployment.start(directoryPrefix, 3, home);
  const times: number[] = [];
  while (times.length < rounds) {
    const learner = await deployment.add();
    await sleep(1_000 + 100 * Math.random());
    times.push(await deployment.kill(role, () => untilVoter(learner)));
  }
  await deployment.close();
  return times;
}

async function measureVoteMoves(
  { directoryPrefix, quick, print, goals }: BenchContext,
  against: string | undefined,
): Promise<void> {
  print("\nFrom kill -9 of one of three voters until a ready learner has its vote");
  for (const role of ROLES) {
    const times = await sampleVoteMoves(directoryPrefix, role, quick ? 2 : 5);
    print(`  the ${role}: ${describe(times)}`);
    if (against === undefined) continue;
    const [before] = await sampleVoteMoves(directoryPrefix, role, 1, createCheckoutHome(against, directoryPrefix));
    print(`  the ${role} in ${against}: ${round(before!)} ms`);
    const ratios = times.map((ms) => ms / before!);
    goals.push(
      summarize(`moving the vote of a killed ${role} vs. before`, ratios, { unit: "x", required: 0.1, comparison: "atMost" }),
    );
  }
}

/** Returns the parts of the benchmark, keyed by name. */
export function availability(context: BenchContext, against: string | undefined): Readonly<Record<string, () => Promise<void>>> {
  return {
    pair: () => measurePairFailover(context).then(() => measurePairThroughput(context)),
    vote: () => measureVoteMoves(context, against),
  };
}
