/** Deployments with one slow part. docs/performance.md#one-slow-part has the method. */
import assert from "node:assert/strict";
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import { assertServed, createOutcome, GRACE_MS, INTERMITTENT_MS, type SlowCase, type SlowOutcome } from "./slow-cases.ts";
import { call, deployVoters, followerOf } from "./availability-scenarios.ts";
import type { SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

const TICK_MS = 250;
/** The calls of each tick. The two writes start together, or they would meet different phases of a periodic delay. */
const PROBES = [["put", "cacheSet"], ["get"]] as const;

async function deployIdle(replicas: number, seed: number): Promise<SimDeployment> {
  const options = { ...withBucket(seed), synchronousForMs: 1, maxRequestGapMs: 2_000, release: "only" };
  const deployment = await deployVoters(replicas, options);
  deployment.isIdle = true;
  await deployment.scheduler.advance(1_000);
  return deployment;
}

function setDelay(deployment: SimDeployment, { disk, name, process }: SimReplica, part: SlowCase["part"], delayMs: number): void {
  const { network, bucket, scheduler } = deployment;
  if (part === "disk") disk.speed = delayMs === 0 ? HEALTHY_DISK : { ...HEALTHY_DISK, syncMs: delayMs };
  else if (part === "store") bucket.extraLatencyOf.set(process, delayMs);
  else if (part === "network") {
    const link = delayMs === 0 ? HEALTHY_LINK : { ...HEALTHY_LINK, delayMinMs: delayMs, delayMaxMs: delayMs };
    for (const other of deployment.running.filter((replica) => replica.name !== name)) {
      network.setLinkFaults(name, other.name, link);
      network.setLinkFaults(other.name, name, link);
    }
  } else if (delayMs > 0 && !process.isPaused) {
    // A simulated process has one thread, so all of its event loops stop. It runs again until the next tick.
    process.pause();
    scheduler.after(delayMs + 1, () => process.resume());
  }
}

export async function runSlowCase({ replicas, part, role, delayMs, pattern }: SlowCase, seed: number): Promise<SlowOutcome> {
  const deployment = await deployIdle(replicas, seed);
  const { scheduler } = deployment;
  const slow = role === "leader" ? deployment.leader : followerOf(deployment);
  const outcome = createOutcome();
  const isReady = ({ engine, process }: SimReplica): boolean => !process.isPaused && engine!.health().ready;
  const probe = async (replica: SimReplica, kind: (typeof PROBES)[number][number], atMs: number): Promise<void> => {
    const [startedAt, engine, counts] = [scheduler.now, replica.engine!, atMs >= GRACE_MS && isReady(replica)];
    try {
      if (kind === "get") await Promise.all([engine.get("probe"), engine.cache("probe").get("read")]);
      else await (kind === "put" ? engine.put("probe", "") : engine.cache("probe").set("written", 1));
      if (counts) outcome.successes++;
      if (counts && replica !== slow && kind !== "get") outcome.latenciesMs[kind].push(scheduler.now - startedAt);
      // A slow network between two replicas belongs to both, and either may win the tiebreak.
      const isHealthy = replica !== slow || (replicas === 2 && part === "network");
      if (counts && isHealthy) outcome.slowestMs = Math.max(outcome.slowestMs, Math.ceil(scheduler.now - startedAt));
    } catch (error) {
      // A process that is paused responds to no health check.
      const wasPaused = part === "event loop" && replica === slow && delayMs >= 1_000;
      if (counts && isReady(replica) && !wasPaused)
        outcome.failures.push(`at ${atMs} ms on the ${replica === slow ? "slow" : "healthy"} one: ${String(error)}`);
    }
  };
  for (let atMs = 0, unreadyMs = 0; atMs < 3 * GRACE_MS + 2 * delayMs; atMs += TICK_MS) {
    for (const replica of deployment.running.filter(({ process }) => !process.isPaused))
      for (const kind of PROBES[(atMs / TICK_MS) % PROBES.length]!)
        replica.process.deliver(() => void probe(replica, kind, atMs));
    const isAnyReady = deployment.running.some(({ engine }) => engine!.health().ready);
    unreadyMs = atMs < GRACE_MS || isAnyReady ? 0 : unreadyMs + TICK_MS;
    outcome.unreadyMs = Math.max(outcome.unreadyMs, unreadyMs);
    setDelay(deployment, slow, part, pattern === "steady" || atMs % (2 * INTERMITTENT_MS) < INTERMITTENT_MS ? delayMs : 0);
    await scheduler.advance(TICK_MS);
  }
  return outcome;
}

export const SCENARIOS: Scenarios = {
  "a pair goes on without a follower whose syncs take three seconds": async (seed) =>
    assertServed(await runSlowCase({ replicas: 2, part: "disk", role: "follower", delayMs: 3_000, pattern: "steady" }, seed)),

  "a replica whose calls take too long to reach the leader is not ready": async (seed) =>
    assertServed(await runSlowCase({ replicas: 3, part: "network", role: "follower", delayMs: 3_000, pattern: "steady" }, seed)),

  "a slow follower that keeps reading a cache does not delay the others' writes to it": async (seed) => {
    for (const replicas of [2, 3]) {
      const slowCase = { replicas, part: "network", role: "follower", delayMs: 1_000, pattern: "steady" } as const;
      assertServed(await runSlowCase(slowCase, seed), slowCase);
    }
  },

  "a slow follower gets its vote back only once it keeps up, even in an idle cluster": async (seed) => {
    const deployment = await deployIdle(2, seed);
    const [leader, slow] = [deployment.leader, followerOf(deployment)];
    const countVoters = (): number => leader.raft()!.configuration.incoming.length;
    setDelay(deployment, slow, "disk", 3_000);
    for (let count = 0; count < 3; count++) await call(deployment, leader, () => leader.engine!.put("probe", ""));
    await deployment.until("it has lost its vote", () => countVoters() === 1, 1_000);
    for (let atMs = 0; atMs < 40_000; atMs += TICK_MS) {
      await deployment.scheduler.advance(TICK_MS);
      assert.equal(countVoters(), 1, "its vote flaps");
    }
    setDelay(deployment, slow, "disk", 0);
    await deployment.until("it votes again", () => countVoters() === 2, 12_000);
  },

  "a replica whose delay comes and goes does not get its vote back each time": async (seed) => {
    for (const part of ["disk", "network", "event loop"] as const)
      for (const healthyMs of [0, INTERMITTENT_MS]) {
        const deployment = await deployIdle(2, seed);
        const slow = followerOf(deployment);
        deployment.isIdle = false;
        let [returns, wasPair] = [0, true];
        for (let atMs = 0; atMs < 50_000; atMs += TICK_MS) {
          setDelay(deployment, slow, part, atMs % (INTERMITTENT_MS + healthyMs) < INTERMITTENT_MS ? 3_000 : 0);
          await deployment.scheduler.advance(TICK_MS);
          const isPair = deployment.running.every(({ raft }) => raft()!.configuration.incoming.length === 2);
          if (isPair && !wasPair) returns++;
          wasPair = isPair;
        }
        // Either replica may win a tiebreak, and each takes its first one for a mere partition.
        assert.ok(returns <= 3, `its vote flaps: it returned ${returns} times despite its ${part}`);
      }
  },

  "a backup that lags behind a slow store says so": async (seed) => {
    const deployment = await deployIdle(2, seed);
    const { leader } = deployment;
    setDelay(deployment, leader, "store", 10_000);
    await call(deployment, leader, () => leader.engine!.put("probe", ""));
    await deployment.until("it warns", () => leader.complaints.some((line) => line.includes("the backup is lagging")), 7_000);
    const { warnings } = await call(deployment, leader, () => leader.engine!.maintenance.status());
    assert.match(warnings.join(), /lacks writes that are more than 5000 ms old/);
  },
};
