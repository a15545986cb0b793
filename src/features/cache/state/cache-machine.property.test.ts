import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as fc from "fast-check";
import { buildEdited, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { propertyRuns, unlessShort } from "../../../../test/support/depth.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { apply, newMachine, restore, serialize } from "../../../core/kv/test/apply-helpers.ts";
import { CACHE_COMMAND_SET } from "../commands/cache-codecs.generated.ts";
import { CACHE_VALUE_BYTES_MAX } from "../limits.ts";
import { cacheCommand, checkCacheModel, readItem } from "../test/cache-model.ts";
import { isCacheLookup, lookUpCache, readCacheLookup } from "./cache-lookups.ts";
import { readBackupSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";

const PREFIX = mapKeyToBytes("c/");
const MACHINE = "features/cache/state/cache-machine.ts";

/** @guarantee caches */
test("the cache agrees with its model, evicts alike on a restored member, and leaves no trace in a backup", async () => {
  await checkCacheModel(propertyRuns(150));
});

const MUTANTS: Readonly<Record<string, Edit>> = {
  "a loader that stores its value without its claim": {
    file: MACHINE,
    find: "if (command.claim !== 0 && !this.#hasClaim(ref, command.claim)) return MISSED;",
    replace: "",
  },
  "a claim that is taken for an earlier one": { file: MACHINE, find: ".f64() === claim", replace: ".f64() >= claim" },
  "an old value that survives a write without space": {
    file: MACHINE,
    find: "if (ref !== 0) this.#entries.delete(prefix, ref);\n      this.evictions++;\n      return false;",
    replace: "this.evictions++;\n      return false;",
  },
  "a position that outlives its entry": { file: MACHINE, find: "if (recency !== 0) store.delete(recency);", replace: "" },
  "a cache that keeps the space that keys have taken": {
    file: MACHINE,
    find: "Math.min(excessBytes(), EVICTION_STEP_BYTES)",
    replace: "0",
  },
  "values in the backup": { file: "backup/upload/backup-entries.ts", find: "if (copied === 0)", replace: "if (true)" },
};

for (const [name, edit] of unlessShort(Object.entries(MUTANTS))) {
  /** @guarantee caches */
  test(`that model detects ${name}`, async (context) => {
    const { file, close } = await buildEdited([edit], "src/features/cache/test/cache-model.ts");
    context.after(close);
    const mutant = (await import(pathToFileURL(file).href)) as { readonly checkCacheModel: typeof checkCacheModel };
    await assert.rejects(mutant.checkCacheModel({ numRuns: 3_000, seed: 1, endOnFailure: true }), /Property failed/);
  });
}

test("an entry of short commands copies a bounded amount of values", () => {
  const machine = newMachine();
  const value = new Uint8Array(CACHE_VALUE_BYTES_MAX);
  const set = { kind: "set", key: PREFIX, holder: 0, claim: 0, ifAbsent: false, ttlMs: 0, format: "bytes", value } as const;
  apply(machine, (batch) => batch.record(CACHE_COMMAND_SET, PREFIX, set));
  const results = apply(machine, (batch) => {
    for (let ttlMs = 1; ttlMs <= 100; ttlMs++)
      batch.record(CACHE_COMMAND_SET, PREFIX, { kind: "expire", key: PREFIX, holder: 0, ttlMs });
  });
  const outcomes = [];
  while (results.next()) outcomes.push(CACHE_COMMAND_SET.declarationOf("expire").result(results)!.outcome);
  assert.equal(outcomes.indexOf("again"), ENTRY_WRITTEN_BYTES_MAX / CACHE_VALUE_BYTES_MAX);
  assert.equal(outcomes.at(-1), "again");
});

test("a backup in progress keeps no overwritten value in memory", () => {
  const machine = newMachine();
  const backup = readBackupSnapshot(machine);
  const set = {
    kind: "set",
    key: PREFIX,
    holder: 0,
    claim: 0,
    ifAbsent: false,
    ttlMs: 0,
    format: "bytes",
    value: PREFIX,
  } as const;
  for (let round = 0; round < 10; round++) apply(machine, (batch) => batch.record(CACHE_COMMAND_SET, PREFIX, set));
  while (!machine.maintain(1_000));
  assert.equal(machine.retainedBytes, 0);
  backup.cancel();
});

test("damaged commands, records, queries and results are rejected or harmless", async () => {
  const damage = fc.tuple(fc.nat(), fc.constantFrom(0, 1, 4, 0x40, 0x7f, 0xfe, 0xff));
  const commands = fc.array(fc.tuple(cacheCommand, damage, fc.boolean()), { maxLength: 20, size: "max" });
  const property = fc.property(commands, damage, (sequence, [offset, byte]) => {
    const runAll = (on: KvMachine): void => {
      for (const [original, [position, value], isDamaged] of sequence) {
        const bytes = CACHE_COMMAND_SET.pack(original).slice();
        if (isDamaged) bytes[position % bytes.length] = value;
        apply(on, (batch) => batch.packedRecord(CACHE_COMMAND_SET, PREFIX, bytes), on.clockMs + 300);
        readItem(on, "c/", "a");
      }
    };
    const machine = newMachine();
    runAll(machine);
    const stream = serialize(machine);
    assert.ok(restore(stream, machine.appliedIndex));
    stream[stream.length - 1 - (offset % stream.length)] = byte;
    const restored = restore(stream, machine.appliedIndex);
    if (restored !== undefined) runAll(restored);
  });
  await fc.assert(property, propertyRuns(100));
  const text = fc.string({ unit: "binary" });
  const field = fc.oneof(fc.jsonValue(), text, fc.array(text), fc.double(), fc.constant(undefined));
  const queries = fc.record({ kind: fc.constant("cache"), prefix: field, from: field, limit: field }, { requiredKeys: ["kind"] });
  const { data } = newMachine();
  await fc.assert(
    fc.property(queries, (query: object) => !isCacheLookup(query) || !!readCacheLookup(lookUpCache(data, PREFIX, query, 0))),
  );
  await fc.assert(fc.property(fc.uint8Array(), (bytes) => void readCacheLookup(bytes)));
});
