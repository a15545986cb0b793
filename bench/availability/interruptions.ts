/**
 * Measures the impact on callers when a member stops, crashes or joins. The load is a closed loop,
 * so a pause is measured as the maximum latency across all callers.
 */
import { rmSync } from "node:fs";
import path from "node:path";
import type { BenchContext } from "../context.ts";
import { createMembers, startEngine } from "../harness/engine.ts";
import type { LoadResult } from "../harness/load.ts";
import { median, round, summarize } from "../report.ts";
import type { Member, Members } from "../harness/protocol.ts";

const KEYS = 1_000;
/** Total number of callers in a load spread over several members. */
const CLIENTS = 100;
/** How long the callers run before a member is disrupted. */
const LEAD_IN_MS = 1_000;
const POLL_MS = 20;

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** Kills the leader with SIGKILL and measures the time until another member acknowledges a write. */
export async function measureFailover({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const kills = quick ? 5 : 50;
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: 0 });
  const times: number[] = [];
  for (let trial = 0; trial < kills; trial += 1) {
    const leader = await cluster.leader();
    const others = await cluster.followers();
    await Promise.all(others.map((member) => member.request({ kind: "firstWrite" })));
    const killedAtMs = Number(process.hrtime.bigint() / 1000n) / 1000;
    await leader.kill();
    const { atMs } = await Promise.race(
      others.map((member) => member.request<{ readonly atMs: number }>({ kind: "firstWrite" })),
    );
    times.push(atMs - killedAtMs);
    await leader.start();
    await leader.request({ kind: "firstWrite" });
  }
  await cluster.close();
  print(`\nFailover after kill -9, from the kill to the first acknowledged write, default settings, ${kills} trials`);
  print(`  median ${round(median(times))} ms, best ${round(Math.min(...times))} ms, worst ${round(Math.max(...times))} ms`);
  goals.push(summarize("failover after kill -9", times, { unit: "ms", required: 400, comparison: "atMost" }));
  goals.push(
    summarize("failover after kill -9, worst", [Math.max(...times)], { unit: "ms", required: 4_000, comparison: "atMost" }),
  );
}

/** Restarts one member while callers write through the others. */
async function restart(cluster: Members, member: Member): Promise<{ readonly pauseMs: number; readonly failures: number }> {
  const others = cluster.nodes.filter((other) => other !== member);
  const write = (seconds: number): Promise<readonly LoadResult[]> =>
    Promise.all(
      others.map((other) =>
        other.request<LoadResult>({ kind: "load", operation: "put", clients: CLIENTS / others.length, seconds, keys: KEYS }),
      ),
    );
  // JIT warm-up.
  await write(LEAD_IN_MS / 1_000);
  // The callers keep writing, in fixed-length rounds, until the member is back.
  const results: LoadResult[] = [];
  let isBack = false;
  const writing = (async () => {
    while (!isBack) results.push(...(await write((2 * LEAD_IN_MS) / 1_000)));
  })();
  await sleep(LEAD_IN_MS);
  await member.close();
  await member.start();
  await member.request({ kind: "leader" });
  isBack = true;
  await writing;
  return {
    pauseMs: Math.max(...results.map(({ maxUs }) => maxUs / 1_000)),
    failures: results.reduce((sum, { failures }) => sum + failures, 0),
  };
}

/** Closes the leader while callers write through the other two members. */
export async function measureLeaderShutdown({ directoryPrefix, quick, goals }: BenchContext): Promise<void> {
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: KEYS });
  const pauses: number[] = [];
  const failures: number[] = [];
  for (let trial = 0; trial < (quick ? 3 : 10); trial += 1) {
    const result = await restart(cluster, await cluster.leader());
    pauses.push(result.pauseMs);
    failures.push(result.failures);
  }
  await cluster.close();
  const name = `leader shutdown, ${CLIENTS} writers`;
  goals.push(summarize(`${name}: max latency`, pauses, { unit: "ms", required: 300, comparison: "atMost" }));
  goals.push(summarize(`${name}: failed calls in all trials`, [sum(failures)], { unit: "", required: 0, comparison: "atMost" }));
}

/** Restarts all three members, one after another. */
export async function measureRollingRestart({ directoryPrefix, quick, goals }: BenchContext): Promise<void> {
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: KEYS });
  const pauses: number[] = [];
  const failures: number[] = [];
  for (let trial = 0; trial < (quick ? 1 : 5); trial += 1) {
    const results = [];
    for (const member of cluster.nodes) results.push(await restart(cluster, member));
    pauses.push(sum(results.map(({ pauseMs }) => pauseMs)));
    failures.push(sum(results.map((result) => result.failures)));
  }
  await cluster.close();
  const name = `rolling restart of three nodes, ${CLIENTS} writers`;
  goals.push(summarize(`${name}: total pause`, pauses, { unit: "ms", required: 1_000, comparison: "atMost" }));
  goals.push(summarize(`${name}: failed calls in all trials`, [sum(failures)], { unit: "", required: 0, comparison: "atMost" }));
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

/** Adds two nodes to a single node with many keys, and measures the time until all three are voters. */
export async function measureJoin({ directoryPrefix, quick, goals }: BenchContext): Promise<void> {
  const keys = quick ? 20_000 : 100_000;
  const times: number[] = [];
  for (let trial = 0; trial < (quick ? 1 : 5); trial += 1) {
    const cluster = await createMembers({ directoryPrefix, nodes: 3, isGrowing: true });
    const [first, ...others] = cluster.nodes;
    await first!.start();
    await first!.request({ kind: "fill", keys });
    const startedAt = performance.now();
    await Promise.all(others.map((other) => other.start()));
    while ((await first!.request<number>({ kind: "voters" })) < 3) await sleep(POLL_MS);
    times.push(performance.now() - startedAt);
    await cluster.close();
  }
  const name = `two nodes join one with ${keys.toLocaleString("en")} keys of 256 bytes: time until all are voters`;
  goals.push(summarize(name, times, { unit: "ms", required: 5_000, comparison: "atMost" }));
}

/**
 * Wipes a follower's disk so that it must catch up from a snapshot. Measures how long that takes,
 * and write throughput during the transfer.
 */
export async function measureSnapshotTransfer({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const megabytes = quick ? 100 : 1_000;
  const valueBytes = 10_000;
  const cluster = await createMembers({
    directoryPrefix,
    nodes: 3,
    engine: { ifWiped: "replace", limits: { maxDataBytes: 2 ** 31 } },
  });
  await cluster.start();
  const leader = await cluster.leader();
  await leader.request({ kind: "fill", keys: (megabytes * 1e6) / valueBytes, valueBytes });
  // Overwrites a few keys so that the data size stays constant.
  const write = async (): Promise<number> => {
    const load = { kind: "load", operation: "put", clients: CLIENTS, keys: KEYS, seconds: quick ? 1 : 3 } as const;
    const { operations, seconds } = await leader.request<LoadResult>(load);
    return operations / seconds;
  };
  await write();
  const baseline = [await write(), await write(), await write()];
  const follower = cluster.nodes.find((member) => member !== leader);
  await follower!.kill();
  rmSync(path.join(cluster.directory, follower!.name), { recursive: true, force: true });
  const duringTransfer: number[] = [];
  const startedAt = performance.now();
  let elapsedMs = Number.NaN;
  const catchingUp = (async () => {
    await follower!.start();
    await follower!.request({ kind: "leader" });
    elapsedMs = performance.now() - startedAt;
  })();
  while (Number.isNaN(elapsedMs)) duringTransfer.push(await write());
  await catchingUp;
  await cluster.close();
  const name = `a follower receives a ${megabytes.toLocaleString("en")} MB snapshot`;
  const ratios = duringTransfer.map((perSecond) => perSecond / median(baseline));
  print(
    `\nWrite throughput while ${name}, relative to baseline, per round: ${ratios.map((ratio) => ratio.toFixed(2)).join(" ")}`,
  );
  goals.push(summarize(`${name}: write throughput vs. baseline`, ratios, { unit: "x", required: 0.7, comparison: "atLeast" }));
  goals.push(summarize(`${name}: time until it is a voter`, [elapsedMs], { unit: "ms", required: 60_000, comparison: "atMost" }));
}
