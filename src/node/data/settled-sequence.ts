/**
 * Tracks which unversioned records are *settled*: published, or applied so long ago that no read lease can miss them
 * (read-leases.ts). A caller may acknowledge a write without making it only if the record that it repeats is settled.
 */
import { READ_LEASE_MS } from "../consensus/read-leases.ts";
import { SETTLE_INTERVAL_MS } from "../limits.ts";

export class SettledSequence {
  #settled = 0;
  readonly #samples: { readonly firstAt: number; lastAt: number; sequence: number }[] = [];

  /** Records that the writes up to `sequence` have been applied. */
  observe(sequence: number, now: number): void {
    const last = this.#samples.at(-1);
    if (sequence === (last?.sequence ?? this.#settled)) return;
    if (last !== undefined && now < last.firstAt + SETTLE_INTERVAL_MS) {
      last.lastAt = now;
      last.sequence = sequence;
      return;
    }
    this.#samples.push({ firstAt: now, lastAt: now, sequence });
    this.at(now);
  }

  settle(sequence: number): void {
    this.#settled = Math.max(this.#settled, sequence);
  }

  /** Returns the sequence number through which all writes are settled. */
  at(now: number): number {
    const samples = this.#samples;
    while (samples.length > 0 && now >= samples[0]!.lastAt + READ_LEASE_MS) this.settle(samples.shift()!.sequence);
    return this.#settled;
  }
}
