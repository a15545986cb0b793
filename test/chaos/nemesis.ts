/**
 * Injects faults into a multi-process cluster. Three nemeses run concurrently, so that their faults
 * overlap: one targets processes and disks, one targets the network, and one changes the
 * membership, which sends snapshots to new members. In a mixed cluster, a fourth swaps record stores.
 * Because snapshot transfers are brief, half of
 * the faults wait for one to start.
 *
 * The seed determines the faults, their durations and their targets. Client and OS scheduling still
 * differ from run to run.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { MembershipReport, ChangeCommand } from "./member-protocol.ts";
import type { ChaosMember, ChaosMembers, DiskFault } from "./members.ts";
import type { PeerNetworkFault } from "./network.ts";

/** Maximum pause between two faults of the same kind. */
const PAUSE_MS_MAX = 1_500;
/** How long the next fault waits for a snapshot or a leader. */
const TRIGGER_WAIT_MS_MAX = 4_000;
const FAULT_MS_MIN = 100;
const FAULT_MS_MAX = 4_000;
/** How long the next membership change waits for a new or wiped member to become ready. */
const CATCH_UP_MS = 15_000;
/** Removals never shrink the cluster below this size. */
const MEMBERS_MIN = 3;
/** A kill comes up to this long after a move has begun. */
const SWAP_KILL_MS_MAX = 150;
const POLL_INTERVAL_MS = 20;

/** Injects a fault, waits, and heals it. Resolves to false if it could not be injected. */
type Fault = (random: SimRandom, ms: number) => Promise<boolean>;

/** An injected fault, and what it overlapped with. */
export interface FaultRecord {
  readonly kind: string;
  readonly overlappedChange: boolean;
  readonly overlappedSnapshot: boolean;
}

export class Nemesis {
  readonly injected: FaultRecord[] = [];
  /** Number of membership changes started and finished, successfully or not. */
  readonly #changeCounts = { begun: 0, ended: 0 };
  readonly #members: ChaosMembers;
  readonly #random: SimRandom;
  readonly #log: (text: string) => void;
  /** The most recently wiped member, until it is ready again. */
  #wiped: ChaosMember | undefined;
  #isStopped = false;
  #running: Promise<unknown> = Promise.resolve();

  readonly #processFaults: Readonly<Record<string, Fault>> = {
    "kill -9": async (random, ms) => this.#kill([this.#pickVictim(random)], ms),
    "kill -9 of the leader": async (random, ms) => this.#kill([this.#pickLeader(random)], ms),
    "kill -9 of a majority": async (random, ms) => {
      const { wanted } = this.#members;
      return this.#kill(random.shuffle(wanted).slice(0, (wanted.length >> 1) + 1), ms);
    },
    "kill -9 of all": async (_, ms) => this.#kill(this.#members.wanted, ms),
    pause: async (random, ms) => this.#pause(this.#pickVictim(random), ms),
    "pause of the leader": async (random, ms) => this.#pause(this.#pickLeader(random), ms),
    "slow disk": async (random, ms) => this.#injectDiskFault("slow", { random, ms, syncMs: 5 + random.below(100) }),
    "stalled disk": async (random, ms) => this.#injectDiskFault("stall", { random, ms, syncMs: 500 + random.below(3_000) }),
    "full disk": async (random, ms) => this.#injectDiskFault("full", { random, ms, syncMs: 0 }),
    "failing disk": async (random, ms) => this.#injectDiskFault("failing", { random, ms, syncMs: 0 }),
  };

  readonly #networkFaults: Readonly<Record<string, Fault>> = {
    "partition in halves": async (random, ms) => this.#partition(this.#splitInHalves(random), random, ms),
    "partition, leader alone": async (random, ms) => {
      const { name } = this.#pickLeader(random);
      return this.#partition((from, to) => from === name || to === name, random, ms);
    },
    "partition, one way": async (random, ms) => {
      const { name } = this.#pickLeader(random);
      const isInbound = random.chance(0.5);
      return this.#injectNetworkFault({ kind: "held" }, (from, to) => (isInbound ? to : from) === name, ms);
    },
    "partition with a bridge": async (random, ms) => {
      const { name } = random.pick(this.#members.wanted);
      const isCut = this.#splitInHalves(random, name);
      return this.#partition((from, to) => from !== name && to !== name && isCut(from, to), random, ms);
    },
    "slow links": async (random, ms) =>
      this.#injectNetworkFault({ kind: "slow", delayMs: 5 + random.below(200) }, () => true, ms),
    "reset links": async () => this.#resetConnections(),
  };

  readonly #membershipFaults: Readonly<Record<string, Fault>> = {
    join: async () => this.#join(),
    remove: async (random) => this.#remove(random, "remove"),
    leave: async (random) => this.#remove(random, "leave"),
    "wiped disk": async (random) => this.#wipe(random),
    demote: async (random) => this.#change("demote", random.pick(this.#members.wanted)),
    promote: async (random) => this.#change("promote", random.pick(this.#members.wanted)),
    "move of the leader": async (random) => this.#change("moveLeader", random.pick(this.#members.wanted)),
  };

  readonly #swapFaults: Readonly<Record<string, Fault>> = {
    swap: async (random) => this.#swap(random, false),
    "swap with a kill -9": async (random) => this.#swap(random, true),
  };

  constructor(members: ChaosMembers, { random, log }: { readonly random: SimRandom; readonly log: (text: string) => void }) {
    this.#members = members;
    this.#random = random;
    this.#log = log;
  }

  start({ hasSwaps = false }: { readonly hasSwaps?: boolean } = {}): void {
    this.#running = Promise.all([
      this.#runLoop(this.#processFaults),
      this.#runLoop(this.#networkFaults),
      this.#runLoop(this.#membershipFaults),
      hasSwaps && this.#runLoop(this.#swapFaults),
    ]);
  }

  /** Injects one process or link fault for `ms`. Resolves with false if it could not begin. */
  inject(kind: string, ms: number): Promise<boolean> {
    return (this.#processFaults[kind] ?? this.#networkFaults[kind])!(this.#random, ms);
  }

  /** Resolves once all faults have healed. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  async #runLoop(faults: Readonly<Record<string, Fault>>): Promise<void> {
    // Every kind runs once before any repeats. The first membership change is a join, so that even
    // a short run transfers a snapshot.
    const names = Object.keys(faults);
    const kinds = this.#random.split(`order of ${names[0]}`).shuffle(names);
    const first = Math.max(0, kinds.indexOf("join"));
    for (let count = first; !this.#isStopped; count++) {
      // Each fault has its own PRNG, so that its choices do not depend on the outcome of earlier
      // faults.
      const random = this.#random.split(`${kinds[0]} ${count}`);
      const kind = kinds[count % kinds.length]!;
      const ms = random.between(FAULT_MS_MIN, FAULT_MS_MAX);
      await this.#waitForTrigger(random);
      if (!this.#isStopped) await this.#record(kind, () => faults[kind]!(random, ms));
    }
  }

  async #waitForTrigger(random: SimRandom): Promise<void> {
    const members = this.#members;
    const snapshotsStarted = members.snapshots("begun");
    if (random.chance(0.5)) return this.#wait(TRIGGER_WAIT_MS_MAX, () => members.snapshots("begun") > snapshotsStarted);
    // A cluster that is never available would reveal little.
    await this.#wait(TRIGGER_WAIT_MS_MAX, () => members.leader?.status?.isReady === true);
    await this.#wait(random.below(PAUSE_MS_MAX));
  }

  async #record(kind: string, fault: () => Promise<boolean>): Promise<void> {
    const members = this.#members;
    const changes = this.#changeCounts;
    const isChange = kind in this.#membershipFaults;
    const changesFinished = changes.ended;
    const snapshotsFinished = members.snapshots("begun") - members.all.filter(({ isReceiving }) => isReceiving).length;
    this.#log(`${kind}: started`);
    if (isChange) changes.begun += 1;
    const wasInjected = await fault();
    if (isChange) changes.ended += 1;
    this.#log(`${kind}: ${wasInjected ? "healed" : "skipped"}`);
    if (!wasInjected) return;
    this.injected.push({
      kind,
      overlappedChange: changes.begun > changesFinished,
      overlappedSnapshot: members.snapshots("begun") > snapshotsFinished,
    });
  }

  /** Waits, returning early if fault injection stops. */
  async #wait(ms: number, isDone: () => boolean = () => false): Promise<void> {
    for (const deadline = performance.now() + ms; !this.#isStopped && performance.now() < deadline && !isDone();)
      await sleep(POLL_INTERVAL_MS);
  }

  #pickLeader(random: SimRandom): ChaosMember {
    return this.#members.leader ?? random.pick(this.#members.wanted);
  }

  /** Prefers a member that is receiving a snapshot, and otherwise picks one at random. */
  #pickVictim(random: SimRandom): ChaosMember {
    const { wanted } = this.#members;
    return wanted.find(({ isReceiving, isReserved }) => isReceiving && !isReserved) ?? random.pick(wanted);
  }

  /** Runs `action` with exclusive access to those members that no other fault is using. */
  async #withExclusive(
    candidates: readonly ChaosMember[],
    action: (members: readonly ChaosMember[]) => Promise<boolean>,
  ): Promise<boolean> {
    const members = candidates.filter((member) => !member.isReserved);
    if (members.length === 0) return false;
    for (const member of members) member.isReserved = true;
    try {
      return await action(members);
    } finally {
      for (const member of members) member.isReserved = false;
    }
  }

  #kill(victims: readonly ChaosMember[], ms: number): Promise<boolean> {
    return this.#withExclusive(victims, async (members) => {
      this.#log(`killing ${members.map(({ name }) => name).join(", ")}`);
      await Promise.all(members.map((member) => member.kill()));
      await this.#wait(ms);
      await Promise.all(members.map((member) => member.start()));
      return true;
    });
  }

  /** After a kill, the member may be told to go back to its old record store. */
  #swap(random: SimRandom, isKilled: boolean): Promise<boolean> {
    const victim = random.shuffle(this.#members.wanted).find(({ node, isReserved }) => node !== undefined && !isReserved);
    return this.#withExclusive(victim === undefined ? [] : [victim], async ([member]) => {
      const { name, moves } = member!;
      const { begun } = moves;
      this.#log(`swapping the record store of ${name}`);
      await member!.swapRecordStore(async () => {
        if (!isKilled) return undefined;
        await this.#wait(TRIGGER_WAIT_MS_MAX, () => moves.begun > begun);
        await sleep(random.below(SWAP_KILL_MS_MAX));
        return random.pick(["segments", "sqlite"] as const);
      });
      return true;
    });
  }

  #pause(victim: ChaosMember, ms: number): Promise<boolean> {
    return this.#withExclusive([victim], async () => {
      if (victim.node === undefined) return false;
      this.#log(`pausing ${victim.name}`);
      victim.pause();
      await this.#wait(ms);
      victim.resume();
      return true;
    });
  }

  #injectDiskFault(
    fault: DiskFault,
    { random, ms, syncMs }: { readonly random: SimRandom; readonly ms: number; readonly syncMs: number },
  ): Promise<boolean> {
    const victim = random.chance(0.5) ? this.#pickLeader(random) : this.#pickVictim(random);
    return this.#withExclusive([victim], async () => {
      if (victim.node === undefined) return false;
      this.#log(`disk fault on ${victim.name}: ${fault} ${syncMs}`);
      victim.injectDiskFault(fault, syncMs);
      await this.#wait(ms);
      await victim.healDisk();
      return true;
    });
  }

  /** Splits the members, except the bridge, into two sides whose sizes differ by at most one. */
  #splitInHalves(random: SimRandom, bridge?: string): (from: string, to: string) => boolean {
    const names = random.shuffle(this.#members.wanted.map(({ name }) => name).filter((name) => name !== bridge));
    const half = new Set(names.slice(0, names.length >> 1));
    return (from, to) => half.has(from) !== half.has(to);
  }

  #partition(isCut: (from: string, to: string) => boolean, random: SimRandom, ms: number): Promise<boolean> {
    return this.#injectNetworkFault({ kind: random.chance(0.5) ? "held" : "cut" }, isCut, ms);
  }

  async #injectNetworkFault(
    fault: PeerNetworkFault,
    affects: (from: string, to: string) => boolean,
    ms: number,
  ): Promise<boolean> {
    const names = this.#members.all.map(({ name }) => name);
    const pairs = names.flatMap((from) => names.flatMap((to) => (from !== to && affects(from, to) ? [[from, to] as const] : [])));
    this.#log(`${fault.kind} from ${pairs.map((pair) => pair.join(" to ")).join(", ")}`);
    await this.#members.network.withFault(fault, pairs, () => this.#wait(ms));
    return pairs.length > 0;
  }

  async #resetConnections(): Promise<boolean> {
    await this.#members.network.reset();
    return true;
  }

  /** Starts a member and waits a bounded time for it to become ready. */
  async #startAndCatchUp(member: ChaosMember): Promise<void> {
    const started = member.start();
    await Promise.race([started, this.#wait(CATCH_UP_MS)]);
    await this.#wait(CATCH_UP_MS, () => member.status?.isReady === true);
    this.#log(`${member.name} ${member.status?.isReady === true ? "is ready" : "is not ready yet"}`);
  }

  async #join(): Promise<boolean> {
    const newcomer = this.#members.all.find(({ isWanted, isReserved }) => !isWanted && !isReserved);
    if (newcomer === undefined) return false;
    this.#log(`${newcomer.name} is joining`);
    newcomer.isWanted = true;
    await this.#startAndCatchUp(newcomer);
    return true;
  }

  async #change(kind: ChangeCommand["kind"], { name }: ChaosMember): Promise<boolean> {
    this.#log(`${kind} ${name}`);
    return (await this.#members.ask<true>({ kind: "change", change: { kind, name } })) === true;
  }

  #remove(random: SimRandom, mode: "remove" | "leave"): Promise<boolean> {
    const victim = random.pick(this.#members.wanted);
    return this.#withExclusive([victim], async () => {
      if (this.#members.wanted.length <= MEMBERS_MIN) return false;
      this.#log(`${mode} ${victim.name}`);
      victim.isRemovalRequested = true;
      if (mode === "remove") await this.#change("remove", victim);
      else await victim.leave();
      const configuration = await this.#members.ask<MembershipReport>({ kind: "members" });
      const isRemoved = configuration?.members.every(({ name }) => name !== victim.name) === true;
      if (isRemoved) await victim.retire();
      else if (mode === "leave") await victim.start();
      return isRemoved;
    });
  }

  /** A quorum of voters must keep their disks, or the cluster could not make progress. */
  async #wipe(random: SimRandom): Promise<boolean> {
    const victim = random.pick(this.#members.wanted);
    const isWiped = await this.#withExclusive([victim], async () => {
      if (this.#wiped?.isWanted === true && this.#wiped.status?.isReady !== true) return false;
      const configuration = await this.#members.ask<MembershipReport>({ kind: "members" });
      if ((configuration?.members.filter(({ role }) => role === "voter").length ?? 0) < MEMBERS_MIN) return false;
      this.#log(`wiping the disk of ${victim.name}`);
      this.#wiped = victim;
      await victim.wipe();
      return true;
    });
    // Other faults may hit the member while it recovers.
    if (isWiped) await this.#startAndCatchUp(victim);
    return isWiped;
  }
}
