/**
 * The clock of the machine: `process.hrtime`, `Date.now` and the timers of the event loop.
 * `process.hrtime` has the same origin in all threads and takes about 50 ns. `performance.now` is
 * not suitable, because each thread counts from its own start.
 */
import { readFileSync } from "node:fs";
import { hostname, uptime } from "node:os";
import { TIMER_MS_MAX, type Clock, type Timer } from "./clock.ts";

/** The time since the start of the machine is read at least this often. */
const LOOK_UP_MS = 1_000;
/**
 * The time since the start is also read when the wall clock has moved by this much against the monotonic clock.
 */
const MOVED_MS = 5;
/**
 * The operating system gives the time since the start in hundredths of a second, so a smaller
 * difference has no meaning.
 */
const UPTIME_STEP_MS = 20;

/**
 * Makes the real clock. A timer keeps the thread's event loop running until it has run, was
 * cancelled, or unref() was called.
 */
export function createNodeClock(): Clock {
  const sleep = new SleepTime();
  return {
    now: monotonicMs,
    wallNow: () => Date.now(),
    // Only Linux gives the time since the start with fractions of a second and with the time of
    // suspensions.
    ...(process.platform === "linux" ? { elapsedNow: () => monotonicMs() + sleep.ms() } : {}),
    setTimer: (delayMs, run) => new NodeTimer(delayMs, run),
    defer: (run) => {
      setImmediate(run);
    },
  };
}

function monotonicMs(): number {
  const time = process.hrtime();
  return time[0] * 1000 + time[1] / 1e6;
}

/**
 * Returns a name, in ASCII, for the origin of the monotonic clock. An origin is one start of one
 * machine. Two processes that get the same name can compare their readings.
 *
 * If the operating system has no name for a start, the name is made from the second in which it
 * happened on the wall clock. If the wall clock was set in between, the names differ, so that
 * readings are never compared by mistake.
 */
export function monotonicOrigin(): string {
  const start = readSystem("/proc/sys/kernel/random/boot_id").trim();
  if (start === "") return `${hostname().replace(/[^ -~]/g, "?")} ${Math.round((Date.now() - monotonicMs()) / 1_000)}`;
  // In a container, the monotonic clock may be ahead of the machine's clock by a fixed time.
  const ahead = /monotonic\s+(-?\d+)\s+(\d+)/.exec(readSystem("/proc/self/timens_offsets"));
  return `${start} ${ahead?.[1] ?? 0} ${ahead?.[2] ?? 0}`;
}

/**
 * Reads a file of the operating system. Returns an empty text if the file does not exist or cannot
 * be read.
 */
function readSystem(path: string): string {
  try {
    return readFileSync(path, "latin1");
  } catch {
    return "";
  }
}

/**
 * Measures how long the machine was suspended since its start, on Linux. The monotonic clock
 * stands still during a suspension, and the time since the start goes on.
 *
 * Reading that time takes 15 µs. So it is read once a second, and also when the wall clock has
 * moved. That means either a suspension or that somebody has set the wall clock.
 */
class SleepTime {
  #ms = Number.NEGATIVE_INFINITY;
  #lookUpAt = Number.NEGATIVE_INFINITY;
  #wallOffset = 0;

  ms(): number {
    const now = monotonicMs();
    const wallOffset = Date.now() - now;
    if (now < this.#lookUpAt && Math.abs(wallOffset - this.#wallOffset) < MOVED_MS) return this.#ms;
    this.#lookUpAt = now + LOOK_UP_MS;
    this.#wallOffset = wallOffset;
    // The monotonic clock is read last, so that a pause between the two readings does not count as
    // suspension.
    const ms = uptime() * 1_000 - monotonicMs();
    if (ms > this.#ms + UPTIME_STEP_MS) this.#ms = ms;
    return this.#ms;
  }
}

class NodeTimer implements Timer {
  #dueMs: number;
  readonly #run: () => void;
  #timeout: NodeJS.Timeout | undefined;
  #isUnref = false;

  constructor(delayMs: number, run: () => void) {
    this.#dueMs = monotonicMs() + delayMs;
    this.#run = run;
    this.#arm(delayMs);
  }

  cancel(): void {
    clearTimeout(this.#timeout);
    this.#timeout = undefined;
  }

  postpone(delayMs: number): void {
    this.#dueMs = Math.max(this.#dueMs, monotonicMs() + delayMs);
  }

  unref(): void {
    this.#isUnref = true;
    this.#timeout?.unref();
  }

  #arm(delayMs: number): void {
    this.#timeout = setTimeout(this.#onTimeout, Math.min(Math.max(0, Math.ceil(delayMs)), TIMER_MS_MAX));
    if (this.#isUnref) this.#timeout.unref();
  }

  readonly #onTimeout = (): void => {
    // The event loop counts whole milliseconds, so its timer may run up to one millisecond too
    // early. This class must not. The timer may also have been postponed.
    const leftMs = this.#dueMs - monotonicMs();
    if (leftMs > 0) {
      this.#arm(leftMs);
      return;
    }
    this.#timeout = undefined;
    this.#run();
  };
}
