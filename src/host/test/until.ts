import { setImmediate, setTimeout as sleep } from "node:timers/promises";

/** Most conditions hold within this time. A longer wait leaves the CPU to what it waits for, and to other test files. */
const SPIN_MS = 10;
const POLL_MS = 2;

/** Waits until the condition holds. Rejects if that takes longer than `maxWaitMs`. */
export async function until(condition: () => boolean | Promise<boolean>, maxWaitMs = 30_000): Promise<void> {
  const startedAt = performance.now();
  while (!(await condition())) {
    const waitedMs = performance.now() - startedAt;
    if (waitedMs > maxWaitMs) throw new Error(`timed out waiting for condition: ${String(condition)}`);
    await (waitedMs < SPIN_MS ? setImmediate() : sleep(POLL_MS));
  }
}
