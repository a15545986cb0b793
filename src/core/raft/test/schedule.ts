/**
 * Runs a seeded random schedule on a TestCluster. Messages are lost, duplicated and reordered,
 * disks lag, crashes lose unpersisted state, clocks drift, and machines are suspended, alongside
 * membership changes, leadership transfers and snapshots. Invariants are checked after each
 * iteration. Finally, all faults are healed and the cluster must make progress.
 */
import assert from "node:assert/strict";
import type { Raft } from "../raft.ts";
import { createConfiguration, memberIdOf, letterOf, memberRecord, TestCluster, TIMING, type TestMember } from "./cluster.ts";
import { Invariants } from "./invariants.ts";

const LETTERS = "ABCDE";

export interface Schedule {
  readonly voters: string;
  readonly seed: number;
  readonly operations: number;
  /** Whether members keep concluding, rightly or not, that their leader is down. */
  readonly suspectsLeader?: boolean;
}

export interface ScheduleOutcome {
  readonly committed: number;
  readonly changes: number;
  readonly reads: number;
  readonly leases: number;
}

/** Relative frequency of each operation in an average schedule. */
const WEIGHTS = {
  deliver: 60,
  deliverMany: 20,
  repeat: 2,
  lose: 2,
  cut: 2,
  persist: 60,
  tick: 12,
  wait: 1,
  propose: 12,
  read: 6,
  crash: 1,
  restart: 2,
  bounce: 1,
  apply: 4,
  snapshot: 2,
  sendSnapshot: 3,
  readLog: 6,
  change: 1,
  transfer: 1,
  unreachable: 1,
};
type Operation = keyof typeof WEIGHTS;
const WEIGHT_FACTORS: readonly number[] = [0, 0.4, 1, 1, 4];
const MANDATORY: readonly Operation[] = ["deliver", "deliverMany", "persist", "restart", "tick"];

interface PendingRead {
  readonly member: TestMember;
  /** The highest commit index of any member when the read was requested. */
  readonly committed: number;
}

/** The seeded xorshift source of all random choices in a schedule. */
class SeededRandom {
  #state: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed + 1, 0x9e3779b1) | 1;
  }

  below(limit: number): number {
    this.#state ^= this.#state << 13;
    this.#state ^= this.#state >>> 17;
    this.#state ^= this.#state << 5;
    return Math.floor(((this.#state >>> 0) / 2 ** 32) * limit);
  }

  pick<T>(items: readonly T[]): T | undefined {
    return items[this.below(items.length)];
  }
}

/** Runs a schedule and throws if a property is violated. `raft` replaces the shipped implementation. */
export function runSchedule(schedule: Schedule, raft?: typeof Raft): ScheduleOutcome {
  const { voters, seed, operations, suspectsLeader = false } = schedule;
  const random = new SeededRandom(seed);
  const timeoutRandom = new SeededRandom(seed + 1);
  const cluster = new TestCluster({
    letters: LETTERS,
    configuration: createConfiguration({ voters }),
    timing: { ...TIMING, batchDelayMs: seed % 2 === 0 ? 0 : 20 },
    limits: {
      maxEntriesInMemoryBytes: 400,
      maxInflightMessages: 4,
      maxInflightBytes: 2_000,
      maxAppendBytes: 200,
      maxUncommittedBytes: 2_000,
    },
    random: () => () => timeoutRandom.below(2 ** 32),
    raft,
  });
  const invariants = new Invariants(cluster);
  const pendingReads = new Map<number, PendingRead>();
  const members = [...cluster.members.values()];
  let proposals = 0;
  let changes = 0;
  let reads = 0;
  let readsServed = 0;
  const cutRoutes = new Set<string>();

  const collectReads = (): void => {
    for (const member of members) {
      for (const { requestId, index } of member.reads.splice(0)) {
        const read = pendingReads.get(requestId);
        pendingReads.delete(requestId);
        if (read === undefined || index === undefined) continue;
        readsServed++;
        assert.ok(index <= invariants.committedIndex, `a read on ${read.member.letter} got the uncommitted index ${index}`);
        assert.ok(
          index >= read.committed,
          `a read on ${read.member.letter} got index ${index} after ${read.committed} was committed`,
        );
      }
    }
  };

  const leaderOrAny = (up: readonly TestMember[]): TestMember | undefined => random.pick(cluster.leaders()) ?? random.pick(up);
  const delay = (ms: number): void => {
    const suspended = random.below(12) === 0 ? random.pick(members) : undefined;
    for (const [i, member] of members.entries()) {
      const { leader } = member.raft;
      if (suspectsLeader && leader !== undefined && random.below(3) === 0) member.raft.onRedialFailed(leader);
      // A suspended machine's monotonic clock stops, and its wall clock jumps.
      if (member === suspended) member.wallOffset += ms;
      // Clock rates differ by less than the drift that leases allow for. One time in ten, the
      // member does not run at the new time yet, like a stopped process.
      else if (random.below(10) === 0) member.now += ms * (0.97 + 0.015 * i);
      else member.advance(ms * (0.97 + 0.015 * i));
    }
  };

  const handlers: Record<Operation, (up: readonly TestMember[]) => void> = {
    deliver: () => {
      // Favor the oldest messages so that the cluster makes progress.
      const at = random.below(4) > 0 ? random.below(Math.min(6, cluster.messages.length)) : random.below(cluster.messages.length);
      const [message] = cluster.messages.splice(at, 1);
      if (message !== undefined && !cutRoutes.has(message.from + message.to)) cluster.deliver(message);
    },
    deliverMany: () => {
      for (let count = random.below(20); count > 0; count--) {
        const message = cluster.messages.shift();
        if (message !== undefined && !cutRoutes.has(message.from + message.to)) cluster.deliver(message);
      }
    },
    repeat: () => {
      const message = random.pick(cluster.messages);
      if (message !== undefined) cluster.messages.push(message);
    },
    lose: () => {
      if (random.below(4) === 0) cluster.messages = [];
      else cluster.messages.splice(random.below(cluster.messages.length), 1);
    },
    cut: (up) => {
      // Connections are cut in one or both directions, and later healed.
      const [from, to] = [leaderOrAny(up), random.pick(members)];
      if (random.below(3) === 0) cutRoutes.clear();
      else if (from !== undefined && to !== undefined) {
        if (random.below(3) > 0) cutRoutes.add(from.id + to.id);
        if (random.below(3) > 0) cutRoutes.add(to.id + from.id);
      }
    },
    persist: (up) => {
      const writer = random.pick(up.filter(({ disk }) => disk.queue.length > 0));
      for (let count = 1 + random.below(3); count > 0; count--) writer?.persist();
    },
    tick: () => delay(random.below(120)),
    wait: () => delay(random.below(1_500)),
    propose: () => {
      // Most writes are forwarded by another member, which may then commit them by itself.
      random.pick(cluster.leaders())?.propose(`p${++proposals}`, members[proposals % members.length]!.id);
    },
    read: (up) => {
      const member = random.pick(up);
      if (member === undefined) return;
      pendingReads.set(++reads, { member, committed: invariants.committedIndex });
      member.beginIteration();
      member.raft.requestRead(reads, reads % 2 === 0);
      member.endIteration();
    },
    crash: (up) => {
      if (up.length > 2) random.pick(up)?.crash();
    },
    restart: () => {
      const down = random.pick(members.filter((member) => !member.isUp));
      down?.restart();
      down?.endIteration();
    },
    bounce: (up) => {
      const member = random.pick(up);
      member?.crash();
      member?.restart();
      member?.endIteration();
    },
    apply: (up) => random.pick(up)?.apply(),
    snapshot: (up) => {
      const member = random.pick(up);
      if (member === undefined || member.disk.queue.length > 0) return;
      const { disk, raft } = member;
      const snapshotIndex = Math.min(disk.lastIndex, raft.commitIndex);
      if (snapshotIndex <= disk.base.lastIncludedIndex || snapshotIndex < disk.firstIndex) return;
      member.apply();
      member.snapshot(
        snapshotIndex,
        random.below(2) === 0 ? snapshotIndex : disk.firstIndex - 1 + random.below(snapshotIndex - disk.firstIndex + 2),
      );
    },
    sendSnapshot: () => {
      if (cluster.snapshots.length > 0) cluster.deliverSnapshot(random.below(cluster.snapshots.length));
    },
    readLog: (up) => {
      random.pick(up.filter(({ logReads }) => logReads.length > 0))?.serveLogRead();
    },
    change: () => {
      const leader = random.pick(cluster.leaders());
      if (leader === undefined) return;
      leader.beginIteration();
      const assignments = [...LETTERS].map((letter) => ({ letter, role: random.below(3) }));
      const change = {
        voters: assignments.filter(({ role }) => role === 0).map(({ letter }) => memberIdOf(letter)),
        learners: assignments.filter(({ role }) => role === 1).map(({ letter }) => memberIdOf(letter)),
        members: assignments.filter(({ role }) => role < 2).map(({ letter }) => memberRecord(letter)),
      };
      if (leader.raft.proposeConfiguration(change) === undefined) changes++;
      leader.endIteration();
    },
    transfer: () => {
      const leader = random.pick(cluster.leaders());
      leader?.beginIteration();
      leader?.raft.transferLeadership(random.pick([undefined, ...members.map(({ id }) => id)]));
      leader?.endIteration();
    },
    unreachable: (up) => {
      const [member, peer] = [random.pick(up), random.pick(members)];
      member?.beginIteration();
      if (peer !== undefined) member?.raft.onUnreachable(peer.id);
      member?.endIteration();
    },
  };

  // Each schedule has its own weights, so an operation that is rare in one is frequent in another.
  const names: Operation[] = [];
  for (const [name, weight] of Object.entries(WEIGHTS) as [Operation, number][]) {
    const times = MANDATORY.includes(name)
      ? weight
      : Math.round(weight * (WEIGHT_FACTORS[random.below(WEIGHT_FACTORS.length)] as number));
    for (let count = 0; count < times; count++) names.push(name);
  }
  for (let count = 0; count < operations; count++) {
    handlers[random.pick(names) as Operation](members.filter((member) => member.isUp));
    collectReads();
  }
  invariants.checkLogMatching();

  // The healed cluster must elect a leader and commit an entry, and every member must receive all
  // entries.
  for (const member of members) {
    if (!member.isUp) member.restart();
    member.endIteration();
  }
  let proposed = false;
  for (let round = 0; round < 400; round++) {
    cluster.advance(50);
    cluster.settle();
    const [leader] = cluster.leaders();
    if (leader !== undefined && !proposed && leader.raft.ready) proposed = leader.propose("last") !== undefined;
    collectReads();
    const configuredMembers = leader?.raft.configuration.members.map(({ id }) => cluster.member(letterOf(id)));
    const isCaughtUp =
      configuredMembers?.every(({ raft }) => leader !== undefined && raft.commitIndex === leader.raft.lastIndex) === true;
    if (proposed && isCaughtUp && cluster.leaders().length === 1 && leader?.raft.configuration.outgoing.length === 0) break;
    assert.ok(round < 399, `the healed cluster makes progress: ${members.map(formatStatus).join("; ")}`);
  }
  invariants.checkLogMatching();
  return { committed: invariants.committedIndex, changes, reads: readsServed, leases: invariants.leases };
}

function formatStatus({ letter, raft }: TestMember): string {
  const { role, term, firstIndex, lastIndex, commitIndex, configuration } = raft;
  const voters = configuration.incoming.map(letterOf).join("");
  return `${letter} ${role} term ${term} log ${firstIndex}-${lastIndex} commit ${commitIndex} voters ${voters}`;
}
