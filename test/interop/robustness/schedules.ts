/**
 * The fault schedules of the robustness rounds. Each breaks a cluster under load, and heals it.
 *
 * Random faults rarely open the windows in which a wrong commit or an unconfirmed read is visible. So the targeted schedules hold
 * a disk or a connection until they have observed the event that they need, and then send a probe. Each has a mutant.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { Cluster, Direction, Member } from "./cluster.ts";
import { PROBE_KEY, type Driver } from "./driver.ts";
import { pollUntil } from "./poll.ts";

/** How long a schedule waits for a response that only a faulty build would send. */
const WRONG_RESPONSE_WAIT_MS = 1_000;

export interface Round {
  readonly cluster: Cluster;
  readonly driver: Driver;
  readonly random: SimRandom;
}

/** An edit of dist/. `npm run check -- mutants` looks for the same text in `file`. */
export interface Mutant {
  readonly name: string;
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

export interface Schedule {
  readonly name: string;
  /** Whether the first member must lead, and keep its role without a quorum. */
  readonly pinsLeader?: boolean;
  /** A fault whose history the linearizability check must reject under this schedule. */
  readonly mutant?: Mutant;
  run(round: Round): Promise<void>;
}

/**
 * 1. A follower receives its client's write. Neither follower's disk has written it.
 * 2. Nothing from that follower reaches the leader any more. Its disk continues, so it commits the write by itself and responds.
 * 3. A client reads from the other follower. The leader has no acknowledgment of the write, but must make the read wait for it.
 */
async function readAheadOfLeaderCommit({ cluster, driver }: Round): Promise<void> {
  const [leader, writer, reader] = cluster.members as [Member, Member, Member];
  writer.holdDiskAt(PROBE_KEY);
  reader.holdDiskAt(PROBE_KEY);
  const write = driver.probe("put", writer);
  await waitUntilHeld(writer, write);
  await cluster.withFault({ kind: "held" }, [[writer, leader]], async () => {
    writer.releaseDisk();
    await write;
    await waitForWrongResponse(driver.probe("get", reader));
  });
  reader.releaseDisk();
}

/**
 * 1. One follower is cut off from the leader. The other receives its client's write, but its disk does not write it.
 * 2. Only the leader has the write, so nobody may acknowledge it. At the acknowledgment, if any, both are killed.
 * 3. The follower restarts, and the two followers elect a leader that has never seen the write. A client reads from them.
 */
async function killAtAcknowledgment({ cluster, driver }: Round): Promise<void> {
  const [leader, writer, isolated] = cluster.members as [Member, Member, Member];
  writer.holdDiskAt(PROBE_KEY);
  await cluster.withFault({ kind: "cut" }, [[leader, isolated]], async () => {
    const write = driver.probe("put", writer);
    await waitUntilHeld(writer, write);
    await waitForWrongResponse(write);
    await Promise.all([leader.kill(), writer.kill()]);
  });
  writer.releaseDisk();
  writer.start();
  await pollUntil(() => driver.probe("get", isolated));
  leader.start();
  await leader.waitUntilReady();
}

/**
 * 1. The leader's disk hangs, and the followers commit a write without it. The leader has now committed all that it has announced
 *    to them, so its reads wait for nothing but the confirmation of a quorum.
 * 2. The leader is cut off, and does not step down. The others elect a new one, which commits another write.
 * 3. A client reads from the deposed leader.
 */
async function readFromDeposedLeader({ cluster, driver }: Round): Promise<void> {
  const [leader, follower] = cluster.members as [Member, Member];
  leader.holdDiskAt(PROBE_KEY);
  await driver.probe("put", leader);
  await cluster.withFault({ kind: "cut" }, cluster.directionsOf(leader), async () => {
    await pollUntil(() => driver.probe("put", follower));
    await waitForWrongResponse(driver.probe("get", leader));
  });
  leader.releaseDisk();
}

/** Waits until a write has reached the member's disk, or has failed on its way there. */
async function waitUntilHeld(member: Member, write: Promise<boolean>): Promise<void> {
  let hasEnded = false;
  const onEnd = (): void => void (hasEnded = true);
  write.then(onEnd, onEnd);
  await pollUntil(() => member.isDiskHeld || hasEnded);
}

/** The probe stays in flight after the wait, and its eventual response is in the history too. */
async function waitForWrongResponse(probe: Promise<boolean>): Promise<void> {
  await Promise.race([probe, sleep(WRONG_RESPONSE_WAIT_MS)]);
}

/** Waits for longer than the election timeout. */
function outlastElection({ random }: Round): Promise<void> {
  return sleep(random.between(2_000, 3_500));
}

async function kill(round: Round, victims: readonly Member[]): Promise<void> {
  await Promise.all(victims.map((victim) => victim.kill()));
  await outlastElection(round);
  for (const victim of victims) victim.start();
  await Promise.all(victims.map((victim) => victim.waitUntilReady()));
}

async function pause(round: Round, victim: Member): Promise<void> {
  victim.signal("SIGSTOP");
  await outlastElection(round);
  victim.signal("SIGCONT");
}

function isolate(round: Round, victim: Member): Promise<void> {
  const { cluster, random } = round;
  const kind = random.chance(0.5) ? "held" : "cut";
  return cluster.withFault({ kind }, cluster.directionsOf(victim), () => outlastElection(round));
}

async function isolateLeaderOneWay(round: Round): Promise<void> {
  const { cluster, random } = round;
  const leader = await cluster.waitForLeader();
  const isInbound = random.chance(0.5);
  const directions = cluster.othersOf(leader).map((other): Direction => (isInbound ? [other, leader] : [leader, other]));
  await cluster.withFault({ kind: "held" }, directions, () => outlastElection(round));
}

async function removeAndRejoin(round: Round): Promise<void> {
  const { cluster } = round;
  const victim = pickMember(round);
  await cluster.remove(victim);
  await victim.wipe();
  const peerUrls = cluster.othersOf(victim).map(({ peerUrl }) => peerUrl);
  victim.start([`--join=${peerUrls.join(",")}`]);
  await cluster.waitForPromotion(victim);
}

async function wipeAndRejoin(round: Round): Promise<void> {
  const { cluster } = round;
  const victim = pickMember(round);
  await victim.wipe();
  victim.start([cluster.initialCluster, "--if-wiped=replace"]);
  await cluster.waitForPromotion(victim);
}

function pickMember({ cluster, random }: Round): Member {
  return random.pick(cluster.members);
}

/** A short run takes the first few, so the targeted schedules come first. */
export const SCHEDULES: readonly Schedule[] = [
  {
    name: "a read between a follower's commit and the leader's",
    pinsLeader: true,
    run: readAheadOfLeaderCommit,
    mutant: {
      name: "a read does not cover what a follower may have committed",
      file: "core/raft/follower-commit.ts",
      find: "state.minReadIndex = Math.max(state.minReadIndex, index);",
      replace: "",
    },
  },
  {
    name: "kill -9 of the leader and a follower at the acknowledgment",
    pinsLeader: true,
    run: killAtAcknowledgment,
    mutant: {
      name: "a follower commits entries that it has not synced",
      file: "core/raft/follower-commit.ts",
      find: "state.leaderDurableIndex, log.persistedIndex",
      replace: "state.leaderDurableIndex, log.lastIndex",
    },
  },
  {
    name: "a read from a deposed leader",
    pinsLeader: true,
    run: readFromDeposedLeader,
    mutant: {
      name: "a leader reads without confirming its quorum",
      file: "core/raft/read-index.ts",
      find: "else startRound(state, batches);",
      replace: "else for (const batch of batches) completeWithoutRound(state, batch);",
    },
  },
  { name: "kill -9 of the leader", run: async (round) => kill(round, [await round.cluster.waitForLeader()]) },
  { name: "member replacement", run: removeAndRejoin },
  { name: "pause of the leader", run: async (round) => pause(round, await round.cluster.waitForLeader()) },
  { name: "partition of the leader", run: async (round) => isolate(round, await round.cluster.waitForLeader()) },
  { name: "kill -9 of all", run: (round) => kill(round, round.cluster.members) },
  { name: "one-way partition of the leader", run: isolateLeaderOneWay },
  { name: "pause", run: (round) => pause(round, pickMember(round)) },
  { name: "replacement of a wiped member", run: wipeAndRejoin },
  { name: "kill -9", run: (round) => kill(round, [pickMember(round)]) },
  { name: "partition", run: (round) => isolate(round, pickMember(round)) },
  { name: "kill -9 of a majority", run: (round) => kill(round, round.cluster.othersOf(pickMember(round))) },
];
