/** @guarantee identical-members */
/**
 * History is compacted only for a reason: a client requested it, it exceeds a limit, a disk is
 * full, or it is old by the lease clock. Every "compacted" error that a client sees must have such
 * a reason.
 */
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MachineView, MemberView } from "./invariant.ts";

export interface HistoryRulesView {
  readonly ms: number;
  readonly minRevisions: number;
  readonly maxRevisions: number;
  /** Byte limits may remove any part of history. */
  readonly hasByteLimit: boolean;
  /** Returns whether a compaction to this revision was requested. */
  isRequested(revision: number): boolean;
  /**
   * Returns whether any member's disk has been full. Such a member may have removed any part of
   * history, possibly only now.
   */
  wasDiskFull(): boolean;
}

export class HistoryRetentionInvariant implements Invariant {
  /** Undefined until it is known what may be removed. */
  rules: HistoryRulesView | undefined;
  readonly #compacted: { readonly at: number; readonly through: number }[] = [];
  readonly #now: () => number;
  #revision = 1;
  /** For each revision, a lower bound on the lease clock of its entry. */
  readonly #clocks: number[] = [];
  readonly #lastClock = new WeakMap<MachineView, number>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Returns the first revision that some member could still read at that time. */
  readableFrom(at: number): number {
    return (this.#compacted.findLast((compaction) => compaction.at <= at)?.through ?? 0) + 1;
  }

  onApplied(_: MemberView, machine: MachineView): void {
    const before = this.#lastClock.get(machine) ?? 0;
    for (; this.#revision < machine.revision; this.#revision++) this.#clocks[this.#revision + 1] = before;
    this.#lastClock.set(machine, machine.clockMs);
    const through = machine.compactRevision;
    if (through <= (this.#compacted.at(-1)?.through ?? 0)) return;
    this.#compacted.push({ at: this.#now(), through });
    this.#check(machine, through);
  }

  #check({ revision, clockMs }: MachineView, through: number): void {
    const { rules } = this;
    if (rules === undefined || rules.hasByteLimit) return;
    // Revisions are removed with the next entry, which may itself have created some.
    if (through <= revision - rules.maxRevisions) return;
    if (rules.isRequested(through + 1) || rules.wasDiskFull()) return;
    const isOld = clockMs - (this.#clocks[through + 1] ?? 0) >= rules.ms && through + 1 <= revision - rules.minRevisions;
    if (!isOld)
      throw new CheckFailure(
        "history retention",
        `history was compacted through revision ${through} of ${revision}, which no retention rule allows`,
      );
  }
}
