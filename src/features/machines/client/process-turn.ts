/**
 * Decides when this process does work that any process may do, but one is enough for. The oldest does it at once. Each younger
 * one steps in a little later, unless it sees progress, so a process that has died delays the work by far less than its lease.
 */
import { MACHINE_TURN_MS } from "../limits.ts";
import type { ProcessRegistry } from "./process-registry.ts";

export class ProcessTurn {
  readonly #registry: ProcessRegistry;
  #progress = 0;
  #progressAt = Number.NEGATIVE_INFINITY;

  constructor(registry: ProcessRegistry) {
    this.#registry = registry;
  }

  /** Returns when to do work that is due at `dueAt`. `progress` is any number that changes whenever some of it is done. */
  startOf(dueAt: number, progress: number, now: number): number {
    if (progress !== this.#progress) [this.#progress, this.#progressAt] = [progress, now];
    const { rank } = this.#registry;
    if (rank === undefined) return Number.POSITIVE_INFINITY;
    return rank === 0 ? dueAt : Math.max(dueAt, this.#progressAt) + rank * MACHINE_TURN_MS;
  }

  /** This process's own progress is no reason to wait. */
  onOwnProgress(progress: number): void {
    this.#progress = progress;
  }
}
