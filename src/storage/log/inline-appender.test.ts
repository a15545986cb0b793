import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as idle } from "node:timers/promises";
import type { Entry } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import type { Storage } from "../storage.ts";
import { entry, meta, commitTestSnapshot, createSimFileSystem, openSim, formatEntries, readAll } from "../test/fixture.ts";
import { countFileOperations } from "../../testing/test/sim-files.ts";
import type { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";

/** Writes to a new log as the only member of a cluster does. */
class Writer {
  readonly acknowledged: Entry[] = [];
  /** Number of entries appended inline, on the caller's thread. */
  inlineAppends = 0;
  /** How far each clock reading advances the clock, and therefore the duration of each write. */
  stepMs = 0;
  nowMs = 0;
  storage!: Storage;
  #crash!: Promise<never>;

  async open(fileSystem: FaultyFileSystem, segmentBytes: number): Promise<this> {
    const inlineHost = { fileSystem, now: () => (this.nowMs += this.stepMs) };
    const { storage, port } = await openSim(fileSystem, { seed: 1, segmentBytes, inlineHost });
    this.storage = storage;
    this.#crash = port.whenCrashed.then(() => Promise.reject(new SimulatedCrash()));
    await this.unlessCrashed(storage.bootstrap(meta()));
    return this;
  }

  unlessCrashed<T>(work: Promise<T>): Promise<T> {
    return Promise.race([work, this.#crash]);
  }

  /** Returns how many of the entries were appended inline. */
  async write(count: number, payloadBytes = 300): Promise<number> {
    const before = this.inlineAppends;
    for (let remaining = count; remaining > 0; remaining--) {
      const entries = [entry(this.storage.lastIndex + 1, 1, payloadBytes)];
      if (this.storage.appendInline!(entries)) this.inlineAppends++;
      else await this.unlessCrashed(this.storage.append({ vote: undefined, entries }));
      this.acknowledged.push(...entries);
      await idle();
    }
    return this.inlineAppends - before;
  }
}

/** Cuts the power and fails if an acknowledged entry is missing. At most one more entry may be present. */
async function checkAfterCrash(fileSystem: FaultyFileSystem, { acknowledged }: Writer, segmentBytes: number): Promise<void> {
  fileSystem.clearFaults();
  fileSystem.crash();
  const { storage } = await openSim(fileSystem, { segmentBytes });
  if (acknowledged.length === 0) return;
  const recovered = await readAll(storage);
  assert.deepEqual(
    formatEntries(recovered.filter(({ index }) => index <= acknowledged.length)),
    formatEntries(acknowledged.slice(storage.firstIndex - 1)),
  );
  assert.ok(storage.lastIndex <= acknowledged.length + 1);
}

const LARGE_SEGMENT_BYTES = 4 << 20;

test("the disk thread knows about every inline append, across reports and segments", async () => {
  const fileSystem = createSimFileSystem();
  const writer = await new Writer().open(fileSystem, 400 << 10);
  const { storage } = writer;
  assert.ok((await writer.write(2_000)) > 1_950);
  const gauges = [storage.logBytes, storage.times!.sync.count];
  assert.deepEqual(formatEntries(await readAll(storage)), formatEntries(writer.acknowledged));
  assert.deepEqual(gauges, [storage.logBytes, 2_000], "the gauges must be correct before the last report");
  await checkAfterCrash(fileSystem, writer, 400 << 10);
});

/**
 * @guarantee durable-writes
 *
 * Acknowledged writes are durable.
 *
 * When a write resolves, it has been synced (fdatasync) to the disks of a majority of voters. It survives all
 * the faults of the fault model (docs/guarantees.md#fault-model), including a simultaneous power failure on all
 * machines or the loss of f disks. A member persists its vote and term before revealing them to its peers.
 *
 * Exceptions:
 *
 * - Writes are not durable with `dataDir: "memory:"`, or with `unsafeNoFsync: true`, which acknowledges them
 *   before they are synced. After a power failure, a member with `unsafeNoFsync` may also fail to start with
 *   CORRUPT (docs/reference/errors.md#corrupt).
 * - In a single-member cluster, the majority is a single disk.
 */
test("a crash at any file operation loses no acknowledged inline append", async () => {
  const runWorkload = async (fileSystem: FaultyFileSystem, writer: Writer): Promise<void> => {
    await writer.open(fileSystem, 8_192);
    await writer.write(30);
    await writer.unlessCrashed(commitTestSnapshot(writer.storage, { index: 25 }));
    await writer.write(5, 900);
    await writer.unlessCrashed(writer.storage.discard(25));
    await writer.write(5);
    await writer.unlessCrashed(writer.storage.append({ vote: { term: 2, votedFor: undefined }, entries: [] }));
    await writer.write(10);
  };
  const [baselineDisk, baseline] = [createSimFileSystem(), new Writer()];
  await runWorkload(baselineDisk, baseline);
  assert.ok(baseline.inlineAppends > 20);
  for (let crashAt = 0; crashAt < countFileOperations(baselineDisk); crashAt++) {
    const [fileSystem, writer] = [createSimFileSystem(crashAt), new Writer()];
    fileSystem.crashAfterOperations(crashAt);
    await runWorkload(fileSystem, writer).catch((error: unknown) => assert.ok(error instanceof SimulatedCrash, String(error)));
    await checkAfterCrash(fileSystem, writer, 8_192);
  }
});

test("space requested before another request is not used", async () => {
  const fileSystem = createSimFileSystem();
  const writer = await new Writer().open(fileSystem, LARGE_SEGMENT_BYTES);
  const { storage } = writer;
  await writer.write(20);
  await readAll(storage);
  const [first, second] = [entry(21, 1), entry(22, 1)];
  assert.equal(storage.appendInline!([first]), false);
  // The response that grants the space arrives between the two appends, and refers to the second append's position.
  await Promise.all([first, second].map((item) => storage.append({ vote: undefined, entries: [item] })));
  writer.acknowledged.push(first, second);
  assert.equal(await writer.write(3), 2);
  await checkAfterCrash(fileSystem, writer, LARGE_SEGMENT_BYTES);
});

for (const operation of ["write", "dataSync"] as const) {
  test(`a ${operation} that fails in the node's thread fails the storage`, async () => {
    const fileSystem = createSimFileSystem();
    const writer = await new Writer().open(fileSystem, 8_192 * 4);
    assert.ok((await writer.write(20)) > 0);
    fileSystem.fail({ operation, errno: "EIO", pathPart: ".log" });
    await assert.rejects(writer.write(1), (error) => EngineError.is(error, "DISK_FAILED"));
    assert.equal((await writer.storage.failed).code, "DISK_FAILED");
    await checkAfterCrash(fileSystem, writer, 8_192 * 4);
  });

  test(`after a ${operation} runs out of space in the node's thread, the log continues in the spare`, async () => {
    const fileSystem = createSimFileSystem();
    const writer = await new Writer().open(fileSystem, 8_192 * 4);
    assert.ok((await writer.write(20)) > 0);
    fileSystem.fail({ operation, errno: "ENOSPC", pathPart: ".log" });
    assert.equal(await writer.write(5), 0);
    assert.ok(writer.storage.full);
    await checkAfterCrash(fileSystem, writer, 8_192 * 4);
  });
}

test("the node acknowledges no inline append to a file that has been removed", async () => {
  const fileSystem = createSimFileSystem();
  const writer = await new Writer().open(fileSystem, LARGE_SEGMENT_BYTES);
  assert.ok((await writer.write(20)) > 0);
  fileSystem.remove(fileSystem.paths().find((path) => path.endsWith(".log"))!);
  await assert.rejects(writer.write(1), (error) => EngineError.is(error, "DISK_FAILED"));
});

/** @guarantee slow-or-full-disks */
test("the disk thread handles large writes, and all writes on a disk that is slow or stalled in the last minute", async () => {
  const writer = await new Writer().open(createSimFileSystem(), LARGE_SEGMENT_BYTES);
  assert.equal(await writer.write(10), 0, "the disk is not yet known to be fast");
  await writer.write(10);
  assert.equal(await writer.write(3, 40_000), 0);
  assert.equal(await writer.write(3), 2);
  writer.stepMs = 5;
  assert.equal(await writer.write(4), 3, "three syncs of 5 ms lift the mean above 1 ms");
  writer.stepMs = 0;
  await writer.write(20);
  writer.stepMs = 300;
  assert.equal(await writer.write(1), 1);
  writer.stepMs = 0;
  assert.equal(await writer.write(100), 0);
  writer.nowMs += 60_000;
  assert.equal(await writer.write(3), 2);
});
