import { newMachine } from "../test/apply-helpers.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { CommandBatch } from "../commands/command.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { packTxn } from "../commands/txn-codec.ts";
import type { TxnCommand } from "../commands/txn-command.ts";
import { TXN_KEYS_MAX } from "../../limits.ts";
import { ResultReader } from "../results/result.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { bytesOf, intervalOf } from "../test/model.ts";
import { KvMachine } from "./machine.ts";
import { TxnScanCost } from "./txn-scan-cost.ts";

const KEYS = 30_000;
/** Enough full-keyspace ranges to exceed the limit for one transaction. */
const RANGES = Math.ceil(TXN_KEYS_MAX / KEYS) + 1;
const ALL = intervalOf("k", "l");

function apply(
  machine: KvMachine,
  build: (batch: CommandBatch) => void,
  { slice = 10_000, isWanted = true } = {},
): ResultReader | undefined {
  const batch = new CommandBatch();
  build(batch);
  const { count } = batch;
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: 1, commands, count }, isWanted);
  while (!machine.step(slice));
  const reader = new ResultReader(machine.results());
  return reader.next() ? reader : undefined;
}

function create(keys: number): KvMachine {
  const machine = newMachine();
  for (let from = 0; from < keys; from += 10_000)
    apply(machine, (batch) => {
      for (let key = from; key < Math.min(keys, from + 10_000); key++)
        batch.put(bytesOf(`k${key}`), bytesOf(String((key * 7_919) % keys)));
    });
  return machine;
}

const range = (request: Partial<RangeRequest>): RangeRequest => ({
  interval: ALL,
  limit: 1,
  order: "descending",
  sortBy: "key",
  keysOnly: false,
  countOnly: false,
  revision: undefined,
  ...request,
});

/** Creates a transaction that writes one key and reads `count` ranges. */
const writeTxn = (count: number, request: RangeRequest): Uint8Array =>
  packTxn(
    {
      compare: [],
      success: [
        {
          kind: "put",
          key: bytesOf("written"),
          value: bytesOf(""),
          lease: undefined,
          ttlMs: undefined,
          ignoreValue: false,
          ignoreLease: false,
          prevKv: false,
        },
        ...Array.from({ length: count }, () => ({ kind: "range", request }) as const),
      ],
      failure: [],
    },
    10_000,
  ).slice();

/** @guarantee bounded-memory */
test("every member rejects a write transaction that would scan too many keys", () => {
  const machine = create(KEYS);
  const { revision } = machine;
  const compare: TxnCommand["compare"][number] = {
    where: ALL,
    target: "version",
    result: "equal",
    number: 1,
    value: bytesOf(""),
    lease: undefined,
  };
  const manyCompares = { compare: Array.from({ length: RANGES }, () => compare), success: [], failure: [] };
  for (const txn of [
    writeTxn(RANGES, range({ sortBy: "modRevision" })),
    writeTxn(RANGES, range({ sortBy: "value" })),
    writeTxn(RANGES, range({ minModRevision: 1_000_000 })),
    writeTxn(RANGES, range({ revision: revision - 1 })),
    writeTxn(RANGES, range({ revision: revision - 1, countOnly: true })),
    writeTxn(RANGES, range({ limit: 0 })),
    packTxn(manyCompares, 10_000).slice(),
  ]) {
    for (const options of [{ slice: 1_000 }, { slice: 1_000_000 }, { isWanted: false }]) {
      const reader = apply(machine, (batch) => batch.txn(txn), options);
      assert.equal(machine.revision, revision, "nothing was written");
      if (options.isWanted !== false)
        assert.deepEqual(reader?.rejection, { code: "txnKeys", max: TXN_KEYS_MAX, lease: undefined });
    }
  }
});

test("single keys, counts, short ranges and one full range are allowed regardless of key count", () => {
  const machine = create(KEYS);
  for (const [count, request] of [
    [2_000, range({ countOnly: true })],
    [2_000, range({ limit: 10 })],
    [1, range({ sortBy: "createRevision" })],
    [1, range({ sortBy: "value", limit: 2 })],
  ] as const) {
    const before = machine.revision;
    const reader = apply(machine, (batch) => batch.txn(writeTxn(count, request)));
    assert.equal(reader?.rejection, undefined);
    assert.equal(machine.revision, before + 1);
  }
});

test("members compute the same weight whether or not they have freed compacted tombstones", () => {
  const machine = create(1_000);
  apply(machine, (batch) => batch.deleteRange(intervalOf("k1", "k5")));
  apply(machine, (batch) => batch.deleteRange(intervalOf("k7", "k8")));
  apply(machine, (batch) => batch.put(bytesOf("k0"), bytesOf("again")));
  apply(machine, (batch) => batch.compact(machine.revision - 1));
  const { data } = machine as unknown as { readonly data: MvccStore };
  const weigh = (): number[] =>
    [range({ revision: machine.revision - 1 }), range({ sortBy: "value" }), range({ limit: 0 })].map((request) => {
      const weight = new TxnScanCost(data, machine.revision);
      weight.add(request);
      while (!weight.isDone) weight.step(10);
      return weight.keys;
    });
  const before = weigh();
  const { historyBytes } = machine.table;
  while (!machine.maintain(1_000));
  assert.ok(machine.table.historyBytes < historyBytes);
  assert.deepEqual(weigh(), before);
});

test("reads spend no slices on keys deleted before their revision, and see those deleted since", () => {
  const machine = create(5_000);
  apply(machine, (batch) => batch.deleteRange(intervalOf("k", "k998")));
  const first = machine.range(range({ order: "ascending" }));
  const compare = { where: ALL, target: "version", result: "greater", number: 0, value: bytesOf(""), lease: undefined } as const;
  const comparison = machine.readTxn(packTxn({ compare: [compare], success: [], failure: [] }, 10_000).slice());
  const hasher = machine.hash();
  apply(machine, (batch) => batch.deleteRange(ALL));
  const count = machine.range(range({ countOnly: true, revision: machine.revision - 1 }));
  for (const read of [first, count, hasher, comparison]) assert.ok(typeof read === "object" && "step" in read && read.step(10));
  assert.deepEqual(
    [first.result(), count.result()].map((result) => "count" in result && [result.returned, result.count]),
    [
      [1, 2],
      [0, 2],
    ],
  );
});

test("earlier tombstones do not count toward the weight of a range", () => {
  const machine = create(100);
  apply(machine, (batch) => batch.deleteRange(ALL));
  const { data } = machine as unknown as { readonly data: MvccStore };
  const weight = new TxnScanCost(data, machine.revision);
  weight.add(range({ sortBy: "value" }));
  weight.step(1_000);
  assert.equal(weight.keys, 0);
});
