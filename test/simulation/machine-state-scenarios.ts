/** Runs a machine whose state is a generated graph through kills during its snapshots, and one whose majority is slow. */
import assert from "node:assert/strict";
import type { Machine } from "../../src/features/machines/api.ts";
import { defineMachine } from "../../src/features/machines/client/define-machine.ts";
import {
  createGraphState,
  fingerprintGraph,
  GRAPH_OPERATIONS,
  runGraphStep,
} from "../../src/features/machines/test/graph-commands.ts";
import type { GraphStep } from "../../src/features/machines/test/graph-commands.ts";
import { ledgerWithFee } from "../../src/features/machines/test/ledger-machines.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { createTestCluster } from "../../src/testing/test-cluster.ts";
import type { Scenarios } from "./scenario-tests.ts";

const ROUNDS = 8;
const WIDE_KEYS = 1_100;
const LEASE_TTL_MS = 2_000;
const PREFIX = "__d-engine/machines/graph/";

/** Small requests split a base, and most deltas, into many chunks. */
async function killDuringSnapshots(seed: number): Promise<void> {
  const random = new SimRandom(seed);
  const engine = { leaseTtlMs: LEASE_TTL_MS, limits: { maxRequestBytes: 8_192 }, log: () => {} };
  await using cluster = await createTestCluster({ seed, engine });
  const model = createGraphState(WIDE_KEYS);
  const graph = defineMachine({
    name: "graph",
    initial: createGraphState(WIDE_KEYS),
    commands: {
      run(state, steps: GraphStep[]) {
        for (const step of steps) runGraphStep(state, step);
        state.wide["filler"] = String(steps).repeat(50);
      },
    },
  });
  const errors: unknown[] = [];
  const open = (name: string): Promise<Machine<typeof graph>> =>
    cluster.engine(name).machine(graph, { onError: (error) => errors.push(error) });
  const run = async (machine: Machine<typeof graph>): Promise<void> => {
    const steps = Array.from({ length: 12 }, (): GraphStep => [random.below(GRAPH_OPERATIONS), random.below(8), random.below(8)]);
    for (const step of steps) runGraphStep(model, step);
    model.wide["filler"] = String(steps).repeat(50);
    await machine.execute("run", steps);
  };
  const survivor = await open("n1");
  let kills = 0;
  for (let round = 0; round < ROUNDS; round++) {
    const name = round % 2 === 0 ? "n2" : "n3";
    const writer = await open(name);
    for (let count = 0; count < 6; count++) await run(random.chance(0.5) ? writer : survivor);
    await writer.query(() => {});
    const { revision } = await cluster.engine("n1").txn({});
    const watch = cluster.engine("n1").watch({ prefix: `${PREFIX}snapshots/` }, { only: "puts", fromRevision: revision + 1 });
    let isClosed = false;
    const closing = writer.close().then(
      () => (isClosed = true),
      () => {},
    );
    await watch[Symbol.asyncIterator]().next();
    await watch.close();
    if (random.chance(0.7) && !isClosed) {
      kills++;
      await cluster.crash(name);
      await cluster.restart(name);
    } else await Promise.all([run(survivor), closing]);
    await run(survivor);
    await using newcomer = await open(name);
    assert.equal(
      fingerprintGraph(await newcomer.query((state) => state)),
      fingerprintGraph(model),
      "a new process has another state",
    );
    await cluster.clock.advance(2 * LEASE_TTL_MS);
  }
  assert.ok(kills > 0, "no process was killed during a snapshot");
  assert.deepEqual(errors.map(String), []);
}

/** The faulty process is the oldest, and the only one that is running when its command commits. */
async function slowMajority(seed: number): Promise<void> {
  const random = new SimRandom(seed);
  await using cluster = await createTestCluster({ seed, nodes: 1, engine: { leaseTtlMs: 120_000, log: () => {} } });
  const blamed = new Set<string>();
  const machines = [];
  for (const name of ["n1", "c1", "c2"]) {
    const client = name === "n1" ? cluster.engine(name) : await cluster.connect({ leaseTtlMs: 120_000 });
    machines.push(await client.machine(ledgerWithFee(name === "n1" ? 50 : 1), { onError: () => blamed.add(name) }));
  }
  await cluster.clock.advance(1_000);
  for (const name of ["c1", "c2"]) cluster.link("n1", name, "cut");
  await machines[0]!.execute("pay", 9);
  await cluster.clock.advance(35_000 + random.below(10_000));
  cluster.heal();
  await cluster.clock.advance(60_000);
  assert.deepEqual([...blamed], ["n1"], "the minority has overruled the majority");
  for (const machine of machines) assert.equal(await machine.query(({ balance }) => balance), 990);
}

export const SCENARIOS: Scenarios = {
  "kills during the snapshots of a generated graph lose nothing": killDuringSnapshots,
  "slow processes are not outvoted by a faulty one": slowMajority,
};
