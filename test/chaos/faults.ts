/**
 * Injects faults into a multi-process cluster. Three nemeses run concurrently, so that their faults
 * overlap: one targets processes and disks, one targets the network, and one changes the
 * membership, which sends snapshots to new members. Because snapshot transfers are brief, half of
 * the faults wait for one to start.
 *
 * The seed determines the faults, their durations and their targets. Client and OS scheduling still
 * differ from run to run.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { SeenMembers, ChangeOrder } from "./member-orders.ts";
import type { ChaosMember, ChaosMembers, DiskFault } from "./members.ts";
import type { LinkFault } from "./network.ts";

/** Maximum pause between two faults of the same kind. */
const PAUSE_MS_MAX = 1_500;
/** How long the next fault waits for a snapshot or a leader. */
const TURN_MS_MAX = 4_000;
const FAULT_MS_MIN = 100;
const FAULT_MS_MAX = 4_000;
/** How long the next membership change waits for a new or wiped member to become ready. */
const CATCH_UP_MS = 15_000;
/** Removals never shrink the cluster below this size. */
const MEMBERS_MIN = 3;
const LOOK_MS = 20;

/** Injects a fault, waits, and heals it. Resolves to false if it could not be injected. */
type Fault = (random: SimRandom, ms: number) => Promise<boolean>;

/** An injected fault, and what it overlapped with. */
export interface FaultRecord {
  readonly kind: string;
  readonly metChange: boolean;
  readonly metSnapshot: boolean;
}

export class Faults {
  readonly happened: FaultRecord[] = [];
  /** Number of membership changes started and finished, successfully or not. */
  readonly #changeCounts = { begun: 0, ended: 0 };
  readonly #members: ChaosMembers;
  readonly #random: SimRandom;
  readonly #note: (text: string) => void;
  /** The most recently wiped member, until it is ready again. */
  #wiped: ChaosMember | undefined;
  #isOver = false;
  #running: Promise<unknown> = Promise.resolve();

  readonly #processes: Readonly<Record<string, Fault>> = {
    "kill -9": async (random, ms) => this.#kill([this.#victim(random)], ms),
    "kill -9 of the leader": async (random, ms) => this.#kill([this.#leader(random)], ms),
    "kill -9 of a majority": async (random, ms) => {
      const { wanted } = this.#members;
      return this.#kill(random.shuffle(wanted).slice(0, (wanted.length >> 1) + 1), ms);
    },
    "kill -9 of all": async (_, ms) => this.#kill(this.#members.wanted, ms),
    pause: async (random, ms) => this.#pause(this.#victim(random), ms),
    "pause of the leader": async (random, ms) => this.#pause(this.#leader(random), ms),
    "slow disk": async (random, ms) => this.#disk("slow", { random, ms, syncMs: 5 + random.below(100) }),
    "stalled disk": async (random, ms) => this.#disk("stall", { random, ms, syncMs: 500 + random.below(3_000) }),
    "full disk": async (random, ms) => this.#disk("full", { random, ms, syncMs: 0 }),
    "failing disk": async (random, ms) => this.#disk("failing", { random, ms, syncMs: 0 }),
  };

  readonly #links: Readonly<Record<string, Fault>> = {
    "partition in halves": async (random, ms) => this.#partition(this.#halves(random), random, ms),
    "partition, leader alone": async (random, ms) => {
      const { name } = this.#leader(random);
      return this.#partition((from, to) => from === name || to === name, random, ms);
    },
    "partition, one way": async (random, ms) => {
      const { name } = this.#leader(random);
      const isDeaf = random.chance(0.5);
      return this.#setLinks({ kind: "held" }, (from, to) => (isDeaf ? to : from) === name, ms);
    },
    "partition with a bridge": async (random, ms) => {
      const { name } = random.pick(this.#members.wanted);
      const isCut = this.#halves(random, name);
      return this.#partition((from, to) => from !== name && to !== name && isCut(from, to), random, ms);
    },
    "slow links": async (random, ms) => this.#setLinks({ kind: "slow", delayMs: 5 + random.below(200) }, () => true, ms),
    "reset links": async () => this.#resetLinks(),
  };

  readonly #changes: Readonly<Record<string, Fault>> = {
    join: async () => this.#join(),
    remove: async (random) => this.#remove(random, "remove"),
    leave: async (random) => this.#remove(random, "leave"),
    "wiped disk": async (random) => this.#wipe(random),
    demote: async (random) => this.#change("demote", random.pick(this.#members.wanted)),
    promote: async (random) => this.#change("promote", random.pick(this.#members.wanted)),
    "move of the leader": async (random) => this.#change("moveLeader", random.pick(this.#members.wanted)),
  };

  constructor(members: ChaosMembers, { random, note }: { readonly random: SimRandom; readonly note: (text: string) => void }) {
    this.#members = members;
    this.#random = random;
    this.#note = note;
  }

  begin(): void {
    this.#running = Promise.all([this.#again(this.#processes), this.#again(this.#links), this.#again(this.#changes)]);
  }

  /** Injects one process or link fault for `ms`. Resolves with false if it could not begin. */
  inject(kind: string, ms: number): Promise<boolean> {
    return (this.#processes[kind] ?? this.#links[kind])!(this.#random, ms);
  }

  /** Resolves once all faults have healed. */
  async end(): Promise<void> {
    this.#isOver = true;
    await this.#running;
  }

  async #again(faults: Readonly<Record<string, Fault>>): Promise<void> {
    // Every kind runs once before any repeats. The first membership change is a join, so that even
    // a short run transfers a snapshot.
    const names = Object.keys(faults);
    const kinds = this.#random.split(`order of ${names[0]}`).shuffle(names);
    const first = Math.max(0, kinds.indexOf("join"));
    for (let count = first; !this.#isOver; count++) {
      // Each fault has its own PRNG, so that its choices do not depend on the outcome of earlier
      // faults.
      const random = this.#random.split(`${kinds[0]} ${count}`);
      const kind = kinds[count % kinds.length]!;
      const ms = random.between(FAULT_MS_MIN, FAULT_MS_MAX);
      await this.#waitForTurn(random);
      if (!this.#isOver) await this.#record(kind, () => faults[kind]!(random, ms));
    }
  }

  async #waitForTurn(random: SimRandom): Promise<void> {
    const members = this.#members;
    const begun = members.snapshots("begun");
    if (random.chance(0.5)) return this.#wait(TURN_MS_MAX, () => members.snapshots("begun") > begun);
    // A cluster that is never available would reveal little.
    await this.#wait(TURN_MS_MAX, () => members.leader?.status?.isReady === true);
    await this.#wait(random.below(PAUSE_MS_MAX));
  }

  async #record(kind: string, fault: () => Promise<boolean>): Promise<void> {
    const members = this.#members;
    const changes = this.#changeCounts;
    const isChange = kind in this.#changes;
    const changesOver = changes.ended;
    const snapshotsOver = members.snapshots("begun") - members.all.filter(({ isReceiving }) => isReceiving).length;
    this.#note(`${kind}: started`);
    if (isChange) changes.begun += 1;
    const hasHappened = await fault();
    if (isChange) changes.ended += 1;
    this.#note(`${kind}: ${hasHappened ? "healed" : "skipped"}`);
    if (!hasHappened) return;
    this.happened.push({ kind, metChange: changes.begun > changesOver, metSnapshot: members.snapshots("begun") > snapshotsOver });
  }

  /** Waits, returning early if fault injection stops. */
  async #wait(ms: number, isEnough: () => boolean = () => false): Promise<void> {
    for (const until = performance.now() + ms; !this.#isOver && performance.now() < until && !isEnough();) await sleep(LOOK_MS);
  }

  #leader(random: SimRandom): ChaosMember {
    return this.#members.leader ?? random.pick(this.#members.wanted);
  }

  /** Prefers a member that is receiving a snapshot, and otherwise picks one at random. */
  #victim(random: SimRandom): ChaosMember {
    const { wanted } = this.#members;
    return wanted.find(({ isReceiving, isTaken }) => isReceiving && !isTaken) ?? random.pick(wanted);
  }

  /** Runs `act` with exclusive access to those members that no other fault is using. */
  async #with(wanted: readonly ChaosMember[], act: (members: readonly ChaosMember[]) => Promise<boolean>): Promise<boolean> {
    const members = wanted.filter((member) => !member.isTaken);
    if (members.length === 0) return false;
    for (const member of members) member.isTaken = true;
    try {
      return await act(members);
    } finally {
      for (const member of members) member.isTaken = false;
    }
  }

  #kill(victims: readonly ChaosMember[], ms: number): Promise<boolean> {
    return this.#with(victims, async (members) => {
      this.#note(`killing ${members.map(({ name }) => name).join(", ")}`);
      await Promise.all(members.map((member) => member.kill()));
      await this.#wait(ms);
      await Promise.all(members.map((member) => member.start()));
      return true;
    });
  }

  #pause(victim: ChaosMember, ms: number): Promise<boolean> {
    return this.#with([victim], async () => {
      if (victim.node === undefined) return false;
      this.#note(`pausing ${victim.name}`);
      victim.pause();
      await this.#wait(ms);
      victim.resume();
      return true;
    });
  }

  #disk(
    fault: DiskFault,
    { random, ms, syncMs }: { readonly random: SimRandom; readonly ms: number; readonly syncMs: number },
  ): Promise<boolean> {
    const victim = random.chance(0.5) ? this.#leader(random) : this.#victim(random);
    return this.#with([victim], async () => {
      if (victim.node === undefined) return false;
      this.#note(`disk fault on ${victim.name}: ${fault} ${syncMs}`);
      victim.breakDisk(fault, syncMs);
      await this.#wait(ms);
      await victim.mendDisk();
      return true;
    });
  }

  /** Splits the members, except the bridge, into two sides whose sizes differ by at most one. */
  #halves(random: SimRandom, bridge?: string): (from: string, to: string) => boolean {
    const names = random.shuffle(this.#members.wanted.map(({ name }) => name).filter((name) => name !== bridge));
    const half = new Set(names.slice(0, names.length >> 1));
    return (from, to) => half.has(from) !== half.has(to);
  }

  #partition(isCut: (from: string, to: string) => boolean, random: SimRandom, ms: number): Promise<boolean> {
    return this.#setLinks({ kind: random.chance(0.5) ? "held" : "cut" }, isCut, ms);
  }

  async #setLinks(fault: LinkFault, concerns: (from: string, to: string) => boolean, ms: number): Promise<boolean> {
    const names = this.#members.all.map(({ name }) => name);
    const pairs = names.flatMap((from) =>
      names.flatMap((to) => (from !== to && concerns(from, to) ? [[from, to] as const] : [])),
    );
    this.#note(`${fault.kind} from ${pairs.map((pair) => pair.join(" to ")).join(", ")}`);
    await this.#members.network.withFault(fault, pairs, () => this.#wait(ms));
    return pairs.length > 0;
  }

  async #resetLinks(): Promise<boolean> {
    await this.#members.network.reset();
    return true;
  }

  /** Starts a member and waits a bounded time for it to become ready. */
  async #enter(member: ChaosMember): Promise<void> {
    const started = member.start();
    await Promise.race([started, this.#wait(CATCH_UP_MS)]);
    await this.#wait(CATCH_UP_MS, () => member.status?.isReady === true);
    this.#note(`${member.name} ${member.status?.isReady === true ? "is ready" : "is not ready yet"}`);
  }

  async #join(): Promise<boolean> {
    const stranger = this.#members.all.find(({ isWanted, isTaken }) => !isWanted && !isTaken);
    if (stranger === undefined) return false;
    this.#note(`${stranger.name} is joining`);
    stranger.isWanted = true;
    await this.#enter(stranger);
    return true;
  }

  async #change(kind: ChangeOrder["kind"], { name }: ChaosMember): Promise<boolean> {
    this.#note(`${kind} ${name}`);
    return (await this.#members.ask<true>({ kind: "change", change: { kind, name } })) === true;
  }

  #remove(random: SimRandom, how: "remove" | "leave"): Promise<boolean> {
    const victim = random.pick(this.#members.wanted);
    return this.#with([victim], async () => {
      if (this.#members.wanted.length <= MEMBERS_MIN) return false;
      this.#note(`${how} ${victim.name}`);
      victim.isUnwanted = true;
      if (how === "remove") await this.#change("remove", victim);
      else await victim.leave();
      const configuration = await this.#members.ask<SeenMembers>({ kind: "members" });
      const isGone = configuration?.members.every(({ name }) => name !== victim.name) === true;
      if (isGone) await victim.retire();
      else if (how === "leave") await victim.start();
      return isGone;
    });
  }

  /** A quorum of voters must keep their disks, or the cluster could not make progress. */
  async #wipe(random: SimRandom): Promise<boolean> {
    const victim = random.pick(this.#members.wanted);
    const isWiped = await this.#with([victim], async () => {
      if (this.#wiped?.isWanted === true && this.#wiped.status?.isReady !== true) return false;
      const configuration = await this.#members.ask<SeenMembers>({ kind: "members" });
      if ((configuration?.members.filter(({ role }) => role === "voter").length ?? 0) < MEMBERS_MIN) return false;
      this.#note(`wiping the disk of ${victim.name}`);
      this.#wiped = victim;
      await victim.wipe();
      return true;
    });
    // Other faults may hit the member while it recovers.
    if (isWiped) await this.#enter(victim);
    return isWiped;
  }
}
