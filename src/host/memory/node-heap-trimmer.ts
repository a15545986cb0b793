/**
 * Returns the memory that a burst of calls has added to the application's heap (decision 187). V8 grows its young generation to
 * over 100 MB, and shrinks it only during a collection, for which an idle thread has no reason.
 */
import { getHeapSpaceStatistics } from "node:v8";
import { bestEffort } from "../best-effort.ts";
import type { Clock, Timer } from "../time/clock.ts";
import { RUNTIME } from "../node-runtime.ts";

/** A collection blocks the thread, so it waits until that has been busy for less than 1% of this long. */
const TRIM_IDLE_MS = 2_000;
const TRIM_BUSY_MS_MAX = TRIM_IDLE_MS / 100;
/** The wait starts over within this long after the thread was last busy. */
const TRIM_POLL_MS = 500;
/** Regular bursts would only grow the heap again. */
const TRIM_INTERVAL_MS_MIN = 60_000;
/** A smaller young generation is not worth a collection. */
const TRIM_YOUNG_BYTES_MIN = 16 << 20;
/** The thread is blocked for about 3 ms per live megabyte, so a larger old generation is left to V8. It includes garbage. */
const TRIM_OLD_BYTES_MAX = 64 << 20;

export class HeapTrimmer {
  readonly #clock: Clock;
  #timer: Timer | undefined;
  #notBefore = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Trims the heap once the thread is idle. Does nothing in virtual time. */
  onBurst(): void {
    if (this.#timer === undefined && this.#clock.busyMs !== undefined && RUNTIME === "Node.js") this.#waitUntilIdle();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #waitUntilIdle(since = { at: this.#clock.now(), busyMs: this.#clock.busyMs!() }): void {
    const clock = this.#clock;
    this.#timer = clock.setTimer(TRIM_POLL_MS, () => {
      if (clock.busyMs!() - since.busyMs > TRIM_BUSY_MS_MAX || clock.now() < this.#notBefore) return this.#waitUntilIdle();
      if (clock.now() - since.at < TRIM_IDLE_MS) return this.#waitUntilIdle(since);
      this.#timer = undefined;
      if (!isWorthTrimming()) return;
      this.#notBefore = clock.now() + TRIM_INTERVAL_MS_MIN;
      // Node.js may have been built without an inspector, or its permission model may deny it.
      bestEffort(collectGarbage);
    });
    this.#timer.unref?.();
  }
}

function isWorthTrimming(): boolean {
  let youngBytes = 0;
  let oldBytes = 0;
  for (const space of getHeapSpaceStatistics()) {
    if (space.space_name.startsWith("new_")) youngBytes += space.physical_space_size;
    else oldBytes += space.space_used_size;
  }
  return youngBytes >= TRIM_YOUNG_BYTES_MIN && oldBytes <= TRIM_OLD_BYTES_MAX;
}

/** Unlike other collections, this one unmaps the pages that it frees. The session stays within the thread, and opens no port. */
function collectGarbage(): void {
  const inspector = process.getBuiltinModule("node:inspector");
  // Someone is debugging, and may be comparing heap snapshots.
  if (inspector.url() !== undefined) return;
  const session = new inspector.Session();
  session.connect();
  // V8 still uses the session after the callback has returned.
  session.post("HeapProfiler.collectGarbage", () => void setImmediate(() => session.disconnect()));
}
