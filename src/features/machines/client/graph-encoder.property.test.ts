/** Bases and deltas of generated graphs, the reader of format 1, and the mutants that the properties must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { stringify } from "devalue";
import * as fc from "fast-check";
import { testMutants } from "../../../../test/simulation/scenario-tests.ts";
import { propertyRuns } from "../../../../test/support/depth.ts";
import { createGraphState, fingerprintGraph, runGraphStep } from "../test/graph-commands.ts";
import { graphSteps, snapshotsRestoreTheState } from "../test/snapshot-properties.ts";
import { FORMAT_1_CODEC } from "./format-1-codec.ts";
import { EncodableState, runSteps } from "./encodable-state.ts";
import { copyValue } from "./machine-values.ts";

const CLIENT = "features/machines/client";
const DEPTH = 20_000;

/** @guarantee state-machines */
test("a base and its deltas restore the state at their position, whoever writes them, while commands go on", async () => {
  await fc.assert(snapshotsRestoreTheState, propertyRuns(40));
});

test("the reader of format 1 restores whatever devalue writes", async () => {
  const property = fc.property(graphSteps, (steps) => {
    const state = createGraphState(0);
    for (const step of steps) runGraphStep(state, step);
    const value = [state, Object.assign([], { 1000: 1 }), /a/g, Object(1n), new DataView(new ArrayBuffer(4), 1, 2)];
    const text = stringify(value);
    assert.equal(stringify(FORMAT_1_CODEC.decode(Buffer.from(text))), text);
  });
  await fc.assert(property, propertyRuns(200));
});

test("nothing recurses along references", () => {
  // This is what devalue would write for a chain, given enough stack.
  const links = Array.from({ length: DEPTH }, (_, at) => ({ next: at + 1 === DEPTH ? 0 : at + 1 }));
  const chain = FORMAT_1_CODEC.decode(Buffer.from(JSON.stringify(links)));
  const state = runSteps(EncodableState.track(() => ({})));
  const journal = state.openJournal();
  Object.assign(journal.wrap(state.root), { chain });
  journal.prepare();
  journal.commit();
  const { root } = runSteps(EncodableState.track(() => copyValue(state.root)));
  assert.equal(fingerprintGraph(root), fingerprintGraph({ chain }));
  assert.throws(() => FORMAT_1_CODEC.encode(chain), /more than 1000 levels deep/);
});

testMutants("src/features/machines/test/snapshot-properties.ts", [
  [
    "a snapshot has changes from after its position",
    "snapshots",
    /snapshot differs/,
    [`${CLIENT}/change-log.ts`, "this.#encoder?.preserve(target, key);", ""],
  ],
  [
    "a delta lacks the bytes that have changed in place",
    "snapshots",
    /snapshot differs/,
    [`${CLIENT}/change-log.ts`, "this.#record(target, Change.FILL, 0, target);", ""],
  ],
  [
    "the key history of a large object lacks its deletions",
    "snapshots",
    /snapshot differs/,
    [`${CLIENT}/tracked-objects.ts`, "else history.push(", "else if (isAdded) history.push("],
  ],
]);
