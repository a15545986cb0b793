import assert from "node:assert/strict";
import { test } from "node:test";
import { packTxn } from "../commands/txn-codec.ts";
import { PointResultReader, ReadBatch } from "../reads/point-reads.ts";
import { apply, begin, newMachine } from "../test/apply-helpers.ts";
import { listOmittedValues } from "./omitted-values.ts";

/** @guarantee bounded-memory */
test("a value that a transaction read at an earlier revision and omitted survives a compaction", () => {
  const machine = newMachine();
  const [key, value] = [Uint8Array.of(1), new Uint8Array(100_000)];
  const put = { lease: undefined, ttlMs: undefined, ignoreValue: false, ignoreLease: false, prevKv: false };
  const write = { kind: "put", key, value, ...put } as const;
  for (let i = 0; i < 3; i++) apply(machine, (batch) => batch.txn(packTxn({ compare: [], success: [write], failure: [] })));
  const interval = { start: key, end: undefined };
  const request = {
    interval,
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision: 2,
  } as const;
  begin(machine, (batch) => batch.txn(packTxn({ compare: [], success: [{ kind: "range", request }, write], failure: [] })));
  while (!machine.step(1_000));
  const modRevisions = listOmittedValues(machine.results(0)).map(({ kv }) => kv.modRevision);
  assert.deepEqual(modRevisions, [2]);
  const pin = machine.pinOmittedValues()!;
  apply(machine, (batch) => batch.compact(machine.revision));
  const fetchedBytes = (): number | undefined => {
    while (!machine.maintain(1_000));
    const batch = new ReadBatch();
    batch.get(key);
    const kv = new PointResultReader(machine.readVersions(batch.finish(), modRevisions, 1 << 20)).next();
    return typeof kv === "object" ? kv.value.length : undefined;
  };
  assert.equal(fetchedBytes(), value.length);
  pin.release();
  assert.equal(fetchedBytes(), undefined);
});
