/** The soak's checkers for BullMQ and Keyv. Each yields a description of every violation. */
import type { CacheAccess } from "./replica-load.ts";

export class BullmqHistory {
  readonly #added = new Set<string>();
  /** When a worker first saw each job's completion acknowledged. */
  readonly #completedAtMs = new Map<string, number>();
  /** The last run of each job that is not known to be completed. */
  readonly #runs = new Map<string, { readonly replica: string; readonly atMs: number; wasKilled: boolean }>();
  readonly #violations: string[] = [];

  onAdded(id: string): void {
    this.#added.add(id);
  }

  onRan(replica: string, id: string, atMs: number): void {
    if (atMs > (this.#completedAtMs.get(id) ?? Infinity)) this.#violations.push(`BullMQ job ${id} ran after its completion`);
    if (atMs > (this.#runs.get(id)?.atMs ?? -Infinity)) this.#runs.set(id, { replica, atMs, wasKilled: false });
  }

  onCompleted(id: string, atMs: number): void {
    if (this.#completedAtMs.has(id)) this.#violations.push(`BullMQ job ${id} was completed twice`);
    if ((this.#runs.get(id)?.atMs ?? -Infinity) > atMs) this.#violations.push(`BullMQ job ${id} ran after its completion`);
    this.#completedAtMs.set(id, atMs);
    this.#runs.delete(id);
  }

  /** The replica may have completed its running jobs without reporting that. */
  onKilled(replica: string): void {
    for (const run of this.#runs.values()) if (run.replica === replica) run.wasKilled = true;
  }

  /** Call once the queue has drained. */
  *check(): Generator<string> {
    yield* this.#violations;
    for (const id of this.#added)
      if (!this.#completedAtMs.has(id) && this.#runs.get(id)?.wasKilled !== true)
        yield `BullMQ job ${id} was acknowledged, but never completed`;
  }
}

/**
 * A read may miss, but must not return a value that was replaced or deleted before the read began. `writes` are those that were
 * acknowledged. Any other may take effect at any time, so its value is never stale.
 */
export function* checkCacheReads(writes: readonly CacheAccess[], hits: readonly CacheAccess[]): Generator<string> {
  const acknowledgedAtMs = new Map(writes.map(({ writeId, toMs }) => [writeId, toMs]));
  const pending = writes.toSorted((a, b) => b.toMs - a.toMs);
  /** For each key, the write that began last among those that were acknowledged before the read. */
  const newest = new Map<string, CacheAccess>();
  for (const hit of hits.toSorted((a, b) => a.fromMs - b.fromMs)) {
    while ((pending.at(-1)?.toMs ?? Infinity) < hit.fromMs) {
      const write = pending.pop()!;
      if (write.fromMs > (newest.get(write.key)?.fromMs ?? -Infinity)) newest.set(write.key, write);
    }
    const successor = newest.get(hit.key);
    if (successor !== undefined && successor.fromMs > (acknowledgedAtMs.get(hit.writeId) ?? Infinity))
      yield `the cache returned write ${hit.writeId} of ${hit.key} after write ${successor.writeId} had replaced it`;
  }
}
