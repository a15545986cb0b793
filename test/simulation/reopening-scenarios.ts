/** @guarantee host-isolation */
/** Members whose nodes are lost under their clients. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { EngineError } from "../../src/errors.ts";
import { call, deployVoters } from "./availability-scenarios.ts";
import type { SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

/** Fails the next sync, and so many of those that follow. Resolves once the replica has noticed. */
async function failSyncs(deployment: SimDeployment, replica: SimReplica, count: number): Promise<void> {
  for (let after = 0; after < count; after++) replica.disk.fileSystem.fail({ operation: "dataSync", errno: "EIO", after });
  await deployment.until("its node has failed", () => replica.logs.some((line) => line.startsWith("state failed")));
  assert.match(replica.engine!.health().reasons.join(), /reopening, because of DISK_FAILED/, "the member stays failed");
}

export const SCENARIOS: Scenarios = {
  "a member whose syncs fail reopens, tells its lock's holder, and resumes its watch": async (seed) => {
    for (const count of [1, 3]) {
      const deployment = await deployVoters(count, { ...withBucket(seed), maxRequestGapMs: 300 });
      const [replica] = deployment.random.shuffle(deployment.running) as [SimReplica];
      const engine = replica.engine!;
      const lock = await call(deployment, replica, () => engine.lock("locks/held", { leaseTtlMs: 600_000 }));
      const first = await call(deployment, replica, () => engine.put("k/first", ""));
      const seen: number[] = [];
      const watch = async (): Promise<void> => {
        for await (const batch of engine.watch({ prefix: "k/" }, { fromRevision: first.revision, only: "puts" }))
          if (batch.kind === "events")
            seen.push(...batch.events.map((event) => (event.kind === "put" ? event.kv.modRevision : 0)));
      };
      replica.process.deliver(() => void watch().catch((error: unknown) => assert.ok(EngineError.is(error), String(error))));
      await failSyncs(deployment, replica, 1 + deployment.random.below(3));
      assert.ok(lock.signal.aborted, "the holder was not told");
      const error: unknown = await call(deployment, replica, () => engine.put("rejected", "").catch((thrown: unknown) => thrown));
      assert.ok(EngineError.is(error) && error.isRetryable, "a call cannot be retried");
      await deployment.settle();
      await deployment.scheduler.advance(2_000);
      deployment.isIdle = true;
      await deployment.scheduler.advance(2_000);
      const { kvs } = await call(deployment, replica, () => engine.range({ prefix: "k/" }));
      const revisions = kvs.map(({ modRevision }) => modRevision).filter((revision) => revision >= first.revision);
      assert.deepEqual(
        // The keys of locks are gone again.
        seen.filter((revision) => revisions.includes(revision)),
        revisions.sort((a, b) => a - b),
        "the watch has missed or repeated a write",
      );
    }
  },

  "a member can be stopped at any point of its reopening": async (seed) => {
    for (const delayMs of [0, 100, 140, 400, 1_000]) {
      const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 300 });
      const [replica] = deployment.random.shuffle(deployment.running) as [SimReplica];
      await failSyncs(deployment, replica, 1);
      await deployment.scheduler.advance(delayMs);
      deployment.stop(replica);
      await deployment.until("it has stopped", () => !replica.process.alive, 30_000);
      assert.equal(replica.engine!.state.kind, "closed");
      await deployment.settle();
    }
  },
};
