/**
 * Tests backups under faults. A backup is taken from a cluster under faults, then new members
 * restore it and bootstrap a cluster, also under faults. The new cluster must start with the data
 * and history that the first cluster's model has at the backup's revision.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { loadSnapshotInput } from "../../src/snapshot-file/snapshot-input.ts";
import { EngineError } from "../../src/errors.ts";
import { Nemesis } from "./nemesis.ts";
import { ELECTIONS } from "./profiles.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { generatePlan } from "./fault-plan.ts";
import { simulate, type BackupWithModel } from "./bootstrap-simulation.ts";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { simulate as simulateStart } from "./start-revision-simulation.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { firstIfShort, seeds, unlessShort } from "../support/depth.ts";

/** Takes a backup under faults, and returns it with its cluster's model. */
async function takeBackup(seed: number, store: "segments" | "memory"): Promise<BackupWithModel> {
  const plan = generatePlan(new FaultyCluster({ seed, nodes: 0 }).random.split("plan"), {
    ...ELECTIONS,
    store,
    faultEveryMs: 100,
  });
  const { electionTimeoutMs, heartbeatMs } = plan;
  const cluster = new ObservedCluster({
    seed,
    nodes: 3,
    segmentBytes: 8 << 10,
    engine: { electionTimeoutMs, heartbeatMs, timeoutMs: 1_000 },
    node: { store, minSnapshotLogBytes: 8 << 10, maxHistoryRevisions: 120 + (seed % 3) * 500, minHistoryRevisions: 10 },
  });
  const { scheduler, nodes, random } = cluster;
  const writerRandom = random.split("writers");
  for (const node of nodes) cluster.start(node);
  while (!nodes.every(({ engine }) => engine?.state.kind === "ready")) await scheduler.advance(10);
  let failure: Error | undefined;
  const ignoreEngineError = (error: Error): void => {
    // Faults may fail these calls, and the test does not need all of them.
    if (!EngineError.is(error)) failure ??= error;
  };
  let writes = 0;
  const write = (node: FaultyNode): void => {
    const { engine } = node;
    if (engine === undefined) return;
    const key = `k/${writerRandom.below(30)}`;
    const value = `v${++writes}`;
    const kind = writerRandom.below(10);
    if (kind === 0) engine.delete(key).catch(ignoreEngineError);
    else if (kind === 1) engine.put(key, value, { ttlMs: writerRandom.pick([500, 60_000]) }).catch(ignoreEngineError);
    else if (kind === 2)
      engine
        .lease({ ttlMs: writerRandom.pick([600, 3_600_000]), keepAlive: false })
        .then((lease) => engine.put(key, value, { lease }), ignoreEngineError)
        .catch(ignoreEngineError);
    else engine.put(key, value).catch(ignoreEngineError);
  };
  const backups: Uint8Array[] = [];
  const backUp = async (node: FaultyNode): Promise<void> => {
    const chunks: Uint8Array[] = [];
    for await (const chunk of node.engine!.maintenance.snapshot()) chunks.push(chunk);
    backups.push(Buffer.concat(chunks));
  };
  const nemesis = new Nemesis(cluster, plan);
  nemesis.start();
  for (let elapsedMs = 0; elapsedMs < 3_000 || (backups.length === 0 && elapsedMs < 20_000); elapsedMs += 10) {
    const node = writerRandom.pick(nodes);
    if (node.process?.isRunning === true) {
      node.process.deliver(() => write(node));
      const hasEnoughData = elapsedMs > 1_000 && cluster.observer.model.revision > 60;
      if (hasEnoughData && elapsedMs % 100 === 0 && node.engine !== undefined)
        node.process.deliver(() => void backUp(node).catch(ignoreEngineError));
    }
    await scheduler.advance(10);
  }
  nemesis.stop();
  if (failure !== undefined) throw failure;
  assert.ok(backups.length > 0, "a backup was taken");
  const backup = await loadSnapshotInput(toChunks(writerRandom.pick(backups)), {
    skipHashCheck: false,
    spoolDirectory: "",
    random: random.split("loading"),
    pause: () => Promise.resolve(),
    signal: undefined,
  });
  return { backup, model: cluster.observer.model };
}

async function* toChunks(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  for (let offset = 0; offset < bytes.byteLength; offset += 10_000) yield bytes.subarray(offset, offset + 10_000);
}

for (const store of firstIfShort(["segments", "memory"] as const)) {
  /** @guarantee snapshots */
  test(`a new cluster starts with a backup's data even if it loses disks meanwhile, with the store ${store}`, async (context) => {
    for (let seed = 1; seed <= 3; seed++) {
      const restored = await takeBackup(seed, store);
      const { revision, compactRevision } = restored.backup.description;
      assert.ok(restored.backup.keys > 3 && revision > 20);
      for (let run = 1; run <= 3; run++) {
        const { wipes, rejected, rounds } = await simulate({ seed: seed * 10 + run, restored });
        context.diagnostic(
          `backup of revisions ${compactRevision + 1} to ${revision}: ${wipes} disks lost, ${rejected} members rejected, ${rounds} rounds`,
        );
      }
    }
  });
}

async function runSeeds(run: typeof simulateStart): Promise<void> {
  for (const seed of seeds(15)) await run({ seed });
}

/** @guarantee snapshots */
test("members that restored at different times agree on one state, despite power failures and lost disks", () =>
  runSeeds(simulateStart));

const START_MUTANTS = [
  ["a raised state keeps its sequence", "core/kv/snapshots/bootstrap-state.ts", ", sequence: revision }", " }", /states differ/],
  [
    "a raised state is not loaded",
    "node/membership/identity/start-revision.ts",
    'if (context.phase === "open")',
    "if (false)",
    /no progress/,
  ],
] as const;

for (const [name, file, find, replace, failure] of unlessShort(START_MUTANTS)) {
  test(`the simulation of start revisions detects the mutant: ${name}`, async (context) => {
    const edits = [{ file, find, replace }];
    const mutant = await buildSimulator<typeof simulateStart>(edits, "test/simulation/start-revision-simulation.ts");
    context.after(mutant.close);
    await assert.rejects(runSeeds(mutant.simulate), failure);
  });
}
