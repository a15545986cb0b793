/**
 * Two V8 flags that the CLI changes at runtime. An embedded engine changes neither, because it does
 * not own the process.
 *
 * The flags apply to all threads, and V8 rejects cached code while either differs from its default.
 * That would add about 45 ms to a thread's startup, so they are changed only after the engine's
 * threads have started. Threads started later, such as password workers, may pay that cost.
 */
import { PerformanceObserver } from "node:perf_hooks";
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";

const V8_MAJOR = Number.parseInt(process.versions.v8, 10);

/** V8 11's default interrupt budget: bytes of a function's code executed between optimization checks. */
const BUDGET_BYTES = 67_584;
const OPENING_BUDGET_BYTES = 1_000_000;
/** Workers cannot see the Node.js flags, so they inherit under this key whether the operator set a budget. */
const CHOSEN = "d-engine: the operator has chosen a budget";
if (process.execArgv.some((flag) => /^--?interrupt[-_]budget=/.test(flag))) setEnvironmentData(CHOSEN, true);

/**
 * Makes V8 optimize only long-running functions. Opening the engine calls many functions a few
 * thousand times and never again, and compiling them took a quarter of the restart time. No-op on
 * later V8 versions or if the operator set a budget.
 */
export function optimiseLate(isLate: boolean): void {
  if (V8_MAJOR === 11 && getEnvironmentData(CHOSEN) !== true)
    setFlagsFromString(`--interrupt-budget=${isLate ? OPENING_BUDGET_BYTES : BUDGET_BYTES}`);
}

/** By default, the main thread's young generation grows to 32 MiB on any long-running server. */
const YOUNG_BYTES_ENOUGH = 8 << 20;
/** It may keep growing while GC takes more than this share of the time, as with 1,000 calls in flight. */
const COLLECTING_SHARE_MAX = 0.05;
const SECOND_MS = 1_000;
/** The CLI and its loader each have a copy of this module, and share the delay under this key. */
const PAUSE = "d-engine: pause before the bound";

/** Delays a later boundYoungGeneration() by `ms`, so that compiled code can be cached first. */
export function postponeBound(ms: number): void {
  setEnvironmentData(PAUSE, ms);
}

/**
 * Keeps this thread's young generation small as long as that is cheap. Workers get a limit when
 * they start, but the main thread can only be stopped from growing. The flag exists in V8 11 to 14.
 */
export function boundYoungGeneration(): void {
  if (V8_MAJOR > 14) return;
  let since = performance.now();
  const from = since + Number(getEnvironmentData(PAUSE) ?? 0);
  let collectingMs = 0;
  let isCostly = false;
  let isBound = false;
  new PerformanceObserver((collections) => {
    for (const { duration } of collections.getEntries()) collectingMs += duration;
    const now = performance.now();
    if (now < from) return;
    if (now - since >= SECOND_MS) {
      isCostly = collectingMs > COLLECTING_SHARE_MAX * (now - since);
      since = now;
      collectingMs = 0;
    }
    const bytes = getHeapSpaceStatistics().find(({ space_name: name }) => name === "new_space")?.space_size ?? 0;
    if (isBound === (bytes >= YOUNG_BYTES_ENOUGH && !isCostly)) return;
    isBound = !isBound;
    setFlagsFromString(`--semi-space-growth-factor=${isBound ? 1 : 2}`);
  }).observe({ type: "gc" });
}
