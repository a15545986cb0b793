/** Forces a lock's release in the simulator, and checks that its two holders do not overlap. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import type { Replicas } from "../../../client/test/replicas.ts";
import { openInspectedReplicas } from "../../../client/test/inspected-replicas.ts";

export const FORCED_TTL_MS = 6_000;

/** Resolves with how long the next holder had to wait. `delayMs` shifts the release relative to the keep-alives. */
export async function forceReleaseAndCheck(
  sim: Replicas,
  name: string,
  isPartitioned: boolean,
  delayMs: number,
): Promise<number> {
  const [first, second, operator] = sim.engines;
  const lock = await sim.wait(first.lock(name, { leaseTtlMs: FORCED_TTL_MS }));
  const { signal } = lock;
  signal.addEventListener("abort", () => void lock.close());
  const next = second.lock(name, { timeoutMs: 60_000 }).then((nextLock) => ({ nextLock, wasAborted: signal.aborted }));
  await sim.advance(delayMs);
  if (isPartitioned) sim.isolate(first.name);
  const startedAt = sim.now;
  assert.equal(await sim.wait(operator.admin.forceRelease(name, { token: lock.token })), true);
  const { nextLock, wasAborted } = await sim.wait(next);
  const waitedMs = sim.now - startedAt;
  assert.ok(wasAborted, "the next holder entered before the signal of the first had aborted");
  sim.isolate();
  await sim.wait(nextLock.release());
  await sim.advance(3_000);
  return waitedMs;
}

export async function simulate(context: TestContext): Promise<void> {
  const sim = await openInspectedReplicas(context);
  for (let delayMs = 100; delayMs < FORCED_TTL_MS; delayMs += 230)
    for (const isPartitioned of [true, false]) await forceReleaseAndCheck(sim, "lock", isPartitioned, delayMs);
}
