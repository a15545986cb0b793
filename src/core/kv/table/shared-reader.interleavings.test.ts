/** Explores the interleavings of a reader and a writer with a small index. The property tier uses the real size. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { SCENARIO_NAMES, type simulate } from "./test/reader-interleavings.ts";

const RACES_MAX = 3;

const edit = (name: string, find: string, replace: string): Edit => ({ file: `core/kv/table/${name}.ts`, find, replace });

async function build(...edits: Edit[]): Promise<typeof simulate> {
  const built = await buildSimulator<typeof simulate>(
    [
      edit("layout", "SEGMENT_SLOTS_LOG2 = 11", "SEGMENT_SLOTS_LOG2 = 4"),
      edit("layout", "SEGMENTS_LOG2 = 4", "SEGMENTS_LOG2 = 3"),
      ...edits,
    ],
    "src/core/kv/table/test/reader-interleavings.ts",
  );
  await built.close();
  return built.simulate;
}

const explore = await build();
for (const scenario of SCENARIO_NAMES)
  /** @guarantee eventual-reads */
  test(`a read is linearizable in every interleaving while ${scenario}`, (context) => {
    context.diagnostic(JSON.stringify({ counts: { interleavings: explore(scenario, RACES_MAX) } }));
  });

const ABSENT = /read as absent/;
const WRONG = /read as/;
const MUTANTS: readonly (readonly [name: string, scenario: string, symptom: RegExp, edit: Edit])[] = [
  [
    "a reader that uses an outdated directory depth",
    "the directory doubles",
    ABSENT,
    edit("shared-reader", "Atomics.load(this.#control, CONTROL_DEPTH) !== depth", "false"),
  ],
  [
    "a plain load of the link to the previous record",
    "an overwritten record",
    ABSENT,
    edit("shared-reader", "Atomics.load(words, recordAt + RECORD_PREVIOUS)", "words[recordAt + RECORD_PREVIOUS]"),
  ],
  [
    "a plain store that unlinks a record",
    "an overwritten record",
    ABSENT,
    edit("packed-table", "#storeLink(event,", "#setWord(event,"),
  ],
  [
    "a plain store that unlinks a tombstone",
    "a tombstone below",
    ABSENT,
    edit("packed-table", "#storeLink(successor,", "#setWord(successor,"),
  ],
  ["a plain store that links a record", "an overwritten record", WRONG, edit("packed-table", "#storeLink(key,", "#setWord(key,")],
  [
    "a reader that takes a compacted chain for an absent key",
    "an overwritten record",
    ABSENT,
    edit("shared-reader", "this.published() === published", "true"),
  ],
  ["a reader that validates with a load", "an overwritten record", WRONG, edit("shared-reader", "Atomics.add(", "Atomics.load(")],
  [
    "a writer that announces reuse with a store",
    "an overwritten record",
    WRONG,
    edit("shared-control", "add(this.words, CONTROL_RECLAMATIONS, 1)", "store(this.words, 0, this.words[0] + 1)"),
  ],
  [
    "a segment that is reused unannounced",
    "segments split again",
    ABSENT,
    edit("packed-table", "if (this.#index.retired) this.#reclaim();", "this.#index.reclaim();"),
  ],
  ["a removal that cuts a probe sequence", "colliding keys", ABSENT, edit("key-index", "isChainEnd ? 0 : SLOT_DELETED", "0")],
  [
    "a reader that uses the buffer of a dropped slab",
    "a slab is dropped",
    WRONG,
    edit("shared-reader", "this.#epochs[slab] === Atomics.load(this.#control, CONTROL_EPOCHS + slab)", "true"),
  ],
  [
    "a plain store that publishes a revision",
    "the revision passes",
    WRONG,
    edit("shared-control", "Atomics.store(this.#slots, slot, this.#bits[slot]!)", "this.#slots[slot] = this.#bits[slot]"),
  ],
];

for (const [name, scenario, symptom, mutation] of MUTANTS)
  test(`the interleavings expose ${name}`, async () => {
    const exploreMutant = await build(mutation);
    assert.throws(
      () =>
        exploreMutant(
          SCENARIO_NAMES.find((each) => each.startsWith(scenario))!,
          RACES_MAX,
        ),
      symptom,
    );
  });
