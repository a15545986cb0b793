/**
 * Two settings of V8 that the program changes while it runs. An embedded engine changes none,
 * because the process is not its own.
 *
 * The settings hold for all threads. While one differs from its default, V8 refuses cached code.
 * That would cost a thread about 45 ms at its start, so both are changed only after the threads of
 * the engine have started. A thread that starts later, such as one for passwords, may pay that.
 */
import { PerformanceObserver } from "node:perf_hooks";
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";

const V8_MAJOR = Number.parseInt(process.versions.v8, 10);

/** By default, V8 11 considers optimising a function each time it has run this many bytes of its code. */
const BUDGET_BYTES = 67_584;
const OPENING_BUDGET_BYTES = 1_000_000;
/** Other threads do not see the flags of Node.js. So they inherit under this name whether a budget is among them. */
const CHOSEN = "d-engine: the operator has chosen a budget";
if (process.execArgv.some((flag) => /^--?interrupt[-_]budget=/.test(flag))) setEnvironmentData(CHOSEN, true);

/**
 * Makes V8 optimise only the functions that run for long. An opening calls many functions some
 * thousand times and then never again, and compiling them took a quarter of a restart. With
 * later versions of V8 this does nothing, and neither if the operator has chosen a budget.
 */
export function optimiseLate(isLate: boolean): void {
  if (V8_MAJOR === 11 && getEnvironmentData(CHOSEN) !== true)
    setFlagsFromString(`--interrupt-budget=${isLate ? OPENING_BUDGET_BYTES : BUDGET_BYTES}`);
}

/** V8 would let the young generation of the first thread reach 32 MiB on any server that has run for a while. */
const YOUNG_BYTES_ENOUGH = 8 << 20;
/** It may grow further while collections take more than this share of the time, as with 1,000 calls under way. */
const COLLECTING_SHARE_MAX = 0.05;
const SECOND_MS = 1_000;
/** The program and the file that runs it each have a copy of this module. They share the pause under this name. */
const PAUSE = "d-engine: pause before the bound";

/** Makes a later boundYoungGeneration() wait this long, so that compiled code can be cached first. */
export function postponeBound(ms: number): void {
  setEnvironmentData(PAUSE, ms);
}

/**
 * Keeps the young generation of this thread small while that costs little. Other threads get a
 * bound when they are started, but the first one can only be stopped from growing. V8 11 to 14 have
 * this setting.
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
