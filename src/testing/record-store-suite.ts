/** The conformance suite for RecordStore implementations. node-store-crashes.ts has the case that kills a process. */
import { invalidArgument } from "../errors.ts";
import { loadBackendModule } from "../storage/backends/storage-backend.ts";
import { toModuleSetting } from "../storage/backends/module-setting.ts";
import { assertEqual, type SuiteCase } from "../storage/log-store-suite.ts";
import { numberKey } from "../storage/records/record-index.ts";
import { checkCrashes, inTemporaryDirectory } from "./node-store-crashes.ts";
import { checkDirectories } from "./node-store-directories.ts";
import type { ModuleRef, RecordRange, RecordStore } from "../storage/records/record-store.ts";
import { encodeText } from "../host/text.ts";

export interface RecordStoreCapabilities {
  /** Whether records survive closing and reopening the store. A backend's must. */
  readonly persistent: boolean;
}

/**
 * Creates the test cases for a storage backend, given as in the option `recordStore`. They work with any test runner. Each run
 * of a case uses a new temporary directory, and removes it. One case kills a child process repeatedly while it writes.
 *
 * The operating system survives those kills, so the suite cannot see a sync() that does nothing, or anything else that only
 * a power failure reveals. It also does not fill the disk or damage files.
 *
 * @example
 * const module = new URL("./my-store.js", import.meta.url);
 * for (const { name, run } of recordStoreSuite({ module })) test(name, run);
 */
export function recordStoreSuite(backend: ModuleRef): readonly SuiteCase[];
/** Creates the cases that run in this process. They do not check crashes, because a function cannot be passed to another one. */
export function recordStoreSuite(
  open: (path: string) => Promise<RecordStore>,
  capabilities: RecordStoreCapabilities,
): readonly SuiteCase[];
export function recordStoreSuite(
  backend: ModuleRef | ((path: string) => Promise<RecordStore>),
  capabilities?: RecordStoreCapabilities,
): readonly SuiteCase[] {
  if (typeof backend === "function") {
    if (capabilities === undefined) throw invalidArgument("backend", "pass { module }, so that the suite can check crashes too");
    return createCases(backend, capabilities.persistent ? { ...CASES, ...PERSISTENT_CASES } : CASES);
  }
  const setting = toModuleSetting(backend);
  const open = async (path: string): Promise<RecordStore> => (await loadBackendModule(setting)).open!(path);
  const crashCase = {
    name: "a killed process loses no synced batch, and leaves none torn or out of order",
    run: () => inTemporaryDirectory((path) => checkCrashes({ ...setting, path }, open)),
  };
  const directoryCase = {
    name: "stores that are open together keep their own records, in directories that may be renamed",
    run: () => inTemporaryDirectory((path) => checkDirectories(path, open)),
  };
  return [...createCases(open, { ...CASES, ...PERSISTENT_CASES }), directoryCase, crashCase];
}

function createCases(open: (path: string) => Promise<RecordStore>, cases: Cases): SuiteCase[] {
  return Object.entries(cases).map(([name, check]) => ({
    name,
    run: () =>
      inTemporaryDirectory(async (path) => {
        let current: RecordStore | undefined = await open(path);
        const reopen = async (): Promise<RecordStore> => {
          const previous = current!;
          current = undefined;
          await previous.close();
          return (current = await open(path));
        };
        try {
          await check(current, reopen);
        } finally {
          await current?.close();
        }
      }),
  }));
}

/** `reopen` closes the store and opens it again. */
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
    for (let from = 0; from < names.length; from++) {
      const end = names[from + 3];
      const range = { start: names[from]!, ...(end === undefined ? {} : { end }) };
      const expected = names
        .map(hex)
        .slice(from, from + 3)
        .join();
      assertEqual((await read(store, range)).map(([key]) => hex(key)).join(), expected, "a range");
    }
  },
  "an iteration that is left early does not block later writes": async (store) => {
    const name = (i: number): Uint8Array => numberKey(114, i, 0);
    await store.write({ puts: Array.from({ length: 5000 }, (_, i) => [name(i), encodeText(`${i}`)] as const), deletes: [] });
    for await (const page of store.entries({ start: bytes() })) if (page.length > 0) break;
    await store.write({ puts: [[name(1), encodeText("later")]], deletes: [] });
    assertEqual(decodeText(await store.get(name(1))), "later", "a write after an abandoned iteration");
  },
  "batches take effect in call order": async (store) => {
    const key = encodeText("key");
    for (let round = 0; round < 20; round++) {
      // The earlier batches are larger, so a store that runs them concurrently finishes them later.
      const batches = [2000, 200, 20, 0].map((padding, at) => ({
        puts: [
          ...Array.from({ length: padding }, (_, i) => [numberKey(114, i, at), bytes(round)] as const),
          [key, encodeText(`${round}.${at}`)] as const,
        ],
        deletes: [],
      }));
      await Promise.all(batches.map((batch) => store.write(batch)));
      assertEqual(decodeText(await store.get(key)), `${round}.3`, "the value of the last batch");
    }
  },
  "keys and values may be views into a larger buffer": async (store) => {
    const buffer = encodeText("..key..value..");
    await store.write({ puts: [[buffer.subarray(2, 5), buffer.subarray(7, 12)]], deletes: [] });
    assertEqual(await keys(store), "key", "keys");
    assertEqual(decodeText(await store.get(encodeText(".key").subarray(1))), "value", "the value");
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
  "buffers that the caller modifies after a write do not reach the disk": async (store, reopen) => {
    const [key, value] = [encodeText("key"), encodeText("value")];
    await store.write({ puts: [[key, value]], deletes: [] });
    key.fill(1);
    value.fill(1);
    assertEqual(decodeText(await (await reopen()).get(encodeText("key"))), "value", "the value after reopening");
  },
  "records survive reopening the store": async (store, reopen) => {
    const model = new Map<string, Uint8Array>();
    const randomInt = createRandomInt(23);
    for (let generation = 0; generation < 12; generation++) {
      await assertMatchesModel(store, model);
      for (let round = 0; round < 60; round++) await writeRandomBatch(store, model, randomInt);
      if (randomInt(2) === 0) await store.sync();
      await assertMatchesModel(store, model);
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
