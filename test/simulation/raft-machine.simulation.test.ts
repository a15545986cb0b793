/**
 * Tests user state machines under faults. Each acknowledged command must be applied exactly once
 * despite failovers, crashes and snapshots.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { CROWDED, DISKS, ELECTIONS, LOSSY } from "./profiles.ts";
import type { SwarmProfile } from "./fault-plan.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";
import { simulate, type SimulateRaft } from "./raft-simulation.ts";
import { unlessShort } from "../support/depth.ts";

const SEEDS = 6;
const PROFILE_SEEDS = 2;

/** Forces many snapshots: followers miss many entries, and logs are discarded early. */
const SNAPSHOTS: SwarmProfile = {
  ...DISKS,
  minSnapshotLogBytes: 2 << 10,
  segmentBytes: 4 << 10,
  maxFaultMs: 2_000,
  faults: { crash: 2, crashLeader: 2, isolateLeader: 2, partition: 2 },
  workload: { ...CROWDED, clientsPerNode: 3, writeShare: 0.8, bigShare: 0.2, bigBytes: 500 },
};

for (let seed = 1; seed <= SEEDS; seed++) {
  test(`each acknowledged command is applied exactly once, and reads see all acknowledged commands: seed ${seed}`, async () => {
    await simulate({ seed });
  });
}

for (const [name, profile] of Object.entries({ elections: ELECTIONS, disks: DISKS, lossy: LOSSY })) {
  test(`under the profile ${name}, each acknowledged command is applied exactly once`, async () => {
    for (let seed = 1; seed <= PROFILE_SEEDS; seed++) {
      const { acknowledged } = await simulate({ seed, profile });
      assert.ok(acknowledged > 50, `only ${acknowledged} were acknowledged`);
    }
  });
}

test("state machines are restored from their own snapshots and the leader's, with no command lost or applied twice", async () => {
  let restored = 0;
  for (let seed = 1; seed <= 4; seed++) {
    restored += (await simulate({ seed, profile: SNAPSHOTS })).restored;
  }
  assert.ok(restored > 10, `only ${restored} restores`);
});

test("a seed is deterministic", async () => {
  assert.deepEqual(await simulate({ seed: 3 }), await simulate({ seed: 3 }));
});

const MUTANTS: readonly {
  readonly name: string;
  readonly edits: readonly Edit[];
  readonly profile: SwarmProfile;
  readonly maxSeeds: number;
}[] = [
  {
    name: "commands are applied while the state machine is being restored",
    edits: [{ file: "node/user-machine/user-state.ts", find: "return this.#restoring === undefined;", replace: "return true;" }],
    profile: SNAPSHOTS,
    maxSeeds: 10,
  },
  {
    name: "a restored state machine reapplies the snapshot's last entry",
    edits: [
      {
        file: "node/user-machine/user-state.ts",
        find: "this.appliedIndex = meta.lastIncludedIndex;",
        replace: "this.appliedIndex = meta.lastIncludedIndex - 1;",
      },
    ],
    profile: SNAPSHOTS,
    maxSeeds: 10,
  },
  {
    name: "a snapshot contains commands applied after it started",
    edits: [
      {
        file: "node/user-machine/test/recording-machine.ts",
        find: "const texts = this.texts.slice();",
        replace: "const { texts } = this;",
      },
    ],
    // The state must be large enough for a snapshot to take several iterations.
    profile: { ...SNAPSHOTS, workload: { ...SNAPSHOTS.workload!, bigShare: 0.9, bigBytes: 4_000 } },
    maxSeeds: 5,
  },
  {
    name: "a query is served before the commands that it must see are applied",
    edits: [
      {
        file: "node/user-machine/user-state.ts",
        find: "this.#host.read(call, now, () => this.#addQuery(call, now + call.timeoutMs)),",
        replace: "this.#addQuery(call, now + call.timeoutMs),",
      },
    ],
    profile: ELECTIONS,
    maxSeeds: 5,
  },
];

for (const { name, edits, profile, maxSeeds } of unlessShort(MUTANTS)) {
  test(`the user state machine simulation detects the mutant: ${name}`, async (context) => {
    const { simulate: simulateMutant, close } = await buildSimulator<SimulateRaft>(edits, "test/simulation/raft-simulation.ts");
    try {
      for (let seed = 1; seed <= maxSeeds; seed++) {
        try {
          await simulateMutant({ seed, profile });
        } catch (error) {
          context.diagnostic(`seed ${seed}: ${String(error).split("\n", 1)[0]}`);
          return;
        }
      }
      assert.fail(`not detected in ${maxSeeds} seeds`);
    } finally {
      await close();
    }
  });
}
