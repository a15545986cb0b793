/** Polling that leaves the CPU to the processes under test. */
import { setTimeout as sleep } from "node:timers/promises";

const POLL_INTERVAL_MS = 20;
/** This only ends a hang. */
const POLL_TIMEOUT_MS = 120_000;

export async function pollUntil(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + POLL_TIMEOUT_MS;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${String(condition)}`);
    await sleep(POLL_INTERVAL_MS);
  }
}
