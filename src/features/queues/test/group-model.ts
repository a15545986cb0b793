/** The groups of the reference model (queue-model.ts). Whatever follows from the jobs is recomputed from them. */
import { type ModelJob, urgencyOf } from "./model-job.ts";
import type { GroupLimits, StoredSettings } from "../commands/queue-settings.ts";
import type { Line, ModelQueue } from "./model-queue.ts";

interface ModelGroup {
  ownLimits: Partial<GroupLimits>;
  pausedUntil: number;
  /** The times of its claims within the window. The generator's windows are too short to be rounded. */
  claimTimes: number[];
  /**
   * Set while its first job may start. Its position lies between two steps, because the order of the changes within one
   * step is left open.
   */
  turn:
    | {
        readonly line: Line;
        readonly first: ModelJob;
        readonly priority: number;
        readonly load: number;
        earliest: number;
        latest: number;
      }
    | undefined;
}

export class GroupModel {
  readonly #queue: ModelQueue;
  readonly #groups = new Map<string, ModelGroup>();
  #step = 0;
  /** The position of the jobs without a group. */
  #ungroupedTurn = 0;

  constructor(queue: ModelQueue) {
    this.#queue = queue;
  }

  get(name: string): ModelGroup {
    if (!this.#groups.has(name)) this.#groups.set(name, { ownLimits: {}, pausedUntil: 0, claimTimes: [], turn: undefined });
    return this.#groups.get(name)!;
  }

  clear(): void {
    this.#groups.clear();
  }

  limitsOf(name: string): GroupLimits {
    const { groupConcurrency, groupRateMax, groupRateWindowMs }: StoredSettings = this.#queue.settings;
    return { concurrency: groupConcurrency, rateMax: groupRateMax, rateWindowMs: groupRateWindowMs, ...this.get(name).ownLimits };
  }

  /** Lets groups join and leave the lines. It must follow every change. */
  update(): void {
    const { clockMs } = this.#queue;
    const step = ++this.#step;
    const waiting = this.#queue.list("grouped");
    for (const job of waiting) this.get(job.group);
    for (const [name, group] of this.#groups) {
      const { concurrency, rateMax, rateWindowMs } = this.limitsOf(name);
      group.claimTimes = group.claimTimes.filter((time) => time + rateWindowMs > clockMs && rateMax < Infinity);
      const first = waiting.find((job) => job.group === name);
      const isLimited = this.#running(name) >= concurrency || group.claimTimes.length >= rateMax || group.pausedUntil > clockMs;
      const { turn } = group;
      group.turn = undefined;
      if (first === undefined || isLimited) continue;
      const line = this.#queue.lineOf(first);
      const load = this.#loadOf(name);
      const stays = turn?.line === line && turn.priority === first.priority && turn.load === load;
      const latest = stays && turn.first === first ? turn.latest : step;
      group.turn = { line, first, priority: first.priority, load, earliest: stays ? turn.earliest : step, latest };
    }
  }

  /** Returns the first job of each group that is in this line. */
  firstJobs(line: Line): ModelJob[] {
    return this.#turns(line).map(({ first }) => first);
  }

  /** Returns the jobs of which one must be claimed next. */
  candidates(line: Line): ModelJob[] {
    const turn = this.#ungroupedTurn;
    const ungrouped = this.#queue.list(line).slice(0, 1);
    const turns = [
      ...this.#turns(line),
      ...ungrouped.map((first) => ({ first, priority: urgencyOf(first), load: this.#loadOf(""), earliest: turn, latest: turn })),
    ];
    return turns
      .filter((a) => !turns.some((b) => (b.priority - a.priority || b.load - a.load || b.latest - a.earliest) < 0))
      .map(({ first }) => first);
  }

  /** Sends the job's group to the back. */
  onClaim(job: ModelJob): void {
    if (job.group !== "") {
      this.get(job.group).claimTimes.push(this.#queue.clockMs);
      this.get(job.group).turn = undefined;
    } else if (this.#turns(this.#queue.lineOf(job)).length > 0) this.#ungroupedTurn = ++this.#step;
  }

  /** Returns the groups that must be stored, as they are listed. */
  describe(): { readonly name: string }[] {
    const { clockMs, wallMs } = this.#queue;
    return [...this.#groups.keys()].sort().flatMap((name) => {
      const { ownLimits, pausedUntil, claimTimes } = this.get(name);
      const waiting = this.#queue.list("grouped").filter((job) => job.group === name).length;
      const [running, isPaused] = [this.#running(name), pausedUntil > clockMs];
      if (waiting + running + claimTimes.length + Object.keys(ownLimits).length === 0 && !isPaused) return [];
      return [{ name, waiting, running, ...this.limitsOf(name), pausedUntil: isPaused ? pausedUntil - clockMs + wallMs : 0 }];
    });
  }

  #turns(line: Line): NonNullable<ModelGroup["turn"]>[] {
    return [...this.#groups.values()].flatMap(({ turn }) => (turn?.line === line ? [turn] : []));
  }

  /** Of two groups with the same priority, the one with the lower load goes first. "" stands for the jobs without a group. */
  #loadOf(name: string): number {
    return name === "" ? this.#queue.running().filter(({ group }) => group === "").length : this.#running(name);
  }

  #running(name: string): number {
    return [...this.#queue.jobs.values()].filter((job) => job.group === name && job.holdsSlot).length;
  }
}
