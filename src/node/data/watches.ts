/**
 * Local callers' watches. The hub (core/kv/watches) finds their events, and this file adds periodic
 * progress notifications and delivers everything to the callers.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { WatchHub } from "../../core/kv/watches/hub.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { DeadlineHeap } from "../../core/deadline-heap.ts";
import { REVISION_PART_EVENTS } from "../../core/limits.ts";

/** Records that the watch hub may examine in one iteration. */
const WATCH_ITERATION_RECORDS_MAX = 2_000;
/** Progress notifications may be this late, so that thousands of watches are checked infrequently. */
const WATCH_PROGRESS_GRANULARITY_MS = 20;

/** A watch that wants periodic progress notifications while it has no events. */
interface ProgressTimer {
  readonly id: number;
  readonly intervalMs: number;
  deadline: number;
  heapIndex: number;
}

export class NodeWatches {
  /** Watches must be added and removed through this class, which keeps their timers. */
  readonly hub: WatchHub;
  readonly #post: (message: FromNode) => void;
  readonly #progressTimers = new Map<number, ProgressTimer>();
  readonly #deadlines = new DeadlineHeap<ProgressTimer>();
  #progressCheckedAt = Number.NEGATIVE_INFINITY;

  /** `fragmentEvents` lowers the event count above which a revision is fragmented. */
  constructor(machine: KvMachine, post: (message: FromNode) => void, fragmentEvents: number = REVISION_PART_EVENTS) {
    this.hub = new WatchHub(machine);
    this.#post = post;
    const { partLimits } = this.hub;
    partLimits.events = Math.min(partLimits.events, fragmentEvents);
  }

  add(message: ToNode & { readonly kind: "watch" }, now: number): void {
    const { call: id, interval, fromRevision, initial, prevKv, only, ifCompacted, progressMs, creditBytes } = message;
    const { revision } = this.hub.add({ id, interval, fromRevision, initial, prevKv, only, ifCompacted });
    this.hub.credit(id, creditBytes);
    this.#post({ kind: "watchCreated", call: id, revision });
    if (progressMs === 0 || progressMs === Number.POSITIVE_INFINITY) return;
    const progress = { id, intervalMs: progressMs, deadline: now + progressMs, heapIndex: -1 };
    this.#progressTimers.set(id, progress);
    this.#deadlines.add(progress);
  }

  remove(id: number): void {
    this.hub.remove(id);
    this.#cancelProgress(id);
  }

  credit(ids: ArrayLike<number>, bytes: ArrayLike<number>): void {
    for (let i = 0; i < ids.length; i++) this.hub.credit(ids[i]!, bytes[i]!);
  }

  /** Sends pending output. Returns whether more may be available immediately. */
  pump(now: number): boolean {
    const { hub } = this;
    if (hub.count === 0) return false;
    if (now >= this.deadline) this.#requestDueProgress(now);
    for (const output of hub.pump(WATCH_ITERATION_RECORDS_MAX, now)) {
      if (output.kind === "ended") this.#cancelProgress(output.id);
      this.#post({
        kind: "watchUpdate",
        call: output.id,
        type: output.kind,
        revision: output.revision,
        bytes: output.bytes,
        count: output.count,
        reason: output.reason,
        // The hub reports the compacted revision, but callers need the first one still available.
        compactRevision: (output.compactRevision ?? 0) + 1,
        more: output.more,
      });
    }
    return this.hub.hasPendingWork;
  }

  #requestDueProgress(now: number): void {
    const { hub } = this;
    this.#progressCheckedAt = now;
    for (let timer = this.#deadlines.first; timer !== undefined && timer.deadline <= now; timer = this.#deadlines.first) {
      this.#deadlines.remove(timer);
      const silentSince = Math.max(hub.lastSentAt(timer.id), timer.deadline - timer.intervalMs);
      const isSilent = silentSince + timer.intervalMs <= now;
      // A watch without credit is not being read, so progress notifications would pile up.
      if (isSilent && hub.hasCredit(timer.id)) hub.requestProgress(timer.id);
      timer.deadline = (isSilent ? now : silentSince) + timer.intervalMs;
      // Guarantees that the loop terminates even with a very short interval.
      timer.deadline = Math.max(timer.deadline, now + 1);
      this.#deadlines.add(timer);
    }
  }

  #cancelProgress(id: number): void {
    const progress = this.#progressTimers.get(id);
    if (progress === undefined) return;
    this.#progressTimers.delete(id);
    this.#deadlines.remove(progress);
  }

  /** The latest time for the next pump(). */
  get deadline(): number {
    const { first } = this.#deadlines;
    return first === undefined
      ? Number.POSITIVE_INFINITY
      : Math.max(first.deadline, this.#progressCheckedAt + WATCH_PROGRESS_GRANULARITY_MS);
  }
}
