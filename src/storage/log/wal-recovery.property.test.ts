import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { sealEntry, type Entry } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import {
  GROUP_HEADER_BYTES,
  GroupBuffer,
  LOG_FORMAT_VERSION,
  SECTOR_BYTES,
  STORE_FORMAT_VERSION,
  encodeGroup,
  readGroupHeader,
  storedBytes,
} from "./log-format.ts";
import { LOG_END_NAME } from "./log-end.ts";
import {
  DIRECTORY,
  entry,
  meta,
  commitTestSnapshot,
  createSimFileSystem,
  openSim,
  formatEntries,
  readAll,
  seededRandom,
} from "../test/fixture.ts";
import { VERSION } from "../../version.ts";
import { truncateSimFile, flipSimBit, garbleSimSector, countUnsyncedSectors } from "../../testing/test/sim-files.ts";
import type { SectorOutcome, FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { seeds } from "../../../test/support/depth.ts";

/** Number of bytes in a sector before its stamp. */
const SECTOR_DATA_BYTES = SECTOR_BYTES - 8;

interface WrittenLog {
  readonly fileSystem: FaultyFileSystem;
  /** The last, active segment. */
  readonly path: string;
  /** The groups in this segment, excluding its head. */
  readonly groups: readonly { readonly offset: number; readonly bytes: number; readonly lastIndex: number }[];
}

/** Finds groups by their headers, without verifying them. */
function findGroups(fileSystem: FaultyFileSystem, path: string): { offset: number; bytes: number; number: number }[] {
  const bytes = fileSystem.contents(path);
  const groups: { offset: number; bytes: number; number: number }[] = [];
  for (let offset = 0; offset < bytes.byteLength;) {
    const header = readGroupHeader(bytes.subarray(offset));
    if (header === undefined) break;
    groups.push({ offset, bytes: GROUP_HEADER_BYTES + header.recordBytes, number: header.number });
    offset += Math.ceil(storedBytes(header.version, GROUP_HEADER_BYTES + header.recordBytes) / SECTOR_BYTES) * SECTOR_BYTES;
  }
  return groups;
}

/** Returns the file offset of a byte in a group. */
function fileOffset(group: { readonly offset: number }, offsetInGroup: number): number {
  return group.offset + Math.floor(offsetInGroup / SECTOR_DATA_BYTES) * SECTOR_BYTES + (offsetInGroup % SECTOR_DATA_BYTES);
}

function listSegments(fileSystem: FaultyFileSystem): readonly string[] {
  return fileSystem.paths().filter((path) => path.endsWith(".log"));
}

/** A power failure may lose this file, and recovery must then manage without it. */
function loseLogEnd(fileSystem: FaultyFileSystem): void {
  fileSystem.remove(`${DIRECTORY}/${LOG_END_NAME}`);
  fileSystem.syncDirectory(DIRECTORY);
}

async function writeLog(payloads: readonly number[], segmentBytes = 64 * 1024): Promise<WrittenLog> {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes });
  await storage.bootstrap(meta());
  let index = 1;
  for (const payload of payloads) await storage.append({ vote: undefined, entries: [entry(index++, 1, payload)] });
  loseLogEnd(fileSystem);
  const path = listSegments(fileSystem).at(-1)!;
  const first = payloads.length - findGroups(fileSystem, path).length + 2;
  const groups = findGroups(fileSystem, path)
    .slice(1)
    .map(({ offset, bytes }, i) => ({ offset, bytes, lastIndex: first + i }));
  return { fileSystem, path, groups };
}

const PAYLOADS = [40, 900, 10, 300, 600, 77];

async function recoverEntries(fileSystem: FaultyFileSystem): Promise<readonly string[]> {
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const entries = formatEntries(await readAll(storage));
  assert.deepEqual(formatEntries(storage.recovered.log!.tail), entries);
  return entries;
}

const expected = (count: number): readonly string[] =>
  formatEntries(PAYLOADS.slice(0, count).map((payload, i) => entry(i + 1, 1, payload)));

async function openError(fileSystem: FaultyFileSystem): Promise<EngineError> {
  const opened = openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const error = await opened.then(
    () => assert.fail("opening must fail"),
    (thrown: unknown) => thrown,
  );
  assert.ok(EngineError.is(error));
  return error;
}

async function assertCorrupt(
  fileSystem: FaultyFileSystem,
  location: { readonly path: string; readonly offset: number },
): Promise<void> {
  const error = await openError(fileSystem);
  assert.ok(EngineError.is(error, "CORRUPT"), error.message);
  assert.deepEqual({ path: error.details.path, offset: error.details.offset }, location);
}

describe("a log with an unknown feature level", () => {
  const newer = (index: number, term: number): Entry =>
    sealEntry(entry(index, term).record, { index, term, clockMs: index, kind: "command", featureLevel: FEATURE_LEVEL + 1 });

  async function assertIncompatible(fileSystem: FaultyFileSystem): Promise<void> {
    const contents = (): unknown =>
      fileSystem.paths().map((path) => [path, Buffer.from(fileSystem.contents(path)).toString("base64")]);
    const before = contents();
    const error = await openError(fileSystem);
    assert.ok(EngineError.is(error, "INCOMPATIBLE"), error.message);
    assert.deepEqual(error.details, {
      resource: "feature level",
      found: String(FEATURE_LEVEL + 1),
      supported: String(FEATURE_LEVEL),
    });
    assert.match(error.message, new RegExp(`written by ${VERSION.replaceAll(".", "\\.")}`));
    assert.deepEqual(contents(), before);
  }

  /** @guarantee upgrades */
  test("is rejected because of its last entry, and the disk is unchanged", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.bootstrap(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1), newer(2, 1)] });
    await assertIncompatible(fileSystem);
  });

  test("is rejected because of its base state", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    const { configuration, ...rest } = meta();
    await storage.bootstrap({ ...rest, configuration: { ...configuration, featureLevel: FEATURE_LEVEL + 1 } });
    await assertIncompatible(fileSystem);
  });

  test("opens if the entries at that level were never committed and have been replaced", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.bootstrap(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1), newer(2, 1)] });
    await storage.append({ vote: undefined, entries: [entry(2, 2)] });
    assert.deepEqual(await recoverEntries(fileSystem), formatEntries([entry(1, 1), entry(2, 2)]));
  });
});

describe("a torn log tail", () => {
  /** @guarantee corruption-detection */
  test("a file truncated at any sector keeps exactly its complete groups", async () => {
    const { fileSystem, path, groups } = await writeLog(PAYLOADS);
    const endOf = (group: (typeof groups)[number]): number => group.offset + storedBytes(LOG_FORMAT_VERSION, group.bytes);
    for (let cut = groups[0]!.offset; cut <= endOf(groups.at(-1)!); cut += SECTOR_BYTES) {
      const copy = fileSystem.clone();
      truncateSimFile(copy, path, cut);
      assert.deepEqual(
        await recoverEntries(copy),
        expected(groups.filter((group) => endOf(group) <= cut).length),
        `cut at ${cut}`,
      );
    }
  });

  for (const isRecycled of [false, true]) {
    const segmentKind = isRecycled ? "a recycled segment" : "a new segment";
    test(`a group in ${segmentKind} is either complete or discarded and reported, whichever unsynced sectors are lost`, async () => {
      const { fileSystem, sectors, synced, unsynced } = await unsyncedAppend(5, isRecycled);
      for (let survivorMask = 0; survivorMask < 2 ** sectors; survivorMask++) {
        const copy = fileSystem.clone();
        copy.crash({ sector: (_path, _sector, i): SectorOutcome => ((survivorMask >> i) & 1 ? "new" : "old") });
        const { storage } = await openSim(copy, { background: false });
        const isComplete = survivorMask === 2 ** sectors - 1;
        assert.deepEqual(
          formatEntries(await readAll(storage)),
          formatEntries(isComplete ? [...synced, unsynced] : synced),
          `${survivorMask}`,
        );
        const reported = storage.recovered.discarded!.map(({ kind, bytes }) => [kind, bytes]);
        assert.deepEqual(
          reported,
          isComplete || survivorMask === 0 ? [] : [["log", (32 - Math.clz32(survivorMask)) * SECTOR_BYTES]],
        );
      }
    });
  }

  /** @guarantee corruption-detection */
  test("a large group is dropped whole when random sectors are lost, for 100 seeds", async () => {
    const { fileSystem, synced } = await unsyncedAppend(40, false);
    for (const seed of seeds(50)) {
      const copy = fileSystem.clone(seededRandom(seed));
      copy.crash();
      const { storage } = await openSim(copy, { background: false });
      assert.deepEqual(formatEntries(await readAll(storage)), formatEntries(synced));
    }
  });

  test("entries written after a dropped group are recovered", async () => {
    const { fileSystem, path, groups } = await writeLog(PAYLOADS);
    truncateSimFile(fileSystem, path, groups.at(-1)!.offset);
    const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
    await storage.append({ vote: { term: 2, votedFor: "x" }, entries: [entry(6, 2, 500)] });
    fileSystem.crash();
    assert.deepEqual(await recoverEntries(fileSystem), [...expected(5), ...formatEntries([entry(6, 2, 500)])]);
  });
});

describe("damaged files", () => {
  /** @guarantee corruption-detection */
  test("after a kill, a log without its last group or its last segment is CORRUPT", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 4_096 });
    await storage.bootstrap(meta());
    for (let index = 1; index <= 10; index++) await storage.append({ vote: undefined, entries: [entry(index, 1, 900)] });
    const path = listSegments(fileSystem).at(-1)!;
    const [cut, removed] = [fileSystem.clone(), fileSystem.clone()];
    truncateSimFile(cut, path, findGroups(cut, path).at(-1)!.offset);
    removed.remove(path);
    assert.ok(listSegments(removed).length > 0);
    for (const copy of [cut, removed]) assert.match((await openError(copy)).message, /the log was synced through group/);
  });

  /** @guarantee corruption-detection */
  test("no flipped bit in the last group is mistaken for a torn write", async () => {
    // All-zero sectors in a value must not look unwritten.
    const { fileSystem, path } = await writeLog(PAYLOADS);
    const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
    const zeros = entry(7, 1, 1_100);
    zeros.record.fill(0, 32);
    await storage.append({ vote: undefined, entries: [zeros] });
    const current = listSegments(fileSystem).at(-1)!;
    assert.notEqual(current, path);
    const last = findGroups(fileSystem, current).at(-1)!;
    for (let offset = 0; offset < last.bytes; offset++) {
      for (const bit of offset < GROUP_HEADER_BYTES ? [0, 1, 2, 3, 4, 5, 6, 7] : [offset % 8]) {
        const copy = fileSystem.clone();
        flipSimBit(copy, current, fileOffset(last, offset), bit);
        await assertCorrupt(copy, { path: current, offset: last.offset });
      }
    }
    for (let bit = 0; bit < 3 * 64; bit++) {
      const copy = fileSystem.clone();
      flipSimBit(copy, current, last.offset + (bit >> 6) * SECTOR_BYTES + SECTOR_DATA_BYTES + ((bit >> 3) % 8), bit % 8);
      assert.deepEqual(await recoverEntries(copy), [...expected(6), ...formatEntries([zeros])], "a valid group needs no stamps");
      copy.restore(fileSystem);
      flipSimBit(copy, current, last.offset + (bit >> 6) * SECTOR_BYTES + SECTOR_DATA_BYTES + ((bit >> 3) % 8), bit % 8);
      flipSimBit(copy, current, last.offset + 100, 0);
      await assertCorrupt(copy, { path: current, offset: last.offset });
    }
  });

  /** @guarantee corruption-detection */
  test("a garbled sector in the last group is CORRUPT, as is a file that ends mid-sector", async () => {
    const { fileSystem, path, groups } = await writeLog([40, 1_200]);
    const { offset } = groups.at(-1)!;
    for (const sectorOffset of [offset, offset + SECTOR_BYTES, offset + 2 * SECTOR_BYTES]) {
      const [garbled, cut] = [fileSystem.clone(), fileSystem.clone()];
      garbleSimSector(garbled, path, sectorOffset);
      truncateSimFile(cut, path, sectorOffset + 100);
      for (const copy of [garbled, cut]) await assertCorrupt(copy, { path, offset });
    }
  });

  /** @guarantee corruption-detection */
  test("a log truncated after a clean shutdown is CORRUPT, even after a later crash", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.bootstrap(meta());
    for (let index = 1; index <= 12; index++) await storage.append({ vote: undefined, entries: [entry(index, 1, 900)] });
    await storage.close();
    for (const stop of ["clean", "crash"]) {
      const path = listSegments(fileSystem).at(-1)!;
      for (const { offset } of findGroups(fileSystem, path).slice(1)) {
        const copy = fileSystem.clone();
        truncateSimFile(copy, path, offset);
        await assertCorrupt(copy, { path, offset });
      }
      const copy = fileSystem.clone();
      copy.remove(path);
      assert.match((await openError(copy)).message, /last clean shutdown/, stop);
      await openSim(fileSystem, { background: false });
      fileSystem.crash();
    }
  });

  test("the shutdown record still covers the last group after a start has moved it to a new segment", async () => {
    const fileSystem = createSimFileSystem();
    const options = { background: false, segmentBytes: 4 << 20 };
    const { storage } = await openSim(fileSystem, options);
    await storage.bootstrap(meta());
    for (const [i, bytes] of [1 << 20, 100].entries())
      await storage.append({ vote: undefined, entries: [entry(i + 1, 1, bytes)] });
    await storage.close();
    await openSim(fileSystem, options);
    const path = listSegments(fileSystem).at(-1)!;
    const { offset } = findGroups(fileSystem, path).at(-1)!;
    truncateSimFile(fileSystem, path, offset);
    await assertCorrupt(fileSystem, { path, offset });
  });

  test("a store is not removed when the log that references it is missing", async () => {
    const { fileSystem, path } = await writeLog(PAYLOADS);
    const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
    await commitTestSnapshot(storage, { index: 3 });
    for (const segment of [path, ...listSegments(fileSystem)]) fileSystem.remove(segment);
    await openSim(fileSystem);
    assert.ok(fileSystem.paths().some((file) => file.endsWith(".records")));
  });

  /** @guarantee corruption-detection */
  test("a flipped bit in an earlier group is CORRUPT at that group", async () => {
    const { fileSystem, path, groups } = await writeLog(PAYLOADS);
    const group = groups[2]!;
    for (let offsetInGroup = 0; offsetInGroup < group.bytes; offsetInGroup++) {
      const bits = offsetInGroup < GROUP_HEADER_BYTES ? [0, 1, 2, 3, 4, 5, 6, 7] : [offsetInGroup % 8];
      for (const bit of bits) {
        const copy = fileSystem.clone();
        flipSimBit(copy, path, fileOffset(group, offsetInGroup), bit);
        await assertCorrupt(copy, { path, offset: group.offset });
      }
    }
  });

  test("damage anywhere in a large group is CORRUPT at the start of the group", async () => {
    const { fileSystem, path, groups } = await writeLog([100, 9000, 100]);
    for (let offset = 0; offset < groups[1]!.bytes; offset += 97) {
      const copy = fileSystem.clone();
      flipSimBit(copy, path, fileOffset(groups[1]!, offset), offset % 8);
      await assertCorrupt(copy, { path, offset: groups[1]!.offset });
    }
  });

  test("a damaged head is CORRUPT, because it was synced before the segment was renamed", async () => {
    const { fileSystem, path, groups } = await writeLog(PAYLOADS);
    const headBytes = findGroups(fileSystem, path)[0]!.bytes;
    for (let offset = 0; offset < headBytes; offset++) {
      const copy = fileSystem.clone();
      flipSimBit(copy, path, offset, offset % 8);
      await assertCorrupt(copy, { path, offset: 0 });
      const empty = fileSystem.clone();
      truncateSimFile(empty, path, groups[0]!.offset);
      flipSimBit(empty, path, offset, offset % 8);
      await assertCorrupt(empty, { path, offset: 0 });
    }
  });

  /** @guarantee corruption-detection */
  test("a damaged last group is CORRUPT if another segment follows", async () => {
    const { fileSystem } = await writeLog(
      Array.from({ length: 12 }, () => 900),
      4096,
    );
    const paths = listSegments(fileSystem);
    assert.ok(paths.length >= 3);
    const last = findGroups(fileSystem, paths[1]!).at(-1)!;
    flipSimBit(fileSystem, paths[1]!, last.offset + 50, 3);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: last.offset });
  });

  test("damage to the zeros after a group changes nothing", async () => {
    const { fileSystem, path, groups } = await writeLog(PAYLOADS);
    flipSimBit(fileSystem, path, groups[2]!.offset + groups[2]!.bytes + 1, 0);
    assert.deepEqual(await recoverEntries(fileSystem), expected(PAYLOADS.length));
  });

  test("damage found by a read is CORRUPT and fails the storage", async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.bootstrap(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1, 300)] });
    const path = listSegments(fileSystem)[0]!;
    const [, group] = findGroups(fileSystem, path);
    flipSimBit(fileSystem, path, group!.offset + 100, 1);
    const code = { code: "CORRUPT" };
    await assert.rejects(storage.read({ from: 1, through: 1, maxBytes: 1000 }), code);
    await assert.rejects(storage.append({ vote: undefined, entries: [entry(2, 1)] }), code);
    assert.equal((await storage.failed).code, "CORRUPT");
  });

  /** @guarantee corruption-detection */
  test("a missing segment is CORRUPT, and the error names it", async () => {
    const { fileSystem } = await writeLog(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    const paths = listSegments(fileSystem);
    assert.ok(paths.length >= 4);
    fileSystem.remove(paths[1]!);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: 0 });
    const first = fileSystem.clone();
    const { fileSystem: other } = await writeLog(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    other.remove(listSegments(other)[0]!);
    await assertCorrupt(other, { path: listSegments(first)[0]!, offset: 0 });
  });

  test("a segment with another segment's name is CORRUPT", async () => {
    const { fileSystem } = await writeLog(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    const paths = listSegments(fileSystem);
    fileSystem.rename(paths[0]!, paths[1]!);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: 0 });
  });
});

/** @guarantee corruption-detection */
test("a newer format with a valid checksum is INCOMPATIBLE rather than CORRUPT", async () => {
  const { fileSystem, path, groups } = await writeLog(PAYLOADS);
  const { offset, bytes } = groups[1]!;
  const group = fileSystem.contents(path).slice(offset, offset + bytes);
  const { nonce, number } = readGroupHeader(group)!;
  const version = LOG_FORMAT_VERSION + 1;
  const newer = encodeGroup(
    { position: { segment: 1, nonce, offset }, kind: "data", number, version },
    [group],
    new GroupBuffer(),
  );
  fileSystem.open(path, "write").write(newer, offset);
  const error = await openError(fileSystem);
  assert.ok(EngineError.is(error, "INCOMPATIBLE"));
  assert.equal(error.details.found, String(version));
});

/** @guarantee corruption-detection */
test("a value that contains the bytes of a group is not read as a group", async () => {
  const { fileSystem, path, groups } = await writeLog(PAYLOADS);
  const groupBytes = fileSystem.contents(path).slice(groups[0]!.offset, groups[0]!.offset + groups[0]!.bytes);
  new DataView(groupBytes.buffer).setFloat64(16, 99, true);
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const forged = entry(7, 1, 4000);
  for (
    let offset = SECTOR_DATA_BYTES - GROUP_HEADER_BYTES - 8;
    offset + groupBytes.byteLength < forged.record.byteLength;
    offset += SECTOR_DATA_BYTES
  )
    forged.record.set(groupBytes, offset);
  await storage.append({ vote: undefined, entries: [forged] });
  loseLogEnd(fileSystem);
  const current = listSegments(fileSystem).at(-1)!;
  const last = findGroups(fileSystem, current).at(-1)!;
  fileSystem.open(current, "write").write(new Uint8Array(SECTOR_BYTES), last.offset);
  assert.deepEqual(await recoverEntries(fileSystem), expected(PAYLOADS.length));
});

test("a log in the format of a record store is INCOMPATIBLE", async () => {
  const { fileSystem, path } = await writeLog(PAYLOADS);
  const { nonce, number, recordBytes } = readGroupHeader(fileSystem.contents(path))!;
  const head = fileSystem.contents(path).slice(0, GROUP_HEADER_BYTES + recordBytes);
  const group = { position: { segment: 1, nonce, offset: 0 }, kind: "head", number, version: STORE_FORMAT_VERSION } as const;
  fileSystem.open(path, "write").write(encodeGroup(group, [head], new GroupBuffer()), 0);
  assert.equal((await openError(fileSystem)).code, "INCOMPATIBLE");
});

/** Returns a disk that lost power after a group of `sectors` sectors was written but before it was synced. */
async function unsyncedAppend(
  sectors: number,
  isRecycled: boolean,
): Promise<{ fileSystem: FaultyFileSystem; sectors: number; synced: readonly Entry[]; unsynced: Entry }> {
  const fileSystem = createSimFileSystem();
  const { storage, port } = await openSim(fileSystem, { background: isRecycled, segmentBytes: isRecycled ? 8192 : 64 * 1024 });
  await storage.bootstrap(meta());
  const append = (): Promise<void> => storage.append({ vote: undefined, entries: [entry(storage.lastIndex + 1, 1, 900)] });
  const isStale = (): boolean => {
    const bytes = fileSystem.contents(listSegments(fileSystem).at(-1)!);
    const nonceAt = (offset: number): number => new DataView(bytes.buffer).getUint32(offset + SECTOR_DATA_BYTES, true);
    return bytes.byteLength > 6144 && nonceAt(2048) !== 0 && nonceAt(2048) !== nonceAt(0);
  };
  await append();
  while (isRecycled && !isStale()) {
    assert.ok(storage.lastIndex < 100, "no segment was recycled");
    await commitTestSnapshot(storage, { index: storage.lastIndex });
    await storage.discard(storage.lastIndex);
    await append();
  }
  loseLogEnd(fileSystem);
  const synced = await readAll(storage);
  const unsynced = entry(storage.lastIndex + 1, 1, sectors * SECTOR_DATA_BYTES - GROUP_HEADER_BYTES - 8 - 32);
  fileSystem.crashAfterOperations(1);
  void storage.append({ vote: undefined, entries: [unsynced] });
  await port.whenCrashed;
  assert.equal(countUnsyncedSectors(fileSystem), sectors);
  return { fileSystem, sectors, synced, unsynced };
}
