/**
 * The conformance suite for LogStore implementations. It works with any test runner:
 *
 *   for (const { name, run } of logStoreSuite(open)) test(name, run);
 *
 * Each case opens and closes its own store.
 *
 * The suite cannot show that data survives a crash. A store needs its own crash tests for that.
 */
import { equalBytes } from "../core/bytes.ts";
import { EngineError } from "../errors.ts";
import { ENTRY_HEADER_BYTES, sealEntry, type Entry } from "../core/raft/entry.ts";
import type { LogStore } from "./storage.ts";
import { FEATURE_LEVEL } from "../core/feature-levels.ts";

/** A test case, which rejects if the store misbehaves. */
export interface SuiteCase {
  readonly name: string;
  run(): Promise<void>;
}

/**
 * Creates the test cases. `open` must return an empty store whose log starts at index 1. For a
 * Storage, it must first call bootstrap() with index 0 and term 0.
 */
export function logStoreSuite(open: () => Promise<LogStore>): readonly SuiteCase[] {
  return Object.entries(CASES).map(([name, check]) => ({
    name,
    run: async () => {
      const store = await open();
      try {
        await check(store);
      } finally {
        await store.close();
      }
    },
  }));
}

const CASES: Readonly<Record<string, (store: LogStore) => Promise<void>>> = {
  "a new log is empty and starts at index 1": async (store) => {
    assertEqual(store.firstIndex, 1, "firstIndex");
    assertEqual(store.lastIndex, 0, "lastIndex");
    await assertRejects(store.read({ from: 1, through: 1, maxBytes: 1000 }), "a read of an empty log");
  },
  "entries are read back as they were written": async (store) => {
    const entries = [createEntry(1, 1, 0), createEntry(2, 1, 1), createEntry(3, 2, 700), createEntry(4, 2, 40_000)];
    await store.append({ vote: { term: 1, votedFor: "00000000000000aa" }, entries: entries.slice(0, 2) });
    await append(store, entries.slice(2));
    assertEqual(store.lastIndex, 4, "lastIndex");
    await assertLogContains(store, entries);
  },
  "empty and vote-only writes resolve and leave entries unchanged": async (store) => {
    await append(store, []);
    await store.append({ vote: { term: 3, votedFor: undefined }, entries: [] });
    assertEqual(store.lastIndex, 0, "lastIndex");
    await append(store, [createEntry(1, 3, 5)]);
    await store.append({ vote: { term: 4, votedFor: "00000000000000bb" }, entries: [] });
    await assertLogContains(store, [createEntry(1, 3, 5)]);
  },
  "concurrent writes keep their order": async (store) => {
    const entries = Array.from({ length: 300 }, (_, i) => createEntry(i + 1, 1 + Math.floor(i / 100), i % 37));
    const order: number[] = [];
    await Promise.all(
      entries.map(async (entry) => {
        await append(store, [entry]);
        order.push(entry.index);
      }),
    );
    assertEqual(order.join(), entries.map((entry) => entry.index).join(), "completion order");
    await assertLogContains(store, entries);
  },
  "a write with a gap is rejected and changes nothing": async (store) => {
    await append(store, [createEntry(1, 1, 9)]);
    await assertRejects(append(store, [createEntry(3, 1, 9)]), "a write that leaves a gap");
    await assertRejects(append(store, [createEntry(2, 1, 9), createEntry(4, 1, 9)]), "a write with a gap");
    assertEqual(store.lastIndex, 1, "lastIndex");
    await assertLogContains(store, [createEntry(1, 1, 9)]);
  },
  "a write with a lower term than the last entry is rejected": async (store) => {
    await append(store, [createEntry(1, 5, 9)]);
    await assertRejects(append(store, [createEntry(2, 4, 9)]), "a write of a lower term");
    await assertLogContains(store, [createEntry(1, 5, 9)]);
  },
  "a write to an existing index replaces that entry and all after it": async (store) => {
    const old = Array.from({ length: 10 }, (_, i) => createEntry(i + 1, 1, 100));
    await append(store, old);
    const replaced = [createEntry(4, 2, 50), createEntry(5, 2, 60)];
    await store.append({ vote: { term: 2, votedFor: undefined }, entries: replaced });
    assertEqual(store.lastIndex, 5, "lastIndex");
    await assertLogContains(store, [...old.slice(0, 3), ...replaced]);
    await assertRejects(store.read({ from: 6, through: 6, maxBytes: 1000 }), "a read of a replaced entry");
    const more = [createEntry(6, 3, 7)];
    await append(store, more);
    await assertLogContains(store, [...old.slice(0, 3), ...replaced, ...more]);
  },
  "entries replaced before they were durable stay replaced": async (store) => {
    const writes = [
      [createEntry(1, 1, 8), createEntry(2, 1, 8), createEntry(3, 1, 8)],
      [createEntry(2, 2, 9)],
      [createEntry(2, 3, 10), createEntry(3, 3, 11)],
      [createEntry(1, 4, 12)],
    ];
    await Promise.all(writes.map((entries) => append(store, entries)));
    assertEqual(store.lastIndex, 1, "lastIndex");
    await assertLogContains(store, [createEntry(1, 4, 12)]);
  },
  "a read stops before it exceeds maxBytes, but returns at least one entry": async (store) => {
    const entries = Array.from({ length: 20 }, (_, i) => createEntry(i + 1, 1, 1000));
    await append(store, entries);
    const bytes = entries[0]!.record.byteLength;
    const count = async (from: number, maxBytes: number): Promise<number> =>
      (await store.read({ from, through: 20, maxBytes })).length;
    assertEqual(await count(3, 1), 1, "entries read with a limit of one byte");
    assertEqual(await count(3, bytes * 4), 4, "entries read with a limit of four entries");
    assertEqual(await count(3, bytes * 5 - 1), 4, "entries read with a limit just below five entries");
    assertEqual(await count(19, bytes * 10), 2, "entries read to the end of the log");
  },
  "a long read returns many small entries and a large one": async (store) => {
    const entries: Entry[] = [];
    for (let index = 1; index <= 400; index++) entries.push(createEntry(index, 1, index === 200 ? 600_000 : 2500));
    for (let i = 0; i < entries.length; i += 7) await append(store, entries.slice(i, i + 7));
    await assertLogContains(store, entries);
    assertEntriesEqual(await store.read({ from: 150, through: 250, maxBytes: 10_000_000 }), entries.slice(149, 250));
  },
  "a read outside the log is rejected": async (store) => {
    await append(store, [createEntry(1, 1, 1), createEntry(2, 1, 1)]);
    await assertRejects(store.read({ from: 0, through: 1, maxBytes: 100 }), "a read before the first entry");
    await assertRejects(store.read({ from: 1, through: 3, maxBytes: 100 }), "a read beyond the last entry");
    await assertRejects(store.read({ from: 2, through: 1, maxBytes: 100 }), "a read of a range that ends before it begins");
  },
  "entries already read are unaffected by later writes": async (store) => {
    await append(store, [createEntry(1, 1, 100), createEntry(2, 1, 100)]);
    const before = await store.read({ from: 1, through: 2, maxBytes: 10_000 });
    await append(store, [createEntry(2, 2, 100)]);
    for (let index = 3; index < 40; index++) await append(store, [createEntry(index, 2, 100)]);
    assertEntriesEqual(before, [createEntry(1, 1, 100), createEntry(2, 1, 100)]);
  },
  "entries not covered by a snapshot are not discarded": async (store) => {
    const entries = Array.from({ length: 50 }, (_, i) => createEntry(i + 1, 1, 200));
    await append(store, entries);
    await store.discard(50);
    assertEqual(store.firstIndex, 1, "firstIndex");
    await assertLogContains(store, entries);
  },
  "a closed store rejects calls, and close is idempotent": async (store) => {
    const write = append(store, [createEntry(1, 1, 3)]);
    const closed = store.close();
    await write;
    await closed;
    await store.close();
    await assertRejects(append(store, [createEntry(2, 1, 3)]), "a write after close()", "CLOSED");
    await assertRejects(store.read({ from: 1, through: 1, maxBytes: 3 }), "a read after close()", "CLOSED");
  },
};

function append(store: LogStore, entries: readonly Entry[]): Promise<void> {
  return store.append({ vote: undefined, entries });
}

/** Creates an entry whose bytes are unique within the suite. */
function createEntry(index: number, term: number, payloadBytes: number): Entry {
  const record = new Uint8Array(ENTRY_HEADER_BYTES + payloadBytes);
  for (let i = ENTRY_HEADER_BYTES; i < record.length; i++) record[i] = (index * 31 + term * 7 + i) & 0xff;
  return sealEntry(record, {
    index,
    term,
    clockMs: index * 10,
    kind: index % 5 === 0 ? "configuration" : "command",
    featureLevel: FEATURE_LEVEL,
  });
}

async function assertLogContains(store: LogStore, entries: readonly Entry[]): Promise<void> {
  const last = entries[entries.length - 1]!.index;
  assertEqual(store.lastIndex, last, "lastIndex");
  const actual: Entry[] = [];
  while (actual.length < entries.length) {
    const page = await store.read({ from: entries[actual.length]!.index, through: last, maxBytes: 100_000 });
    if (page.length === 0) throw new Error("read returned no entries");
    actual.push(...page);
  }
  assertEntriesEqual(actual, entries);
}

function assertEntriesEqual(actual: readonly Entry[], expected: readonly Entry[]): void {
  assertEqual(actual.length, expected.length, "number of entries");
  expected.forEach((expectedEntry, i) => {
    const actualEntry = actual[i]!;
    const hasSameFields = (["index", "term", "kind", "clockMs"] as const).every(
      (name) => actualEntry[name] === expectedEntry[name],
    );
    if (!hasSameFields || !equalBytes(actualEntry.record, expectedEntry.record))
      throw new Error(`entry ${expectedEntry.index} of term ${expectedEntry.term} was read back with different contents`);
  });
}

export async function assertRejects(
  promise: Promise<unknown>,
  description: string,
  code: "INVALID_ARGUMENT" | "CLOSED" = "INVALID_ARGUMENT",
): Promise<void> {
  const error = await promise.then(
    () => undefined,
    (caught: unknown) => caught,
  );
  if (!EngineError.is(error, code)) throw new Error(`${description} must be rejected with ${code}`, { cause: error });
}

export function assertEqual(actual: unknown, expected: unknown, description: string): void {
  const shorten = (value: unknown): string => String(value).slice(0, 2_000);
  if (actual !== expected) throw new Error(`${description}: expected ${shorten(expected)}, found ${shorten(actual)}`);
}
