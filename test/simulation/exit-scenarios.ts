/**
 * Holders that give up their work as the exit listener does, and then crash or go on. The simulator cannot
 * block a thread, so only the tests with real processes have slow abort listeners.
 */
import assert from "node:assert/strict";
import type { Engine } from "../../src/engine/engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { EngineError } from "../../src/errors.ts";
import { scopeOf } from "../../src/client/scope/scope.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { createTestCluster } from "../../src/testing/test-cluster.ts";

const ROUNDS = 12;
const KINDS = ["lock", "singleton", "job"] as const;

export const SCENARIOS: Readonly<Record<string, (seed: number) => Promise<void>>> = {
  /** @guarantee locks */
  "an exiting holder's signals abort before its successors start, and its work does not wait for the TTL": async (seed) => {
    const random = new SimRandom(seed);
    await using cluster = await createTestCluster({ seed, engine: { leaseTtlMs: 60_000 } });
    const holders = new Map<string, { readonly name: string; readonly signal: AbortSignal }>();
    const violations: string[] = [];
    const isHeld = (kind: string): boolean => holders.get(kind)?.signal.aborted === false;
    const compete = (engine: Engine): void => {
      const hold = (kind: string, { signal }: { readonly signal: AbortSignal }): Promise<void> => {
        if (isHeld(kind)) violations.push(`two holders of the ${kind}`);
        holders.set(kind, { name: engine.name, signal });
        return new Promise((resolve) => signal.addEventListener("abort", () => resolve()));
      };
      const lock = (): void =>
        void engine
          .withLock("lock", { timeoutMs: Number.POSITIVE_INFINITY }, (held) => hold("lock", held))
          .catch((error: { readonly code?: string }) => error.code === "LOST" && lock());
      lock();
      engine.singleton("singleton", { onError: () => {}, restartDelayMs: 0 }, (context) => hold("singleton", context));
      engine.queue("jobs").work({ onError: () => {} }, (_, context) => hold("job", context));
    };
    await (await cluster.leader()).queue("jobs").add("", { maxStalls: ROUNDS });
    cluster.engines.forEach(compete);
    for (let round = 0; round < ROUNDS; round++) {
      await cluster.clock.advance(5_000);
      assert.deepEqual(violations, []);
      for (const kind of KINDS) assert.ok(isHeld(kind), `the ${kind} waits for the TTL`);
      const { name } = holders.get(random.pick(KINDS))!;
      const { heldLeases, context } = internalsOf(scopeOf(cluster.engine(name)).client as Engine)!;
      const isDone = heldLeases.ofFeatures.giveUp()!;
      // As if a later exit listener had thrown.
      if (random.chance(0.3)) continue;
      context.calls.rejectNewCalls(new EngineError("CLOSED", "the thread is blocked", {}));
      for (let waitedMs = 0; isDone[0] === 0 && waitedMs < 500; waitedMs++) await cluster.clock.advance(1);
      await cluster.crash(name);
      compete(await cluster.restart(name));
    }
  },
};
