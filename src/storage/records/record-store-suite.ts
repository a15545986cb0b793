/**
 * The conformance suite for RecordStore implementations. It works with any test runner:
 *
 *   for (const { name, run } of recordStoreSuite(open, { persistent: true })) test(name, run);
 *
 * The suite cannot show that batches are atomic across a crash. A store needs its own crash tests
 * for that.
 */
import { assertEqual, assertRejects, type SuiteCase } from "../log-store-suite.ts";
import { numberKey } from "./record-index.ts";
import type { RecordRange, RecordStore } from "./record-store.ts";
import { encodeText } from "../../host/text.ts";

export interface RecordStoreCapabilities {
  /** Whether records survive closing and reopening the store. */
  readonly persistent: boolean;
}

/**
 * Creates the test cases. `open` must open the store with the given name, creating an empty one if
 * it does not exist. Each run of a case uses a new name.
 *
 * @experimental
 */
export function recordStoreSuite(
  open: (name: string) => Promise<RecordStore>,
  capabilities: RecordStoreCapabilities,
): readonly SuiteCase[] {
  const cases = capabilities.persistent ? { ...CASES, ...PERSISTENT_CASES } : CASES;
  return Object.entries(cases).map(([name, check], i) => ({
    name,
    run: async () => {
      const opened: RecordStore[] = [];
      const storeName = `suite-${i}-${nextStoreId++}`;
      const openStore = async (): Promise<RecordStore> => {
        const store = await open(storeName);
        opened.push(store);
        return store;
      };
      try {
        await check(await openStore(), openStore);
      } finally {
        for (const store of opened) await store.close();
      }
    },
  }));
}

let nextStoreId = 1;

type Cases = Readonly<Record<string, (store: RecordStore, reopen: () => Promise<RecordStore>) => Promise<void>>>;

const CASES: Cases = {
  "a new store is empty": async (store) => {
    assertEqual(await store.get(encodeText("a")), undefined, "a missing key");
    assertEqual((await read(store)).length, 0, "entries");
  },
  "a record can be put, read, replaced and deleted": async (store) => {
    await store.write({
      puts: [
        [encodeText("a"), encodeText("1")],
        [encodeText("b"), bytes()],
      ],
      deletes: [encodeText("c")],
    });
    assertEqual(decodeText(await store.get(encodeText("a"))), "1", "a");
    assertEqual(decodeText(await store.get(encodeText("b"))), "", "an empty value");
    await store.write({ puts: [[encodeText("a"), encodeText("2")]], deletes: [encodeText("b")] });
    assertEqual(decodeText(await store.get(encodeText("a"))), "2", "a, replaced");
    assertEqual(await store.get(encodeText("b")), undefined, "b, deleted");
    await store.write({ puts: [], deletes: [] });
    assertEqual(await keys(store), "a", "keys");
  },
  "keys of any length sort as unsigned bytes": async (store) => {
    const names = [
      bytes(0),
      bytes(0, 0),
      bytes(1),
      bytes(114),
      numberKey(114, 0, 0),
      numberKey(114, 0, 1),
      numberKey(114, 1, 0),
      numberKey(114, 2 ** 32, 7),
      numberKey(114, 2 ** 53 - 1, 2 ** 32 - 1),
      bytes(114, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255),
      numberKey(115, 5, 5),
      bytes(127),
      bytes(128),
      bytes(255),
      bytes(...Array.from({ length: 255 }, () => 255)),
    ];
    const shuffled = names.map((name, at) => ({ name, at: (at * 7) % names.length })).sort((a, b) => a.at - b.at);
    await store.write({ puts: shuffled.map(({ name }) => [name, name] as const), deletes: [] });
    const actual = await read(store);
    assertEqual(actual.map(([key]) => hex(key)).join(), names.map(hex).join(), "keys");
    for (const [key, value] of actual) assertEqual(hex(value), hex(key), "the value of its key");
    const descending = await read(store, { start: bytes(), reverse: true });
    assertEqual(descending.map(([key]) => hex(key)).join(), names.map(hex).toReversed().join(), "keys in reverse");
    for (let from = 0; from < names.length; from++) {
      const end = names[from + 3];
      const range = { start: names[from]!, ...(end === undefined ? {} : { end }) };
      const expected = names
        .map(hex)
        .slice(from, from + 3)
        .join();
      assertEqual((await read(store, range)).map(([key]) => hex(key)).join(), expected, "a range");
      const reversed = (await read(store, { ...range, reverse: true })).map(([key]) => hex(key)).toReversed();
      assertEqual(reversed.join(), expected, "a range in reverse");
    }
  },
  "entries() is a snapshot of the store at the time of the call": async (store) => {
    const name = (i: number): Uint8Array => numberKey(114, i, 0);
    await store.write({ puts: Array.from({ length: 2000 }, (_, i) => [name(i * 2), encodeText(`${i}`)] as const), deletes: [] });
    const iterator = store.entries({ start: bytes() })[Symbol.asyncIterator]();
    const first = await iterator.next();
    for (let round = 0; round < 4; round++) {
      await store.write({
        puts: Array.from({ length: 500 }, (_, i) => [name(i * 8 + round * 2 + 1), encodeText("later")] as const),
        deletes: Array.from({ length: 500 }, (_, i) => name(i * 8 + round * 2)),
      });
    }
    const actual = first.done === true ? [] : [...first.value];
    for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) actual.push(...next.value);
    assertEqual(
      actual.map(([, value]) => decodeText(value)).join(),
      Array.from({ length: 2000 }, (_, i) => `${i}`).join(),
      "values",
    );
    assertEqual((await read(store)).length, 2000, "entries after the writes");
    for await (const page of store.entries({ start: bytes() })) {
      assertEqual(page.length > 0, true, "no page is empty");
      break;
    }
    await store.write({ puts: [[name(1), encodeText("after a loop that was left")]], deletes: [] });
    assertEqual(decodeText(await store.get(name(1))), "after a loop that was left", "a write after an abandoned iteration");
  },
  "the caller may modify buffers that it has written or read": async (store) => {
    const key = encodeText("key");
    const value = encodeText("value");
    await store.write({ puts: [[key, value]], deletes: [] });
    key.fill(0);
    value.fill(0);
    const actual = await store.get(encodeText("key"));
    assertEqual(decodeText(actual), "value", "the value");
    actual!.fill(0);
    for (const [readKey, readValue] of await read(store)) {
      assertEqual(decodeText(readValue), "value", "the value from entries()");
      readKey.fill(0);
      readValue.fill(0);
    }
    assertEqual(decodeText(await store.get(encodeText("key"))), "value", "the value after modifying the buffers");
  },
  "an invalid batch is rejected and changes nothing": async (store) => {
    await store.write({ puts: [[encodeText("a"), encodeText("1")]], deletes: [] });
    const invalid = [
      { puts: [[bytes(), encodeText("x")] as const], deletes: [] },
      { puts: [[new Uint8Array(256), encodeText("x")] as const], deletes: [] },
      { puts: [], deletes: [bytes()] },
      { puts: [[encodeText("b"), encodeText("x")] as const], deletes: [encodeText("b")] },
      { puts: [[encodeText("b"), encodeText("x")] as const, [encodeText("b"), encodeText("y")] as const], deletes: [] },
    ];
    for (const batch of invalid) await assertRejects(store.write(batch), "an invalid batch");
    assertEqual(await keys(store), "a", "keys");
  },
  "large batches and large values are read back": async (store) => {
    const large = new Uint8Array(3_000_000).map((_, i) => (i * 31) & 255);
    await store.write({ puts: [[encodeText("large"), large]], deletes: [] });
    const many = Array.from({ length: 20_000 }, (_, i) => [numberKey(114, i, i % 3), encodeText(`value ${i}`)] as const);
    await store.write({ puts: many, deletes: [] });
    await store.write({ puts: [], deletes: many.filter((_, i) => i % 2 === 0).map(([key]) => key) });
    await store.sync();
    assertEqual(
      hex((await store.get(encodeText("large")))!.subarray(2_999_900)),
      hex(large.subarray(2_999_900)),
      "the end of a large value",
    );
    const actual = await read(store, { start: numberKey(114, 0, 0), end: numberKey(115, 0, 0) });
    assertEqual(actual.length, 10_000, "entries");
    assertEqual(decodeText(actual[4_321]![1]), "value 8643", "a sampled value");
    assertEqual(store.bytes().used >= 0 && store.bytes().free >= 0, true, "bytes");
  },
  "the store matches a map after many random batches": async (store) => {
    const model = new Map<string, Uint8Array>();
    const randomInt = createRandomInt(17);
    for (let round = 0; round < 300; round++) await writeRandomBatch(store, model, randomInt);
    await assertMatchesModel(store, model);
  },
};

const PERSISTENT_CASES: Cases = {
  "records survive reopening the store": async (store, reopen) => {
    const model = new Map<string, Uint8Array>();
    const randomInt = createRandomInt(23);
    for (let generation = 0; generation < 12; generation++) {
      await assertMatchesModel(store, model);
      for (let round = 0; round < 60; round++) await writeRandomBatch(store, model, randomInt);
      if (randomInt(2) === 0) await store.sync();
      await assertMatchesModel(store, model);
      await store.close();
      store = await reopen();
    }
    await assertMatchesModel(store, model);
  },
};

/** Writes a random batch. The key space is small, so that many records are replaced and deleted. */
async function writeRandomBatch(
  store: RecordStore,
  model: Map<string, Uint8Array>,
  randomInt: (below: number) => number,
): Promise<void> {
  const puts = new Map<string, readonly [Uint8Array, Uint8Array]>();
  const deletes = new Map<string, Uint8Array>();
  for (let remaining = randomInt(12); remaining >= 0; remaining--) {
    const key =
      randomInt(8) === 0 ? encodeText(`name ${randomInt(10)}`) : numberKey(114 + randomInt(2), randomInt(400), randomInt(2));
    const name = hex(key);
    if (puts.has(name) || deletes.has(name)) continue;
    if (randomInt(3) > 0)
      puts.set(name, [key, new Uint8Array(randomInt(40) === 0 ? 9_000 : randomInt(200)).fill(randomInt(256))]);
    else deletes.set(name, key);
  }
  await store.write({ puts: [...puts.values()], deletes: [...deletes.values()] });
  for (const name of deletes.keys()) model.delete(name);
  for (const [name, [, value]] of puts) model.set(name, value);
}

async function assertMatchesModel(store: RecordStore, model: ReadonlyMap<string, Uint8Array>): Promise<void> {
  const actual = (await read(store)).map(([key, value]) => `${hex(key)}=${hex(value)}`);
  const expected = [...model].map(([name, value]) => `${name}=${hex(value)}`).sort();
  assertEqual(actual.join(), expected.join(), "all entries");
}

function createRandomInt(seed: number): (below: number) => number {
  let state = seed;
  return (below) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * below);
  };
}

async function read(store: RecordStore, range: RecordRange = { start: bytes() }): Promise<(readonly [Uint8Array, Uint8Array])[]> {
  const records: (readonly [Uint8Array, Uint8Array])[] = [];
  for await (const page of store.entries(range)) records.push(...page);
  return records;
}

async function keys(store: RecordStore): Promise<string> {
  return (await read(store)).map(([key]) => decodeText(key)).join();
}

function bytes(...values: number[]): Uint8Array {
  return new Uint8Array(values);
}

function decodeText(value: Uint8Array | undefined): string | undefined {
  return value === undefined ? undefined : new TextDecoder().decode(value);
}

function hex(value: Uint8Array): string {
  return Buffer.from(value).toString("hex");
}
