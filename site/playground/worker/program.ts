/** Evaluates the visitor's program. Its scope keeps an ordinary program reproducible; the security boundary is ui/sandbox.ts. */
import type { TestCluster } from "d-engine/testing";
import { SimRandom } from "../../../src/testing/simulated/sim-random.ts";

export async function runProgram(source: string, scope: Record<string, unknown>): Promise<void> {
  // oxlint-disable-next-line typescript/no-implied-eval -- this runs in the sandbox
  await new Function(...Object.keys(scope), `"use strict"; return (async () => {${source}\n})()`)(...Object.values(scope));
}

/** Replaces the usual sources of time and randomness. */
export function createGlobals(seed: number, clock: TestCluster["clock"], log: (...values: unknown[]) => void): object {
  const random = new SimRandom(seed).split("program");
  const now = (): number => clock.now().getTime();
  const startedAtMs = now();
  const rejectTimer = (): never => {
    throw new TypeError("real timers are not reproducible; use await sleep(ms)");
  };
  return {
    log,
    sleep: clock.sleep,
    console: { log, debug: log, info: log, warn: log, error: log },
    Math: Object.create(Math, { random: { value: () => random.fraction() } }),
    Date: new Proxy(Date, {
      apply: () => String(clock.now()),
      construct: (_, values) => Reflect.construct(Date, values.length === 0 ? [now()] : values),
      get: (_, name) => (name === "now" ? now : Reflect.get(Date, name)),
    }),
    performance: { now: () => now() - startedAtMs },
    setTimeout: rejectTimer,
    setInterval: rejectTimer,
  };
}
