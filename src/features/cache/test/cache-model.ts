/** Compares the cache's state machine with a model, with a copy that keeps being restored, and with a replay of its backup. */
import assert from "node:assert/strict";
import * as fc from "fast-check";
import { toBackupEntries } from "../../../backup/upload/backup-entries.ts";
import { writeBatchHeader } from "../../../core/batch.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { readBackupSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import { apply, newMachine, packBatch, restore, serialize } from "../../../core/kv/test/apply-helpers.ts";
import { stateHash } from "../../../core/kv/test/state-hash.ts";
import { decodeEntry, sealEntry } from "../../../core/raft/entry.ts";
import { readCommands } from "../../../node/consensus/applier.ts";
import { CACHE_COMMAND_SET } from "../commands/cache-codecs.generated.ts";
import { takenName, type CacheCommand, type CacheResult } from "../commands/cache-command.ts";
import { CACHE_CLAIM_MS } from "../limits.ts";
import { HEADER_BYTES, recordKeyOfText } from "../../../core/kv/unversioned/record-format.ts";
import { CACHE_ENTRIES, readCacheItem, type CacheItem } from "../state/cache-records.ts";
import { cacheCapacityBytes } from "../state/cache-space.ts";

const PREFIXES = ["c/", "c/d/"];
const NAMES = ["", "a", "ab", "b"];
/** A quarter of it holds about four entries. */
const SMALL_QUOTA_BYTES = 10_000;

const key = fc.constantFrom(...NAMES).map(mapKeyToBytes);
const ttlMs = fc.constantFrom(0, 0, 1_000, 9_000);
/** 1 stands for the key's last claim, and 2 for the one before. */
const claim = fc.constantFrom(0, 0, 1, 1, 2);
const value = fc.constantFrom("", "7", "07", String(Number.MAX_SAFE_INTEGER), "secret".repeat(50)).map(mapKeyToBytes);
const holder = fc.nat(1);
const setFields = { key, holder, claim, ifAbsent: fc.boolean(), ttlMs, format: fc.constantFrom("text", "json"), value };

export const cacheCommand: fc.Arbitrary<CacheCommand> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: fc.constant("set"), ...setFields }) },
  { weight: 4, arbitrary: fc.record({ kind: fc.constantFrom("claim", "claim", "delete"), key, holder, claim }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constantFrom("take", "deletePrefix"), key, holder }) },
  fc.record({ kind: fc.constant("increment"), key, holder, by: fc.constantFrom(1, -3), ttlMs }),
  fc.record({ kind: fc.constant("expire"), key, holder, ttlMs }),
  fc.record({
    kind: fc.constant("report"),
    hits: fc.nat(9),
    sinceMs: fc.oneof(fc.nat(10_000), fc.maxSafeNat()),
    misses: fc.nat(9),
    keys: fc.array(fc.record({ key }), { maxLength: 3 }),
  }),
);
const step = fc.record({
  prefix: fc.constantFrom(PREFIXES[0]!, ...PREFIXES),
  command: cacheCommand,
  afterMs: fc.constantFrom(0, 0, 0, 1, 999, 2_500),
  isRestored: fc.nat(9).map((draw) => draw === 9),
  keyBytes: fc.constantFrom(0, 0, 0, 0, 10, 3_000),
});

interface ModelEntry {
  readonly format: CacheItem["format"];
  readonly text: string;
  readonly deadline: number;
}

export function readItem(machine: KvMachine, prefix: string, name: string): CacheItem | undefined {
  const { data, clockMs } = machine;
  const store = data.evictable;
  const ref = store.find(recordKeyOfText(mapKeyToBytes(prefix), CACHE_ENTRIES.entryTag, name));
  return ref === 0 ? undefined : readCacheItem(store.header(ref), store.value(ref).slice(HEADER_BYTES), data.wallMsAt(clockMs));
}

/** Returns the outcome, and the number if the model can know it. A claim's text is its number, which `actual` supplies. */
function runModel(entries: Map<string, ModelEntry>, command: CacheCommand, nowMs: number, actual: CacheResult): string {
  if (command.kind === "report" || command.kind === "placeholder") return "done";
  const name = mapKey(command.key);
  const old = entries.get(name);
  const live = old !== undefined && old.deadline > nowMs ? old : undefined;
  const hasValue = live !== undefined && live.format !== "claim";
  const deadline = "ttlMs" in command && command.ttlMs > 0 ? nowMs + command.ttlMs : Number.POSITIVE_INFINITY;
  if ("claim" in command && command.claim !== 0 && (old?.format !== "claim" || old.text !== String(command.claim)))
    return "missed";
  switch (command.kind) {
    case "set":
      if (command.ifAbsent && hasValue) return "exists";
      entries.set(name, { format: command.format, text: mapKey(command.value), deadline });
      return "done";
    case "claim":
      if (command.claim === 0 && live !== undefined) return "exists";
      entries.set(name, { format: "claim", text: String(actual.number), deadline: nowMs + CACHE_CLAIM_MS });
      return "done";
    case "delete":
    case "take":
      entries.delete(name);
      return hasValue ? "done" : "missed";
    case "expire":
      if (hasValue) entries.set(name, { ...live, deadline });
      return hasValue ? "done" : "missed";
    case "increment": {
      const base = hasValue ? live : { format: "json" as const, text: "0", deadline };
      const sum = Number(base.text) + command.by;
      if (!/^(0|-?[1-9]\d*)$/.test(base.text) || !Number.isSafeInteger(sum)) return "invalid";
      entries.set(name, { ...base, text: String(sum) });
      return `done ${sum}`;
    }
    case "deletePrefix": {
      const deleted = [...entries].filter(([each]) => each.startsWith(name));
      for (const [each] of deleted) entries.delete(each);
      return `done ${deleted.filter(([, entry]) => entry.format !== "claim" && entry.deadline > nowMs).length}`;
    }
  }
}

function backupOf(machine: KvMachine): Buffer {
  const serializer = readBackupSnapshot(machine);
  const slices = [];
  for (let slice; (slice = serializer.read(1 << 16)) !== undefined;) slices.push(slice);
  return Buffer.concat(slices);
}

function applyRecord(machine: KvMachine, record: Uint8Array): ResultReader {
  const entry = decodeEntry(record, 0)!;
  machine.begin({ ...entry, ...readCommands(entry) }, true);
  while (!machine.step(2));
  return new ResultReader(machine.results());
}

function runSteps(steps: readonly (typeof step extends fc.Arbitrary<infer Step> ? Step : never)[], isSmall: boolean): void {
  const [machine, replay] = [newMachine(), newMachine()];
  let copy = newMachine();
  if (isSmall) for (const each of [machine, replay, copy]) apply(each, (batch) => batch.setStorageQuota(SMALL_QUOTA_BYTES));
  const model = new Map(PREFIXES.map((prefix) => [prefix, new Map<string, ModelEntry>()]));
  const claims = new Map<string, number[]>();
  for (const { prefix, command: drawn, afterMs, isRestored, keyBytes } of steps) {
    const entries = model.get(prefix)!;
    const name = "key" in drawn ? mapKey(drawn.key) : "";
    const earlier = claims.get(prefix + name) ?? [];
    const command = "claim" in drawn && drawn.claim > 0 ? { ...drawn, claim: earlier[drawn.claim - 1] ?? 1e9 } : drawn;
    const { record, count } = packBatch((batch) => {
      batch.record(CACHE_COMMAND_SET, mapKeyToBytes(prefix), command);
      if (keyBytes > 0) batch.put(Uint8Array.of(1), new Uint8Array(keyBytes));
    });
    const clockMs = machine.clockMs + afterMs;
    writeBatchHeader(record, { origin: "0000000000000001", bootId: 1, sequence: 1, commands: count });
    sealEntry(record, { index: machine.appliedIndex + 1, term: 1, clockMs, kind: "command", featureLevel: FEATURE_LEVEL });
    const { evictions } = machine.features.caches;
    const results = applyRecord(machine, record);
    assert.ok(results.next() && results.rejection === undefined);
    const result = CACHE_COMMAND_SET.declarationOf(command.kind).result(results)!;
    if (command.kind === "claim" && command.claim === 0 && result.outcome === "done") {
      assert.ok(!earlier.includes(result.number), "a claim is never repeated");
      claims.set(prefix + name, [result.number, ...earlier]);
    }

    const hasEvicted = machine.features.caches.evictions > evictions;
    assert.ok(isSmall || !hasEvicted);
    const before = entries.get(name);
    // An eviction may precede the command, and an expired claim may have been removed at any time.
    const isUncertain = hasEvicted || (before?.format === "claim" && before.deadline <= clockMs);
    const attempt = new Map(entries);
    const hasNumber = result.outcome === "done" && (command.kind === "increment" || command.kind === "deletePrefix");
    const actual = hasNumber ? `done ${result.number}` : result.outcome;
    if (isUncertain && runModel(attempt, command, clockMs, result) !== actual) entries.delete(name);
    const expected = runModel(entries, command, clockMs, result);
    if (!hasEvicted) assert.equal(actual, expected);
    if (command.kind === "take" && result.outcome === "done")
      assert.equal(mapKey(readItem(machine, prefix, takenName(result.number))!.bytes), before?.text);
    for (const [owner, owned] of model)
      for (const each of NAMES) {
        const item = readItem(machine, owner, each);
        if (item === undefined && hasEvicted) owned.delete(each);
        const entry = owned.get(each);
        const wanted = entry && entry.deadline > clockMs ? [entry.format, entry.format === "claim" || entry.text] : undefined;
        assert.deepEqual(item && [item.format, item.format === "claim" || mapKey(item.bytes)], wanted);
        // An entry that was evicted and then created again has a deadline that the model cannot know.
        if (item !== undefined && hasEvicted) owned.set(each, { ...entry!, deadline: clockMs + item.remainingMs });
        else if (item !== undefined) assert.equal(item.remainingMs, entry!.deadline - clockMs);
      }

    if (isRestored) copy = restore(serialize(copy), copy.appliedIndex)!;
    applyRecord(copy, record);
    const uploaded = toBackupEntries(record);
    assert.ok(!Buffer.from(uploaded).includes("secret"), "no value is in the backup");
    applyRecord(replay, uploaded);
  }
  assert.equal(stateHash(copy), stateHash(machine), "a restored member evicts the same entries");
  assert.equal(replay.data.evictable.sequence, 0);
  assert.deepEqual(backupOf(replay), backupOf(machine), "nothing else depends on the cache");

  apply(machine, () => {});
  assert.ok(
    machine.data.evictable.bytes <= cacheCapacityBytes({ data: machine.data, featureLevel: FEATURE_LEVEL }),
    "the cache gives way to other data",
  );
  for (const prefix of PREFIXES)
    apply(machine, (batch) =>
      batch.record(CACHE_COMMAND_SET, mapKeyToBytes(prefix), { kind: "deletePrefix", key: new Uint8Array(0) }),
    );
  apply(machine, () => {}, machine.clockMs + 86_400_000);
  assert.equal(machine.data.evictable.bytes, 0, "no record is left behind");
}

/** Rejects if it finds a difference. */
export async function checkCacheModel(parameters: {
  readonly numRuns: number;
  readonly seed?: number;
  readonly endOnFailure?: true;
}): Promise<void> {
  await fc.assert(fc.property(fc.array(step, { maxLength: 40, size: "max" }), fc.boolean(), runSteps), parameters);
}
