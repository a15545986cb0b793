/**
 * Moves, full disks and damage on a simulated disk, with a segment store as the backend. disk-client.crash.property.test.ts has
 * the crashes.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { encodeText } from "../../host/text.ts";
import type { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { archiveMember, replaceMember } from "../member-replacement.ts";
import { openMemoryRecordStore } from "../records/memory-store.ts";
import { numberKey } from "../records/record-index.ts";
import type { RecordStore } from "../records/record-store.ts";
import {
  DIRECTORY,
  commitTestSnapshot,
  createSimFileSystem,
  entry,
  formatEntries,
  meta,
  openSim,
  readAll,
  readSnapshotBytes,
  simBackends,
} from "../test/fixture.ts";
import type { StorageBackend } from "./storage-backend.ts";
import type { Storage, BackendSetting } from "../storage.ts";
import type { BackendChoice, MoveProgress } from "./open-data.ts";
import { TIP_KEY, VOTE_KEY, entryKey } from "./record-log.ts";

const [A, B] = [{ module: "a" }, { module: "b" }];
const MOVES: readonly (readonly [BackendSetting, BackendSetting])[] = [
  ["segments", A],
  [A, "segments"],
  [A, B],
];
const nameOf = (setting: BackendSetting): string => (typeof setting === "string" ? setting : setting.module);

/** Creates a closed member with a vote, a state, and entries on both sides of the state. */
async function createMember(backend: BackendSetting): Promise<{ fileSystem: FaultyFileSystem; contents: unknown }> {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { backend });
  await storage.saveIdentity(encodeText("identity"));
  await storage.bootstrap(meta());
  const entries = Array.from({ length: 20 }, (_, at) => entry(at + 1, at < 12 ? 1 : 2, 400));
  await storage.append({ vote: { term: 3, votedFor: "00000000000000aa" }, entries });
  await commitTestSnapshot(storage, { index: 10, bytes: new Uint8Array(20_000).fill(7) });
  await storage.close();
  return { fileSystem, contents: await readContents(fileSystem) };
}

async function readContents(fileSystem: FaultyFileSystem, backend?: BackendSetting): Promise<unknown> {
  const { storage } = await openSim(fileSystem, { backend });
  const { identity, log } = storage.recovered;
  const contents = { identity, log, entries: formatEntries(await readAll(storage)), state: await readSnapshotBytes(storage) };
  await storage.close();
  return contents;
}

/** Configures the module "a", with changed methods. */
function withMethods(fileSystem: FaultyFileSystem, change: (store: RecordStore) => Partial<RecordStore>): BackendChoice {
  const choice = simBackends(fileSystem, A);
  const open = async (path: string): Promise<RecordStore> => {
    const store = await choice.configured!.open!(path);
    return {
      get: (key) => store.get(key),
      entries: (range) => store.entries(range),
      write: (batch) => store.write(batch),
      sync: () => store.sync(),
      bytes: () => store.bytes(),
      close: () => store.close(),
      ...change(store),
    };
  };
  const configured: StorageBackend = { ...choice.configured!, open };
  return { configured, load: async () => configured };
}

for (const [from, to] of MOVES) {
  describe(`a move from ${nameOf(from)} to ${nameOf(to)}`, () => {
    test("keeps the identity, the vote, the whole log and the state, and reports its progress", async () => {
      const { fileSystem, contents } = await createMember(from);
      const reports: MoveProgress[] = [];
      const { storage } = await openSim(fileSystem, { backend: to, onProgress: ({ move }) => move && reports.push(move) });
      assert.equal(storage.backend?.name, nameOf(to));
      await storage.close();
      assert.deepEqual(await readContents(fileSystem), contents);
      assert.deepEqual(reports[0], { from: nameOf(from), to: nameOf(to), fraction: 0 });
      assert.ok(reports.length > 3 && reports.every((report, at) => at === 0 || report.fraction > reports[at - 1]!.fraction));
      assert.equal(reports.at(-1)!.fraction, 1);
    });

    /** @guarantee durable-writes */
    test("with any amount of free space completes, or fails with NO_SPACE and leaves the data", async () => {
      const member = await createMember(from);
      const outcomes = new Set<string>();
      for (let freeBytes = 0; freeBytes < 70_000; freeBytes += 512) {
        const fileSystem = member.fileSystem.clone();
        fileSystem.limit(freeBytes);
        const outcome = await openSim(fileSystem, { backend: to }).then(
          ({ storage }) => storage.close().then(() => "moved"),
          (error: Error & { code: string }) => error.code,
        );
        outcomes.add(outcome);
        // The disk is still as full, and the member must be able to start without the move.
        assert.deepEqual(await readContents(fileSystem), member.contents, `${freeBytes} bytes free`);
        fileSystem.crash();
        fileSystem.limit(undefined);
        assert.deepEqual(await readContents(fileSystem, to), member.contents, `${freeBytes} bytes free`);
      }
      assert.deepEqual([...outcomes].sort(), ["NO_SPACE", "moved"]);
    });

    /** @guarantee durable-writes */
    test("with an error from any file operation leaves the data, even after a power failure", async () => {
      const member = await createMember(from);
      for (const operation of ["create", "write", "dataSync", "rename", "remove", "syncDirectory", "read"] as const) {
        const counted = member.fileSystem.clone();
        await openSim(counted, { backend: to });
        for (let after = 0; after < counted.counts[operation]; after++) {
          const fileSystem = member.fileSystem.clone();
          fileSystem.fail({ operation, errno: "EIO", after });
          await openSim(fileSystem, { backend: to }).catch((error: Error & { code: string }) =>
            assert.equal(error.code, "DISK_FAILED", `${operation} ${after}: ${error.message}`),
          );
          fileSystem.crash();
          assert.deepEqual(await readContents(fileSystem), member.contents, `${operation} ${after}`);
        }
      }
    });
  });
}

describe("a move is canceled, and the data stays, if the new backend", () => {
  const backends: Readonly<Record<string, (fileSystem: FaultyFileSystem) => BackendChoice>> = {
    "keeps nothing": (fileSystem) => ({
      ...simBackends(fileSystem, undefined),
      configured: { name: "a", setting: A, open: openMemoryRecordStore },
    }),
    "drops a record of the state": (fileSystem) =>
      withMethods(fileSystem, (store) => ({
        write: ({ puts }) =>
          store.write({ puts: puts.filter(([key]) => String(key) !== String(numberKey(112, 0, 0))), deletes: [] }),
      })),
    "changes values": (fileSystem) =>
      withMethods(fileSystem, (store) => ({
        write: ({ puts }) =>
          store.write({ puts: puts.map(([key, value]) => [key, value.map((byte) => byte & 127)]), deletes: [] }),
      })),
    "calls its own files corrupt": (fileSystem) =>
      withMethods(fileSystem, () => ({
        write: () => Promise.reject(Object.assign(new Error("bad block"), { code: "CORRUPT" })),
      })),
    "lacks a method": (fileSystem) => withMethods(fileSystem, () => ({ sync: undefined as never })),
  };
  for (const [problem, choose] of Object.entries(backends)) {
    test(problem, async () => {
      const { fileSystem, contents } = await createMember("segments");
      await assert.rejects(openSim(fileSystem, { backends: choose(fileSystem) }), {
        code: "DISK_FAILED",
        message: /^failed to move the data from record store segments to a: .* The data is intact/,
      });
      assert.deepEqual(
        fileSystem.list(DIRECTORY).filter((name) => /^(?:log|module)-/.test(name)),
        [],
      );
      assert.deepEqual(await readContents(fileSystem), contents);
    });
  }
});

/**
 * @guarantee corruption-detection
 *
 * Torn writes are repaired, and corruption is reported.
 *
 * A power failure can leave a torn write at the end of the log. That write was never acknowledged, so recovery
 * discards it and logs a warning. Each sector carries a stamp that distinguishes a sector that was never written
 * from a corrupt one. Any corruption, even a flipped bit in the last write, is reported as CORRUPT with the file
 * and offset, and the member stops or fails to start. After a clean shutdown, a truncated or missing segment is
 * also reported as CORRUPT.
 *
 * With `ifWiped: "replace"`, a corrupt member recovers from its peers. It never votes with its old identity, and
 * moves its files aside only after a quorum of the others has admitted its replacement.
 *
 * A record store is verified in full when it is opened, and each part is verified again whenever it is read.
 * Frames are verified before they are processed. After a failed sync, the member never continues as if the data
 * were durable.
 *
 * Exceptions:
 *
 * - Corruption is detected only when the file is read.
 * - The disk must write each 512-byte sector atomically; otherwise a power failure can be reported as CORRUPT.
 * - After an unclean shutdown, the loss of whole sectors at the very end of the log is indistinguishable from a
 *   torn write, and so is a rollback of the whole directory. If the leader has not changed, it logs a warning
 *   and resends the entries.
 * - With another backend (docs/storage.md#what-a-backend-must-promise), a changed record, a gap in the
 *   log, and a log that is shorter than at the last clean shutdown are CORRUPT. Torn writes, and records that
 *   the backend drops by itself, are up to it.
 */
describe("a backend's directory is CORRUPT if it has", () => {
  const put = (key: Uint8Array, value: Uint8Array) => (store: RecordStore) => store.write({ puts: [[key, value]], deletes: [] });
  const remove = (key: Uint8Array) => (store: RecordStore) => store.write({ puts: [], deletes: [key] });
  const flip = (key: Uint8Array) => async (store: RecordStore) => {
    const value = (await store.get(key))!;
    value[value.length >> 1]! ^= 1;
    await put(key, value)(store);
  };
  const damages: Readonly<Record<string, readonly [prefix: string, damage: (store: RecordStore) => Promise<void>]>> = {
    "a flipped bit in an entry": ["log-", flip(entryKey(15))],
    "a flipped bit in the vote": ["log-", flip(VOTE_KEY)],
    "a flipped bit in the state": ["module-", flip(numberKey(112, 0, 0))],
    "an entry under another key": ["log-", async (store) => put(entryKey(15), (await store.get(entryKey(14)))!)(store)],
    "lost its first entry": ["log-", remove(entryKey(1))],
    "lost an entry in the middle": ["log-", remove(entryKey(15))],
    "lost its last entry": ["log-", remove(entryKey(20))],
    "lost its vote": ["log-", remove(VOTE_KEY)],
    "lost its tip": ["log-", remove(TIP_KEY)],
    "lost its state's header": ["module-", remove(encodeText("header"))],
  };
  for (const [name, [prefix, damage]] of Object.entries(damages)) {
    test(`${name}, and is not moved`, async () => {
      const { fileSystem } = await createMember(A);
      const path = `${DIRECTORY}/${fileSystem.list(DIRECTORY).find((each) => each.startsWith(prefix))!}`;
      const store = await simBackends(fileSystem, A).configured!.open!(path);
      await damage(store);
      await store.close();
      await assert.rejects(openSim(fileSystem, { backend: "segments" }), { code: "CORRUPT" });
      await assert.rejects(readContents(fileSystem), { code: "CORRUPT" });
    });
  }

  for (const prefix of ["log-", "module-"]) {
    test(`lost its directory ${prefix}*`, async () => {
      const { fileSystem } = await createMember(A);
      fileSystem.removeDirectory(`${DIRECTORY}/${fileSystem.list(DIRECTORY).find((each) => each.startsWith(prefix))!}`);
      await assert.rejects(openSim(fileSystem), { code: "CORRUPT", message: /is missing/ });
    });
  }

  test("lost a vote from before a clean shutdown", async () => {
    const { fileSystem } = await createMember(A);
    const { storage } = await openSim(fileSystem, { backends: withMethods(fileSystem, () => ({ write: async () => {} })) });
    await storage.append({ vote: { term: 4, votedFor: undefined }, entries: [] });
    await storage.close();
    await assert.rejects(openSim(fileSystem), { code: "CORRUPT", message: /writes before the last clean shutdown/ });
  });
});

describe("a backend's log", () => {
  const append = (storage: Storage): Promise<void> =>
    storage.append({ vote: undefined, entries: [entry(storage.lastIndex + 1, 3, 400)] });

  test("uses its reserve on a full disk, then waits for space, and loses nothing", async () => {
    const { fileSystem } = await createMember(A);
    // This sizes the reserve. Each of its steps must exceed what the store wastes on a failed write.
    const { storage, port } = await openSim(fileSystem, { segmentBytes: 64 * 1024 });
    while (port.server.runBackgroundSlice(false));
    fileSystem.limit(0);
    await append(storage);
    assert.ok(storage.full && storage.reserveBytes > 0);
    let pending: Promise<void>;
    const isSettled = (promise: Promise<void>): Promise<boolean> =>
      Promise.race([promise.then(() => true), new Promise<boolean>((resolve) => setImmediate(resolve, false))]);
    while (await isSettled((pending = append(storage))));
    assert.equal(storage.reserveBytes, 0);
    await storage.restoreReserve();
    assert.equal(await isSettled(pending), false);
    fileSystem.limit(undefined);
    for (let probes = 0; probes < 10 && storage.full; probes++) await Promise.all([storage.restoreReserve(), pending]);
    assert.ok(!storage.full && storage.reserveBytes > 0);
    const entries = formatEntries(await readAll(storage));
    fileSystem.crash();
    assert.deepEqual(formatEntries(await readAll((await openSim(fileSystem)).storage)), entries);
  });

  for (const method of ["write", "sync"] as const) {
    test(`fails the storage with the backend's message if ${method}() rejects, and never calls it again`, async () => {
      const { fileSystem, contents } = await createMember(A);
      let [isBroken, failures] = [false, 0];
      const backends = withMethods(fileSystem, (store) => ({
        [method]: async (batch: never) => {
          if (!isBroken) return await store[method](batch);
          failures++;
          throw new Error("the cable is out");
        },
      }));
      const { storage } = await openSim(fileSystem, { backends });
      isBroken = true;
      for (const result of [append(storage), append(storage)])
        await assert.rejects(result, { code: "DISK_FAILED", message: /the cable is out/ });
      assert.equal(failures, 1);
      fileSystem.crash({ sector: () => "old" });
      assert.deepEqual(await readContents(fileSystem), contents);
    });
  }

  test("deletes the entries that a reset or a discard has left behind, also after a restart", async () => {
    const { fileSystem } = await createMember(A);
    const first = (await openSim(fileSystem)).storage;
    await commitTestSnapshot(first, { index: 15, term: 4, resetLog: true });
    await first.close();
    const { storage } = await openSim(fileSystem);
    await storage.append({ vote: undefined, entries: [entry(16, 4)] });
    await commitTestSnapshot(storage, { index: 1_000_000, term: 5, resetLog: true });
    await storage.append({ vote: undefined, entries: [entry(1_000_001, 5), entry(1_000_002, 5)] });
    await commitTestSnapshot(storage, { index: 1_000_001, term: 5 });
    await storage.discard(1_000_001);
    await storage.close();
    const path = `${DIRECTORY}/${fileSystem.list(DIRECTORY).find((each) => each.startsWith("log-"))!}`;
    const keys: Uint8Array[] = [];
    const store = await simBackends(fileSystem, A).configured!.open!(path);
    for await (const page of store.entries({ start: entryKey(0), end: entryKey(2 ** 50) }))
      keys.push(...page.map(([key]) => key));
    assert.deepEqual(keys, [entryKey(1_000_002)]);
  });

  test("is archived and replaced with the rest of its member", async () => {
    const { fileSystem, contents } = await createMember(A);
    const archive = `${DIRECTORY}/archive`;
    archiveMember(fileSystem, { directory: DIRECTORY, archive, identity: encodeText("another") });
    assert.equal((await openSim(fileSystem)).storage.recovered.log, undefined);
    replaceMember(fileSystem, { directory: DIRECTORY, next: archive, archive: `${DIRECTORY}/replaced` });
    assert.deepEqual(await readContents(fileSystem), contents);
  });
});
