/** The clients of one process. They run in the test process, so a kill loses no record. */
import { setTimeout as sleep } from "node:timers/promises";
import type { OperationBody } from "../../simulation/checkers/history.ts";
import type { PerformResult } from "../../support/node-commands.ts";
import { recordCall } from "../../support/recorded-clients.ts";
import { CALLS_IN_FLIGHT_MAX, LOCK_HOLD_MS, TICK_MS } from "./limits.ts";
import { LOCK_NAME, type Facts } from "./oracle.ts";
import type { Boot } from "./replica.ts";

const KEYS = ["key/0", "key/1", "key/2"];

/** Resolves once `isStopped` returns true or the process has exited, and no call is in flight. */
export async function runCalls(boot: Boot, { operations, timeouts }: Facts, isStopped: () => boolean): Promise<void> {
  const inFlight = new Set<Promise<void>>();
  for (let count = 0; !isStopped() && boot.process.isRunning; await sleep(TICK_MS)) {
    if (inFlight.size >= CALLS_IN_FLIGHT_MAX) continue;
    const body = chooseBody(count++, operations.length + 1);
    const origin = { client: boot.name, node: boot.name, body, consistency: "linearizable" } as const;
    const calling = recordCall(operations, origin, () => boot.process.request<PerformResult>({ kind: "perform", body })).then(
      ({ call, error }) => {
        inFlight.delete(calling);
        if (error?.startsWith("TIMEOUT") === true) timeouts.push({ node: boot.name, call, end: performance.now() });
      },
    );
    inFlight.add(calling);
  }
  await Promise.all(inFlight);
}

/** `serial` makes values and amounts unique, as the checker requires. */
function chooseBody(count: number, serial: number): OperationBody {
  switch (count % 4) {
    case 0:
      return { kind: "put", key: KEYS[serial % KEYS.length]!, value: `v${serial}`, ttlMs: undefined };
    case 1:
      return { kind: "get", keys: [...KEYS, "counter"] };
    case 2:
      return { kind: "increment", key: "counter", by: serial };
    default:
      return { kind: "range", prefix: "key/", limit: 0 };
  }
}

/** A hold lasts from the response that granted the lock to the last request that found it held, so it is never overstated. */
export async function contendForLock(boot: Boot, { holds }: Facts, isStopped: () => boolean): Promise<void> {
  while (!isStopped() && boot.process.isRunning) {
    const token = await boot.attempt<number>({ kind: "lock", name: LOCK_NAME });
    // The final history may have been read by now.
    if (isStopped()) return;
    if (token !== undefined) {
      const fromMs = performance.now();
      let toMs: number | undefined;
      for (let at = fromMs; ; at = performance.now()) {
        if ((await boot.attempt<boolean>({ kind: "isHeld" })) !== true) break;
        toMs = at;
        if (at >= fromMs + LOCK_HOLD_MS) break;
        await sleep(LOCK_HOLD_MS / 2);
      }
      if (toMs !== undefined) holds.push({ name: LOCK_NAME, node: boot.name, token, fromMs, toMs });
      await boot.attempt({ kind: "unlock" });
    }
    await sleep(TICK_MS);
  }
}
