/**
 * Measures replicas that use discovery when one of them is killed, with 30 ms added to each request to the bucket.
 * Everything else has its default. `--against DIRECTORY` compares failovers, restarts and moves of a vote with another build.
 */
import { mkdtempSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../../test/support/memory-s3.ts";
import { leaderOf, NodeProcess } from "../../test/support/process-cluster.ts";
import { createCheckoutHome } from "../harness/compare-builds.ts";
import { HOME } from "../harness/engine.ts";
import type { BenchContext } from "../context.ts";
import { measure } from "../harness/measure.ts";
import type { Member } from "../harness/protocol.ts";
import { median, round, summarize } from "../report.ts";
import { sampleFailovers } from "../server/network.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const BUCKET_DELAY_MS = 30;
/** After a newcomer's probation, the next one replaces it at once if it is lost. */
const PROBATION_MS = 10_500;

class Deployment {
  members: Member[] = [];
  readonly #directory: string;
  readonly #s3: MemoryS3;
  readonly #home: string;
  readonly #addresses = new Map<string, string>();
  #started = 0;

  private constructor(directory: string, s3: MemoryS3, home: string) {
    this.#directory = directory;
    this.#s3 = s3;
    this.#home = home;
  }

  /** Resolves once that many members vote. */
  static async start(directoryPrefix: string, voters: number, home = HOME): Promise<Deployment> {
    const s3 = Object.assign(await startMemoryS3(), { delayMs: BUCKET_DELAY_MS });
    const deployment = new Deployment(mkdtempSync(directoryPrefix), s3, home);
    for (let count = 0; count < voters; count++) await deployment.add();
    // The last one first counts as a new release, and takes another's vote.
    await untilVoter(...deployment.members);
    return deployment;
  }

  async add(name = `n${++this.#started}`, address?: string): Promise<Member> {
    const listen = address ?? (await freeAddresses([name]))[name]!;
    this.#addresses.set(name, listen);
    const options: EngineOptions = {
      dataDir: path.join(this.#directory, name),
      role: "voter",
      discovery: this.#s3.url,
      peer: { listen },
    };
    const program = new URL("harness/member.ts", this.#home);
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

  /** Kills the newest member, and returns the time that its next process takes to be ready. */
  async restart(isMoved: boolean): Promise<number> {
    const victim = this.members.pop()!;
    await victim.kill();
    const startedAt = performance.now();
    await this.add(victim.name, isMoved ? undefined : this.#addresses.get(victim.name));
    return performance.now() - startedAt;
  }

  async close(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
    this.#s3.close();
  }
}

async function untilVoter(...members: readonly Member[]): Promise<void> {
  while ((await Promise.all(members.map((member) => member.request<boolean>({ kind: "isVoter" })))).includes(false))
    await sleep(10);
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
      summarize(`moving the vote of a killed ${role} vs. before`, ratios, {
        unit: "x",
        comparison: "atMost",
        required: 1 / 0.95,
      }),
    );
  }
}

/** Alternates between the two builds. */
async function compareRestarts({ directoryPrefix, quick, print }: BenchContext, against: string | undefined): Promise<void> {
  const homes = [HOME, ...(against === undefined ? [] : [createCheckoutHome(against, directoryPrefix)])];
  const compare = async (
    title: string,
    sides: readonly Deployment[],
    sample: (side: Deployment) => Promise<number>,
  ): Promise<void> => {
    const times = sides.map((): number[] => []);
    for (let left = quick ? 3 : 9; left > 0; left--)
      for (const [at, side] of sides.entries()) times[at]!.push(await sample(side));
    const [now, before] = times as [number[], number[] | undefined];
    print(
      `  ${title}: ${describe(now)}${before ? `; before ${describe(before)}; ${(median(now) / median(before)).toFixed(2)}x` : ""}`,
    );
  };
  print("\nAfter kill -9");
  for (const voters of [1, 2]) {
    const sides = await Promise.all(homes.map((home) => Deployment.start(directoryPrefix, voters, home)));
    for (const isMoved of [false, true])
      await compare(`restart of one of ${voters} at ${isMoved ? "a new" : "its"} address`, sides, (side) =>
        side.restart(isMoved),
      );
    for (const role of voters === 2 ? ROLES : []) {
      await compare(`failover of a pair's ${role}`, sides, async (side) => {
        await sleep(1_200 + 100 * Math.random());
        const pauseMs = await side.kill(role, (survivor) => survivor.request({ kind: "firstWrite" }));
        await untilVoter(await side.add());
        return pauseMs;
      });
    }
    await Promise.all(sides.map((side) => side.close()));
  }
}

/** Returns the parts of the benchmark, keyed by name. */
export function availability(context: BenchContext, against: string | undefined): Readonly<Record<string, () => Promise<void>>> {
  return {
    pair: () => measurePairFailover(context).then(() => measurePairThroughput(context)),
    restart: () => compareRestarts(context, against),
    vote: () => measureVoteMoves(context, against),
  };
}
