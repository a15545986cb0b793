/**
 * The runtime's own timers and clocks. An application's tests may replace the globals with fakes, but the node's thread and the
 * peers go on in real time, so a client must too.
 */
import { setImmediate } from "node:timers";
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
  // Deno may have it only in node:timers.
  setImmediate: unfaked(root, "setImmediate") ?? setImmediate,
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

/** Tells a new thread how far the wall clock is ahead of its parent's monotonic clock, in milliseconds. */
const WALL_CLOCK_OFFSET_VARIABLE = "DENGINE_WALL_CLOCK_OFFSET_MS";

/** On Bun and Deno, the wall clock is all that threads share, so each uses it once to align with its parent's clock. */
function alignWithParent(): number {
  const { isMainThread } = process.getBuiltinModule("node:worker_threads");
  // oxlint-disable-next-line node/no-process-env -- see clockEnvironment(); Deno may deny access
  const parentOffsetMs = isMainThread ? 0 : Number(bestEffort(() => process.env[WALL_CLOCK_OFFSET_VARIABLE]) ?? 0);
  return realTime.wallNow() - parentOffsetMs - hrtimeMs();
}

const THREAD_OFFSET_MS = RUNTIME === "Node.js" ? 0 : alignWithParent();

/** Returns the variables that give a new thread this thread's monotonic time, even if the wall clock has been stepped. */
export function clockEnvironment(): Record<string, string> {
  return RUNTIME === "Node.js" ? {} : { [WALL_CLOCK_OFFSET_VARIABLE]: String(realTime.wallNow() - monotonicMs()) };
}

/** Returns milliseconds on the monotonic clock, whose origin is the same in all threads. */
export function monotonicMs(): number {
  return THREAD_OFFSET_MS + hrtimeMs();
}
