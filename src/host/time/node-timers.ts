/**
 * The runtime's own timers and clocks. An application's tests may replace the globals with fakes, but the node's thread and the
 * peers go on in real time, so a client must too.
 */
import { runInThisContext } from "node:vm";
import { bestEffort } from "../best-effort.ts";
import { RUNTIME } from "../node-runtime.ts";

/** Jest runs modules in a context of their own, whose timers may already be fake when this one loads. */
const root = runInThisContext("globalThis") as typeof globalThis;

/** Vitest fakes the timers of that context too. Its fakes, from @sinonjs/fake-timers, keep the originals on their clock. */
function unfaked<Target extends object, Name extends keyof Target & string>(target: Target, name: Name): Target[Name] {
  const { clock } = (target[name] ?? {}) as { readonly clock?: Record<string, Target[Name]> };
  return clock?.[`_${name}`] ?? target[name];
}

const RealDate = unfaked(root, "Date");

export const realTime: {
  readonly setTimeout: (callback: () => void, delayMs: number) => NodeJS.Timeout;
  readonly clearTimeout: (timeout: NodeJS.Timeout | undefined) => void;
  readonly setImmediate: (callback: () => void) => unknown;
  readonly queueMicrotask: (callback: () => void) => void;
  readonly hrtime: () => [number, number];
  readonly wallNow: () => number;
} = {
  setTimeout: unfaked(root, "setTimeout").bind(root),
  clearTimeout: unfaked(root, "clearTimeout").bind(root),
  setImmediate: unfaked(root, "setImmediate"),
  queueMicrotask: unfaked(root, "queueMicrotask").bind(root),
  hrtime: unfaked(root.process ?? process, "hrtime"),
  wallNow: () => RealDate.now(),
};

/** Resolves after `ms` of real time. */
export function sleepInRealTime(ms: number): Promise<void> {
  return new Promise((resolve) => realTime.setTimeout(resolve, ms));
}

/** Returns `process.hrtime` in milliseconds. Node.js counts it from the last boot, but Bun and Deno from the thread's start. */
export function hrtimeMs(): number {
  const time = realTime.hrtime();
  return time[0] * 1000 + time[1] / 1e6;
}

/** Tells a new thread its parent's `ClockReadings`, as JSON. */
const PARENT_CLOCKS_VARIABLE = "DENGINE_PARENT_CLOCKS";
/** Bun and Deno report the machine's uptime in whole seconds. */
const UPTIME_RESOLUTION_MS = 1_000;

interface ClockReadings {
  readonly monotonicMs: number;
  readonly wallMs: number;
  /** Missing if Deno denies access. */
  readonly uptimeMs?: number | undefined;
}

function uptimeMs(): number | undefined {
  return bestEffort(() => process.getBuiltinModule("node:os").uptime() * 1000);
}

/**
 * Returns the time from the parent's readings to this thread's start, usually a few milliseconds. Only the wall clock can
 * measure it, and may have been stepped meanwhile. An impossible result counts as 0, so this thread then lags slightly.
 */
function startDelayMs(parent: ClockReadings): number {
  const delayMs = performance.timeOrigin - parent.wallMs;
  const ageMs = hrtimeMs();
  const maxElapsedMs = (uptimeMs() ?? Infinity) - (parent.uptimeMs ?? 0) + UPTIME_RESOLUTION_MS;
  return delayMs >= 0 && delayMs + ageMs <= maxElapsedMs ? delayMs : 0;
}

/** Returns the monotonic time at which this thread started. On Bun and Deno, threads share no precise monotonic clock. */
function alignWithParent(): number {
  const { isMainThread } = process.getBuiltinModule("node:worker_threads");
  // oxlint-disable-next-line node/no-process-env -- see clockEnvironment(); Deno may deny access
  const readings = isMainThread ? undefined : bestEffort(() => process.env[PARENT_CLOCKS_VARIABLE]);
  if (readings === undefined) return realTime.wallNow() - hrtimeMs();
  const parent = JSON.parse(readings) as ClockReadings;
  return parent.monotonicMs + startDelayMs(parent);
}

const THREAD_OFFSET_MS = RUNTIME === "Node.js" ? 0 : alignWithParent();

/** Returns the variables that give a new thread this thread's monotonic time, even if the wall clock is stepped. */
export function clockEnvironment(): Record<string, string> {
  if (RUNTIME === "Node.js") return {};
  const readings: ClockReadings = { uptimeMs: uptimeMs(), monotonicMs: monotonicMs(), wallMs: realTime.wallNow() };
  return { [PARENT_CLOCKS_VARIABLE]: JSON.stringify(readings) };
}

/** Returns milliseconds on the monotonic clock, whose origin is the same in all threads. */
export function monotonicMs(): number {
  return THREAD_OFFSET_MS + hrtimeMs();
}
