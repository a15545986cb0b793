/**
 * The real clock, built on `process.hrtime`, `Date.now` and event-loop timers. `process.hrtime` takes
 * about 50 ns. `performance.now` is unsuitable because other processes do not share its origin.
 */
import { readFileSync } from "node:fs";
import { hostname, uptime } from "node:os";
import { eventLoopUtilization } from "../node-builtins.ts";
import { TIMER_MS_MAX, type Clock, type Timer } from "./clock.ts";
import { bestEffort } from "../best-effort.ts";
import { UPTIME_REFRESH_MS } from "../limits.ts";
import { hrtimeMs, monotonicMs, realTime } from "./node-timers.ts";

/**
 * Uptime is also reread when the wall clock shifts this much relative to the monotonic clock, which
 * indicates a suspend or a clock adjustment.
 */
const WALL_CLOCK_SHIFT_MS = 5;
/** The OS reports uptime in hundredths of a second, so smaller differences are noise. */
const UPTIME_NOISE_MS = 20;
/** A timer that is at least this long waits one more millisecond, because firing early would wake its thread twice. */
const TIMER_MARGIN_DELAY_MS_MIN = 20;

/**
 * Creates the real clock. A timer keeps the thread's event loop alive until it fires, is canceled,
 * or unref() is called.
 */
export function createNodeClock(): Clock {
  const suspended = new SuspendTime();
  return {
    now: monotonicMs,
    wallNow: realTime.wallNow,
    // Only Linux reports uptime with subsecond precision and including time spent suspended.
    ...(process.platform === "linux" ? { elapsedNow: () => suspended.elapsedMs() } : {}),
    busyMs: () => eventLoopUtilization().active,
    setTimer: (delayMs, callback) => new NodeTimer(delayMs, callback),
    defer: (callback) => {
      realTime.setImmediate(callback);
    },
  };
}

/**
 * Returns an ASCII identifier for the monotonic clock's origin, which is one boot of one machine.
 * Processes with the same identifier can compare their readings.
 *
 * If the OS has no boot ID, the identifier is derived from the wall-clock second of the boot.
 * Setting the wall clock then changes the identifier, so readings are never compared by mistake.
 */
export function monotonicOrigin(): string {
  const bootId = kernelBootId();
  if (bootId === "") return `${hostname().replace(/[^ -~]/g, "?")} ${Math.round((realTime.wallNow() - hrtimeMs()) / 1_000)}`;
  // In a container, the monotonic clock may have a fixed offset from the host's.
  const offset = /monotonic\s+(-?\d+)\s+(\d+)/.exec(readSystemFile("/proc/self/timens_offsets"));
  return `${bootId} ${offset?.[1] ?? 0} ${offset?.[2] ?? 0}`;
}

/** Identifies this machine's wall clock until it is stepped by a second or more, or the machine restarts. */
export function wallClockId(): string {
  return `${monotonicOrigin()} ${Math.round((realTime.wallNow() - hrtimeMs()) / 1_000)}`;
}

/** Returns an ID that all processes on this kernel share, even across containers, or "" if the OS has none. */
export function kernelBootId(): string {
  return readSystemFile("/proc/sys/kernel/random/boot_id").trim();
}

/** Reads a system file. Returns "" if it is missing or unreadable. */
export function readSystemFile(path: string): string {
  return bestEffort(() => readFileSync(path, "latin1")) ?? "";
}

/**
 * Measures the total time that a Linux machine has been suspended since boot. During suspend,
 * uptime advances while the monotonic clock does not.
 */
class SuspendTime {
  #suspendedMs = Number.NEGATIVE_INFINITY;
  #refreshAt = Number.NEGATIVE_INFINITY;
  #wallOffset = 0;

  /** Returns the monotonic time plus the time spent suspended. */
  elapsedMs(): number {
    const now = monotonicMs();
    const wallOffset = realTime.wallNow() - now;
    if (now < this.#refreshAt && Math.abs(wallOffset - this.#wallOffset) < WALL_CLOCK_SHIFT_MS) return now + this.#suspendedMs;
    this.#refreshAt = now + UPTIME_REFRESH_MS;
    this.#wallOffset = wallOffset;
    // Read the monotonic clock last, so that a pause between the two reads does not count as a
    // suspend.
    const ms = uptime() * 1_000 - monotonicMs();
    if (ms > this.#suspendedMs + UPTIME_NOISE_MS) this.#suspendedMs = ms;
    return now + this.#suspendedMs;
  }
}

class NodeTimer implements Timer {
  readonly #dueMs: number;
  readonly #callback: () => void;
  #timeout: NodeJS.Timeout | undefined;
  #isUnref = false;

  constructor(delayMs: number, callback: () => void) {
    this.#dueMs = monotonicMs() + delayMs;
    this.#callback = callback;
    this.#arm(delayMs);
  }

  cancel(): void {
    realTime.clearTimeout(this.#timeout);
    this.#timeout = undefined;
  }

  unref(): void {
    this.#isUnref = true;
    this.#timeout?.unref();
  }

  #arm(delayMs: number): void {
    const marginMs = delayMs >= TIMER_MARGIN_DELAY_MS_MIN ? 1 : 0;
    this.#timeout = realTime.setTimeout(this.#onTimeout, Math.min(Math.max(0, Math.ceil(delayMs)) + marginMs, TIMER_MS_MAX));
    if (this.#isUnref) this.#timeout.unref();
  }

  readonly #onTimeout = (): void => {
    // The event loop counts whole milliseconds, so its timers can fire up to 1 ms early, which this
    // class must not do.
    const remainingMs = this.#dueMs - monotonicMs();
    if (remainingMs > 0) {
      this.#arm(remainingMs);
      return;
    }
    this.#timeout = undefined;
    this.#callback();
  };
}
