import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { crc32 } from "node:zlib";
import { FEATURE_LEVEL } from "../../core/levels.ts";
import { sealEntry, type Entry } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import type { SectorFate, SimFileSystem } from "../../testing/simulated/sim-file-system.ts";
import { GROUP_HEADER_BYTES, SECTOR_BYTES, readGroupHeader } from "./log-format.ts";
import { DIRECTORY, entry, meta, newSim, openSim, plain, readAll, seededRandom } from "../test/fixture.ts";
import { VERSION } from "../../version.ts";

interface Written {
  readonly fileSystem: SimFileSystem;
  /** The last segment, to which the log is written. */
  readonly path: string;
  /** The groups in this segment, without its head. */
  readonly groups: readonly { readonly offset: number; readonly bytes: number; readonly lastIndex: number }[];
}

/** Finds groups by their headers only, and does not verify them. */
function groupsOf(fileSystem: SimFileSystem, path: string): { offset: number; bytes: number; number: number }[] {
  const bytes = fileSystem.contents(path);
  const found: { offset: number; bytes: number; number: number }[] = [];
  for (let offset = 0; offset < bytes.byteLength;) {
    const header = readGroupHeader(bytes.subarray(offset));
    if (header === undefined) break;
    found.push({ offset, bytes: GROUP_HEADER_BYTES + header.recordBytes, number: header.number });
    offset += Math.ceil((GROUP_HEADER_BYTES + header.recordBytes) / SECTOR_BYTES) * SECTOR_BYTES;
  }
  return found;
}

function segmentsOf(fileSystem: SimFileSystem): readonly string[] {
  return fileSystem.paths().filter((path) => path.endsWith(".log"));
}

async function written(payloads: readonly number[], segmentBytes = 64 * 1024): Promise<Written> {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes });
  await storage.found(meta());
  let index = 1;
  for (const payload of payloads) await storage.append({ vote: undefined, entries: [entry(index++, 1, payload)] });
  const path = segmentsOf(fileSystem).at(-1)!;
  const first = payloads.length - groupsOf(fileSystem, path).length + 2;
  const groups = groupsOf(fileSystem, path)
    .slice(1)
    .map(({ offset, bytes }, at) => ({ offset, bytes, lastIndex: first + at }));
  return { fileSystem, path, groups };
}

const PAYLOADS = [40, 900, 10, 300, 600, 77];

async function openedEntries(fileSystem: SimFileSystem): Promise<readonly string[]> {
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const entries = plain(await readAll(storage));
  assert.deepEqual(plain(storage.recovered.log!.tail), entries);
  return entries;
}

const expected = (count: number): readonly string[] =>
  plain(PAYLOADS.slice(0, count).map((payload, at) => entry(at + 1, 1, payload)));

async function openError(fileSystem: SimFileSystem): Promise<EngineError> {
  const opened = openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const error = await opened.then(
    () => assert.fail("it must not open"),
    (thrown: unknown) => thrown,
  );
  assert.ok(EngineError.is(error));
  return error;
}

async function assertCorrupt(fileSystem: SimFileSystem, at: { readonly path: string; readonly offset: number }): Promise<void> {
  const error = await openError(fileSystem);
  assert.ok(EngineError.is(error, "CORRUPT"), error.message);
  assert.deepEqual({ path: error.details.path, offset: error.details.offset }, at);
}

describe("a log with a feature level that this program does not know", () => {
  const newer = (index: number, term: number): Entry =>
    sealEntry(entry(index, term).record, { index, term, clockMs: index, kind: "command", featureLevel: FEATURE_LEVEL + 1 });

  async function assertRefused(fileSystem: SimFileSystem): Promise<void> {
    const contents = (): unknown =>
      fileSystem.paths().map((path) => [path, Buffer.from(fileSystem.contents(path)).toString("base64")]);
    const before = contents();
    const error = await openError(fileSystem);
    assert.ok(EngineError.is(error, "INCOMPATIBLE"), error.message);
    assert.deepEqual(error.details, {
      what: "feature level",
      found: String(FEATURE_LEVEL + 1),
      supported: String(FEATURE_LEVEL),
    });
    assert.match(error.message, new RegExp(`written by ${VERSION.replaceAll(".", "\\.")}`));
    assert.deepEqual(contents(), before);
  }

  test("it is refused because of its last entry, and nothing on the disk changes", async () => {
    const fileSystem = newSim();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.found(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1), newer(2, 1)] });
    await assertRefused(fileSystem);
  });

  test("it is refused because of the state that it begins with", async () => {
    const fileSystem = newSim();
    const { storage } = await openSim(fileSystem, { background: false });
    const { configuration, ...rest } = meta();
    await storage.found({ ...rest, configuration: { ...configuration, featureLevel: FEATURE_LEVEL + 1 } });
    await assertRefused(fileSystem);
  });

  test("it opens if the entries with that level were replaced, because they were never committed", async () => {
    const fileSystem = newSim();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.found(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1), newer(2, 1)] });
    await storage.append({ vote: undefined, entries: [entry(2, 2)] });
    assert.deepEqual(await openedEntries(fileSystem), plain([entry(1, 1), entry(2, 2)]));
  });
});

describe("an incomplete end of the log", () => {
  test("a cut at any byte of the last groups leaves exactly the complete groups", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    const last = groups.at(-1)!;
    for (let cut = groups[2]!.offset; cut <= last.offset + last.bytes; cut++) {
      const copy = fileSystem.clone();
      copy.truncate(path, cut);
      const whole = groups.filter(({ offset, bytes }) => offset + bytes <= cut).length;
      assert.deepEqual(await openedEntries(copy), expected(whole), `cut at ${cut}`);
    }
  });

  test("a last group with any flipped bit is dropped as a whole", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    const last = groups.at(-1)!;
    for (let at = 0; at < last.bytes; at++) {
      const bits = at < GROUP_HEADER_BYTES ? [0, 1, 2, 3, 4, 5, 6, 7] : [at % 8];
      for (const bit of bits) {
        const copy = fileSystem.clone();
        copy.flipBit(path, last.offset + at, bit);
        assert.deepEqual(await openedEntries(copy), expected(groups.length - 1), `byte ${at}, bit ${bit}`);
      }
    }
  });

  test("a group is complete or dropped as a whole, whichever unsynced sectors are lost", async () => {
    const fates: readonly SectorFate[] = ["old", "new", "garbage"];
    const { fileSystem, payload, sectors } = await unsyncedAppend(5);
    for (let combination = 0; combination < 3 ** sectors; combination++) {
      const copy = fileSystem.clone();
      const chosen = Array.from({ length: sectors }, (_, at) => fates[Math.floor(combination / 3 ** at) % 3]!);
      copy.crash({ sector: (_path, _sector, unsynced) => chosen[unsynced]! });
      const { storage } = await openSim(copy, { background: false });
      const whole = chosen.every((fate) => fate === "new");
      const wanted = whole ? [entry(1, 1), entry(2, 1), entry(3, 1, payload)] : [entry(1, 1), entry(2, 1)];
      assert.deepEqual(plain(await readAll(storage)), plain(wanted), chosen.join());
    }
  });

  test("a long group is dropped as a whole when random sectors are lost, a hundred times", async () => {
    const { fileSystem, payload } = await unsyncedAppend(40);
    const outcomes = new Set<number>();
    for (let seed = 0; seed < 100; seed++) {
      const copy = fileSystem.clone(seededRandom(seed));
      copy.crash();
      const { storage } = await openSim(copy, { background: false });
      const entries = plain(await readAll(storage));
      assert.deepEqual(entries, plain([entry(1, 1), entry(2, 1), entry(3, 1, payload)]).slice(0, entries.length));
      outcomes.add(entries.length);
    }
    assert.deepEqual([...outcomes], [2]);
  });

  test("entries that are written after a dropped group are found again", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    fileSystem.truncate(path, groups.at(-1)!.offset + 20);
    const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
    await storage.append({ vote: { term: 2, votedFor: "x" }, entries: [entry(6, 2, 500)] });
    fileSystem.crash();
    assert.deepEqual(await openedEntries(fileSystem), [...expected(5), ...plain([entry(6, 2, 500)])]);
  });
});

describe("damaged files", () => {
  test("a flipped bit in an earlier group is CORRUPT at that group", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    const group = groups[2]!;
    for (let at = 0; at < group.bytes; at++) {
      const bits = at < GROUP_HEADER_BYTES ? [0, 1, 2, 3, 4, 5, 6, 7] : [at % 8];
      for (const bit of bits) {
        const copy = fileSystem.clone();
        copy.flipBit(path, group.offset + at, bit);
        await assertCorrupt(copy, { path, offset: group.offset });
      }
    }
  });

  test("damage anywhere in a long group is CORRUPT at the start of the group", async () => {
    const { fileSystem, path, groups } = await written([100, 9000, 100]);
    for (let at = 0; at < groups[1]!.bytes; at += 97) {
      const copy = fileSystem.clone();
      copy.flipBit(path, groups[1]!.offset + at, at % 8);
      await assertCorrupt(copy, { path, offset: groups[1]!.offset });
    }
  });

  test("a damaged head is CORRUPT, because it was synced before the segment got its name", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    const headBytes = groupsOf(fileSystem, path)[0]!.bytes;
    for (let at = 0; at < headBytes; at++) {
      const copy = fileSystem.clone();
      copy.flipBit(path, at, at % 8);
      await assertCorrupt(copy, { path, offset: 0 });
      const empty = fileSystem.clone();
      empty.truncate(path, groups[0]!.offset);
      empty.flipBit(path, at, at % 8);
      await assertCorrupt(empty, { path, offset: 0 });
    }
  });

  test("a damaged last group is CORRUPT if another segment follows", async () => {
    const { fileSystem } = await written(
      Array.from({ length: 12 }, () => 900),
      4096,
    );
    const paths = segmentsOf(fileSystem);
    assert.ok(paths.length >= 3);
    const last = groupsOf(fileSystem, paths[1]!).at(-1)!;
    fileSystem.flipBit(paths[1]!, last.offset + 50, 3);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: last.offset });
  });

  test("damage to the zeros after a group changes nothing", async () => {
    const { fileSystem, path, groups } = await written(PAYLOADS);
    fileSystem.flipBit(path, groups[2]!.offset + groups[2]!.bytes + 1, 0);
    assert.deepEqual(await openedEntries(fileSystem), expected(PAYLOADS.length));
  });

  test("damage that a read finds is CORRUPT, and ends the storage", async () => {
    const fileSystem = newSim();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.found(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1, 300)] });
    const path = segmentsOf(fileSystem)[0]!;
    const [, group] = groupsOf(fileSystem, path);
    fileSystem.flipBit(path, group!.offset + 100, 1);
    const code = { code: "CORRUPT" };
    await assert.rejects(storage.read({ from: 1, through: 1, bytesMax: 1000 }), code);
    await assert.rejects(storage.append({ vote: undefined, entries: [entry(2, 1)] }), code);
    assert.equal((await storage.failed).code, "CORRUPT");
  });

  test("a missing segment is CORRUPT, and the error names it", async () => {
    const { fileSystem } = await written(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    const paths = segmentsOf(fileSystem);
    assert.ok(paths.length >= 4);
    fileSystem.remove(paths[1]!);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: 0 });
    const first = fileSystem.clone();
    const { fileSystem: other } = await written(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    other.remove(segmentsOf(other)[0]!);
    await assertCorrupt(other, { path: segmentsOf(first)[0]!, offset: 0 });
  });

  test("a segment with the name of another one is CORRUPT", async () => {
    const { fileSystem } = await written(
      Array.from({ length: 16 }, () => 900),
      4096,
    );
    const paths = segmentsOf(fileSystem);
    fileSystem.rename(paths[0]!, paths[1]!);
    await assertCorrupt(fileSystem, { path: paths[1]!, offset: 0 });
  });
});

test("a newer format with a valid checksum is INCOMPATIBLE and not CORRUPT", async () => {
  const { fileSystem, path, groups } = await written(PAYLOADS);
  const { offset, bytes } = groups[1]!;
  const file = fileSystem.open(path, "write");
  const group = fileSystem.contents(path).slice(offset, offset + bytes);
  group[4] = 2;
  const salt = new DataView(new ArrayBuffer(16));
  salt.setFloat64(0, Number(/(\d+)\.log$/.exec(path)![1]), true);
  salt.setFloat64(8, offset, true);
  const header = group.slice(0, GROUP_HEADER_BYTES).fill(0, 12, 16);
  const checksum = crc32(group.subarray(GROUP_HEADER_BYTES), crc32(header, crc32(new Uint8Array(salt.buffer))));
  new DataView(group.buffer).setUint32(12, checksum, true);
  file.write(group, offset);
  const error = await openError(fileSystem);
  assert.ok(EngineError.is(error, "INCOMPATIBLE"));
  assert.equal(error.details.found, "2");
});

test("a value that contains the bytes of a group is not read as a group", async () => {
  const { fileSystem, path, groups } = await written(PAYLOADS);
  const stolen = fileSystem.contents(path).slice(groups[0]!.offset, groups[0]!.offset + groups[0]!.bytes);
  new DataView(stolen.buffer).setFloat64(16, 99, true);
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  const forged = entry(7, 1, 4000);
  for (let at = SECTOR_BYTES - GROUP_HEADER_BYTES - 8; at + stolen.byteLength < forged.record.byteLength; at += SECTOR_BYTES)
    forged.record.set(stolen, at);
  await storage.append({ vote: undefined, entries: [forged] });
  const current = segmentsOf(fileSystem).at(-1)!;
  const last = groupsOf(fileSystem, current).at(-1)!;
  fileSystem.flipBit(current, last.offset + GROUP_HEADER_BYTES + 20, 0);
  assert.deepEqual(await openedEntries(fileSystem), expected(PAYLOADS.length));
});

/**
 * Makes a disk on which entries 1 and 2 are synced. Entry 3 was written, but the power was lost
 * before its sync.
 */
async function unsyncedAppend(sectors: number): Promise<{ fileSystem: SimFileSystem; payload: number; sectors: number }> {
  const fileSystem = newSim();
  const { storage, port } = await openSim(fileSystem, { background: false, segmentBytes: 64 * 1024 });
  await storage.found(meta());
  await storage.append({ vote: undefined, entries: [entry(1, 1), entry(2, 1)] });
  const payload = sectors * SECTOR_BYTES - GROUP_HEADER_BYTES - 8 - 32;
  // At this point entry 3 is written, but not synced.
  fileSystem.crashAfterOperations(1);
  void storage.append({ vote: undefined, entries: [entry(3, 1, payload)] });
  await port.whenCrashed;
  assert.equal(fileSystem.unsyncedSectors, sectors);
  assert.ok(fileSystem.paths().every((path) => path.startsWith(DIRECTORY)));
  return { fileSystem, payload, sectors };
}
