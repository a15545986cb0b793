/**
 * Runs a fixed series of calls with a power failure at every single file operation. The recovered
 * state must be the state as of one of the writes: every acknowledged write, no partial write, and
 * no write that was never made.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Entry } from "../../core/raft/entry.ts";
import type { Vote } from "../../core/raft/ready.ts";
import type { FileHandle } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import { STORE_NAME } from "../log/log-state.ts";
import { SnapshotStreamWriter } from "../snapshot-stream.ts";
import type { BackendSetting, LogWrite, Storage } from "../storage.ts";
import {
  DIRECTORY,
  type DirectPort,
  entry,
  meta,
  commitTestSnapshot,
  createSimFileSystem,
  openSim,
  formatEntries,
  readAll,
  readSnapshotBytes,
  seededRandom,
} from "../test/fixture.ts";
import { countFileOperations } from "../../testing/test/sim-files.ts";
import { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { seeds } from "../../../test/support/depth.ts";

interface ModelState {
  readonly vote: Vote;
  readonly base: { readonly index: number; readonly term: number } | undefined;
  readonly snapshot: string | undefined;
  /** The entries from index 1, or those after the snapshot if one has reset the log. */
  readonly entries: readonly Entry[];
}

const SEGMENT_BYTES = 4096;

/** The state after each write, in order. `acknowledged` is the last acknowledged one. */
class Model {
  readonly states: ModelState[] = [{ vote: { term: 0, votedFor: undefined }, base: undefined, snapshot: undefined, entries: [] }];
  readonly identities: (string | undefined)[] = [undefined];
  acknowledged = 0;
  identityAcknowledged = 0;

  get last(): ModelState {
    return this.states[this.states.length - 1]!;
  }

  /** Records a change that is about to be written. Call the returned function once it is acknowledged. */
  begin(change: Partial<ModelState>): () => void {
    const position = this.states.push({ ...this.last, ...change }) - 1;
    return () => {
      this.acknowledged = Math.max(this.acknowledged, position);
    };
  }

  async append(storage: Storage, write: LogWrite): Promise<void> {
    const first = write.entries[0]?.index ?? Infinity;
    const retained = this.last.entries.filter((logEntry) => logEntry.index < first);
    const acknowledge = this.begin({ vote: write.vote ?? this.last.vote, entries: [...retained, ...write.entries] });
    await storage.append(write);
    acknowledge();
  }

  async snapshot(storage: Storage, options: { index: number; term: number; bytes: number; resetLog: boolean }): Promise<void> {
    const { index, term, resetLog } = options;
    const stream = snapshotBytes(options.bytes, index);
    const acknowledge = this.begin({
      base: { index, term },
      snapshot: Buffer.from(stream).toString("base64"),
      ...(resetLog ? { entries: [] } : {}),
    });
    await commitTestSnapshot(storage, { index, term, bytes: stream, resetLog });
    acknowledge();
  }

  async saveIdentity(storage: Storage, identity: string): Promise<void> {
    const position = this.identities.push(identity) - 1;
    await storage.saveIdentity(Buffer.from(identity));
    this.identityAcknowledged = position;
  }
}

function snapshotBytes(bytes: number, salt: number): Uint8Array {
  const stream = new Uint8Array(bytes);
  for (let offset = 0; offset < bytes; offset++) stream[offset] = (offset * 13 + salt) & 0xff;
  return stream;
}

type Reopen = () => Promise<Storage>;

/** Exercises every disk operation, with small data. */
async function fixedWorkload(model: Model, reopen: Reopen): Promise<void> {
  let storage = await reopen();
  await model.saveIdentity(storage, "identity A");
  const acknowledgeBootstrap = model.begin({ base: { index: 0, term: 0 } });
  await storage.bootstrap(meta());
  acknowledgeBootstrap();
  await model.append(storage, { vote: { term: 1, votedFor: "00000000000000aa" }, entries: [] });
  for (let index = 1; index <= 8; index++) await model.append(storage, { vote: undefined, entries: [entry(index, 1, 300)] });
  await Promise.all([
    model.append(storage, { vote: undefined, entries: [entry(9, 1, 300), entry(10, 1, 700)] }),
    model.append(storage, { vote: { term: 2, votedFor: undefined }, entries: [entry(11, 1, 10)] }),
    model.append(storage, { vote: undefined, entries: [entry(8, 2, 500), entry(9, 2, 20)] }),
  ]);
  await model.snapshot(storage, { index: 6, term: 1, bytes: 700, resetLog: false });
  await storage.discard(6);
  await model.append(storage, { vote: undefined, entries: [entry(10, 2, 300)] });
  await storage.close();

  storage = await reopen();
  await model.append(storage, {
    vote: { term: 3, votedFor: "00000000000000bb" },
    entries: [entry(10, 3, 9000), entry(11, 3, 40)],
  });
  for (let index = 12; index <= 18; index++) await model.append(storage, { vote: undefined, entries: [entry(index, 3, 600)] });
  await model.snapshot(storage, { index: 15, term: 3, bytes: 1, resetLog: false });
  await storage.discard(12);
  await model.append(storage, { vote: undefined, entries: [entry(17, 4, 100)] });
  await model.saveIdentity(storage, "identity B, which is longer than the other one");
  await model.snapshot(storage, { index: 40, term: 6, bytes: 300_000, resetLog: true });
  await model.append(storage, { vote: { term: 7, votedFor: undefined }, entries: [entry(41, 7, 100), entry(42, 7, 2500)] });
  const abandonedWriter = new SnapshotStreamWriter(storage, meta(41, 7));
  await abandonedWriter.write(snapshotBytes(300_000, 1));
  await abandonedWriter.abandon();
  await storage.close();

  storage = await reopen();
  await model.append(storage, { vote: undefined, entries: [entry(43, 7, 100)] });
  await model.snapshot(storage, { index: 43, term: 7, bytes: 600, resetLog: false });
  await storage.discard(43);
  await model.append(storage, { vote: undefined, entries: [entry(44, 8, 100)] });
  await storage.close();
}

/**
 * Makes random calls: concurrent writes that replace each other's entries, snapshots with and
 * without a reset, and restarts.
 */
async function randomWorkload(model: Model, reopen: Reopen, random: Random): Promise<void> {
  const randomInt = (limit: number): number => random.uint32() % limit;
  let storage = await reopen();
  const acknowledgeBootstrap = model.begin({ base: { index: 0, term: 0 } });
  await storage.bootstrap(meta());
  acknowledgeBootstrap();
  let term = 1;
  for (let step = 0; step < 40; step++) {
    const base = model.last.base!;
    const last = model.last.entries.at(-1) ?? { index: base.index, term: base.term };
    const choice = randomInt(12);
    if (choice < 7) {
      const writes: Promise<void>[] = [];
      for (let write = 0; write <= randomInt(3); write++) {
        const end = model.last.entries.at(-1)?.index ?? base.index;
        const replaces = randomInt(4) === 0 && end > base.index;
        if (replaces || randomInt(5) === 0) term++;
        const first = replaces ? end - randomInt(Math.min(5, end - base.index)) : end + 1;
        const entries = Array.from({ length: randomInt(4) }, (_, i) =>
          entry(first + i, term, randomInt(20) === 0 ? 5000 : randomInt(700), step),
        );
        const vote = randomInt(3) === 0 ? { term, votedFor: randomInt(2) === 0 ? undefined : "00000000000000aa" } : undefined;
        writes.push(model.append(storage, { vote, entries }));
      }
      await Promise.all(writes);
    } else if (choice === 7 && last.index > base.index) {
      const index = base.index + 1 + randomInt(last.index - base.index);
      const lastIncluded = model.last.entries.find((logEntry) => logEntry.index === index)!;
      await model.snapshot(storage, { index, term: lastIncluded.term, bytes: randomInt(900), resetLog: false });
    } else if (choice === 8 && randomInt(3) === 0) {
      await model.snapshot(storage, {
        index: last.index + 1 + randomInt(9),
        term: ++term,
        bytes: randomInt(900),
        resetLog: true,
      });
    } else if (choice === 9) {
      await storage.discard(randomInt(last.index + 1));
    } else if (choice === 10) {
      await model.saveIdentity(storage, `identity ${step}`);
    } else if (choice === 11) {
      await storage.close();
      storage = await reopen();
    }
  }
}

/** Runs the calls until they finish or power fails. Each open uses the next of `backends`, and moves the data to it. */
async function run(
  fileSystem: FaultyFileSystem,
  seed: number,
  workload: (model: Model, reopen: Reopen) => Promise<void> = fixedWorkload,
  backends: readonly BackendSetting[] = ["segments"],
): Promise<Model> {
  const model = new Model();
  const { promise: crash, reject: rejectWithCrash } = Promise.withResolvers<never>();
  let previousPort: DirectPort | undefined;
  let openCount = 0;
  const reopen = async (): Promise<Storage> => {
    // If power failed while the previous storage was closing, the next one must not open.
    if (previousPort?.crashed === true) throw new SimulatedCrash();
    const backend = backends[openCount++ % backends.length];
    // Each open has its own seed, so that its stores get new names.
    const { storage, port } = await openSim(fileSystem, {
      seed: seed + 10_000 * openCount,
      segmentBytes: SEGMENT_BYTES,
      backend,
    });
    previousPort = port;
    void port.whenCrashed.then(() => rejectWithCrash(new SimulatedCrash()));
    return storage;
  };
  try {
    await Promise.race([workload(model, reopen), crash]);
  } catch (error) {
    if (!(error instanceof SimulatedCrash)) throw error;
  }
  // A backend's promises must settle before the power returns.
  await new Promise((resolve) => setImmediate(resolve));
  return model;
}

/** Fails unless the model allows the recovered state. */
async function checkRecovered(storage: Storage, model: Model): Promise<void> {
  const log = storage.recovered.log;
  const recoveredEntries = log === undefined ? [] : formatEntries(await readAll(storage));
  const snapshot = (await readSnapshotBytes(storage))?.toString("base64");
  const identity = storage.recovered.identity === undefined ? undefined : Buffer.from(storage.recovered.identity).toString();
  assert.ok(model.identities.slice(model.identityAcknowledged).includes(identity), `identity ${identity}`);
  const problems: string[] = [];
  for (let position = model.acknowledged; position < model.states.length; position++) {
    const problem = difference(model.states[position]!);
    if (problem === undefined) return;
    problems.push(`does not match state ${position}: ${problem}`);
  }
  assert.fail(problems.join("\n"));

  function difference(state: ModelState): string | undefined {
    if (state.base === undefined || log === undefined)
      return state.base === undefined && log === undefined ? undefined : "base is missing on one side";
    if (log.vote.term !== state.vote.term || log.vote.votedFor !== state.vote.votedFor) return `vote ${JSON.stringify(log.vote)}`;
    if (log.base.lastIncludedIndex !== state.base.index || log.base.lastIncludedTerm !== state.base.term)
      return `base ${log.base.lastIncludedIndex}`;
    if (snapshot !== state.snapshot) return "image";
    if (log.firstIndex > state.base.index + 1) return `first index ${log.firstIndex}`;
    const entries = state.entries.filter((logEntry) => logEntry.index >= log.firstIndex);
    if (formatEntries(entries).join() !== recoveredEntries.join())
      return `entries ${recoveredEntries.map((text) => text.slice(0, 8)).join()}`;
    const last = entries.at(-1)?.index ?? state.base.index;
    if (log.lastIndex !== last || storage.lastIndex !== last) return `last index ${log.lastIndex}`;
    if (formatEntries(log.tail).join() !== recoveredEntries.join()) return "tail";
    const configurations = entries.filter((logEntry) => logEntry.kind === "configuration" && logEntry.index > state.base!.index);
    if (formatEntries(configurations).join() !== formatEntries(log.configurationEntries).join()) return "configuration entries";
    for (const logEntry of entries) {
      if (log.terms.findLast((term) => term.index <= logEntry.index)?.term !== logEntry.term) return `term at ${logEntry.index}`;
    }
    return undefined;
  }
}

async function countWorkloadOperations(backends?: readonly BackendSetting[]): Promise<number> {
  const fileSystem = createSimFileSystem();
  const model = await run(fileSystem, 1, fixedWorkload, backends);
  assert.equal(model.acknowledged, model.states.length - 1);
  return countFileOperations(fileSystem);
}

/** @guarantee durable-writes */
describe("a crash at any file operation loses nothing acknowledged and exposes nothing unwritten", () => {
  test("everything is acknowledged and recovered in a run without a crash", async () => {
    const fileSystem = createSimFileSystem();
    const model = await run(fileSystem, 3);
    fileSystem.crash();
    const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
    await checkRecovered(storage, model);
    assert.equal(storage.lastIndex, 44);
    const stores = new Set(fileSystem.paths().flatMap((path) => /store-[0-9a-f]+|[^/]+\.tmp/.exec(path) ?? []));
    assert.equal(stores.size, 1, [...stores].join());
  });

  for (const seed of [1, 2]) {
    test(`a crash at any operation, seed ${seed}`, async () => {
      const operations = await countWorkloadOperations();
      assert.ok(operations > 150);
      for (let crashPoint = 0; crashPoint < operations; crashPoint++) {
        const fileSystem = createSimFileSystem(seed * 1000 + crashPoint);
        fileSystem.crashAfterOperations(crashPoint);
        const model = await run(fileSystem, seed);
        fileSystem.crash();
        const context = `crash at operation ${crashPoint}`;
        const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES }).catch((error: Error) =>
          assert.fail(`${context}: ${error.stack}`),
        );
        await checkRecovered(storage, model).catch((error: Error) => assert.fail(`${context}: ${error.message}`));
      }
    });
  }

  /** @guarantee durable-writes */
  test("crashes during recovery are harmless, and the log keeps working", async () => {
    const operations = await countWorkloadOperations();
    for (let crashPoint = 3; crashPoint < operations; crashPoint += 2) {
      const fileSystem = createSimFileSystem(7000 + crashPoint);
      fileSystem.crashAfterOperations(crashPoint);
      const model = await run(fileSystem, crashPoint);
      for (let attempt = 0; attempt < 12; attempt++) {
        fileSystem.crash();
        fileSystem.crashAfterOperations(attempt);
        await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES, seed: attempt }).catch((error: unknown) => {
          assert.ok(error instanceof SimulatedCrash, `crash at ${crashPoint}, then at ${attempt} of recovery: ${String(error)}`);
        });
      }
      fileSystem.crash();
      const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
      await checkRecovered(storage, model).catch((error: Error) =>
        assert.fail(`crash at operation ${crashPoint}: ${error.message}`),
      );
      if (storage.recovered.log === undefined) continue;
      const next = storage.lastIndex + 1;
      const before = formatEntries(await readAll(storage));
      await storage.append({ vote: { term: 20, votedFor: undefined }, entries: [entry(next, 20)] });
      fileSystem.crash();
      const after = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
      assert.deepEqual(formatEntries(await readAll(after.storage)), [...before, ...formatEntries([entry(next, 20)])]);
      assert.equal(after.storage.recovered.log!.vote.term, 20);
    }
  });

  test("entries read after a process death survive a later power failure", async () => {
    const operations = await countWorkloadOperations();
    for (let crashPoint = 0; crashPoint < operations; crashPoint += 3) {
      const fileSystem = createSimFileSystem(9000 + crashPoint);
      fileSystem.crashAfterOperations(crashPoint);
      const model = await run(fileSystem, crashPoint);
      fileSystem.endProcess();
      const first = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
      await checkRecovered(first.storage, model);
      const seen = first.storage.recovered.log === undefined ? undefined : formatEntries(await readAll(first.storage));
      // A node may already have acted on what it read after restarting, so a power failure must not
      // remove it.
      fileSystem.crash();
      const second = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
      if (seen !== undefined)
        assert.deepEqual(formatEntries(await readAll(second.storage)), seen, `process killed at operation ${crashPoint}`);
    }
  });

  test("two crashes after each of 200 random runs", async () => {
    for (const seed of seeds(100)) {
      const fileSystem = createSimFileSystem(seed);
      const workload = (model: Model, reopen: Reopen): Promise<void> => randomWorkload(model, reopen, seededRandom(seed));
      if (seed % 4 !== 0) fileSystem.crashAfterOperations(seededRandom(seed ^ 0x5555).uint32() % 220);
      const model = await run(fileSystem, seed, workload);
      for (let attempt = 0; attempt < 2; attempt++) {
        if (seed % 5 === 0) fileSystem.endProcess();
        else fileSystem.crash();
        const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES }).catch((error: Error) =>
          assert.fail(`seed ${seed}: ${error.stack}`),
        );
        await checkRecovered(storage, model).catch((error: Error) => assert.fail(`seed ${seed}: ${error.message}`));
      }
    }
  });
});

const [A, B] = [{ module: "a" }, { module: "b" }];
const BACKEND_SEQUENCES: Readonly<Record<string, readonly BackendSetting[]>> = {
  "a module": [A],
  "moves to a module and back": ["segments", A, "segments"],
  "moves between modules": [A, B, A],
};

for (const [name, backends] of Object.entries(BACKEND_SEQUENCES)) {
  describe(`the same holds for ${name}`, () => {
    /** Checks the directory in its own backend or after another move, and again after a power failure. */
    async function checkDirectory(fileSystem: FaultyFileSystem, model: Model, variant: number): Promise<void> {
      const backend = ([undefined, "segments", A, undefined, B] as const)[variant % 5];
      const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES, backend });
      await checkRecovered(storage, model);
      if (storage.recovered.log === undefined) return;
      const topLevel = fileSystem.list(DIRECTORY);
      const logs =
        topLevel.filter((each) => each.startsWith("log-")).length + Number(topLevel.some((each) => each.endsWith(".log")));
      assert.equal(logs, 1, `one log remains: ${topLevel.join()}`);
      assert.equal(topLevel.filter((each) => STORE_NAME.test(each)).length, storage.store === undefined ? 0 : 1);
      const seen = [storage.recovered.log.vote, storage.lastIndex, formatEntries(await readAll(storage)).at(-1)];
      fileSystem.crash();
      const { storage: after } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
      await checkRecovered(after, model);
      assert.deepEqual([after.recovered.log!.vote, after.lastIndex, formatEntries(await readAll(after)).at(-1)], seen);
    }

    for (const ending of ["crash", "endProcess"] as const) {
      test(`${ending === "crash" ? "a power failure" : "a kill"} at any operation`, async () => {
        const operations = await countWorkloadOperations(backends);
        for (let crashPoint = 0; crashPoint < operations; crashPoint++) {
          const fileSystem = createSimFileSystem(crashPoint);
          fileSystem.crashAfterOperations(crashPoint);
          const model = await run(fileSystem, 1, fixedWorkload, backends);
          fileSystem[ending]();
          await checkDirectory(fileSystem, model, crashPoint).catch((error: Error) =>
            assert.fail(`at operation ${crashPoint}: ${error.stack}`),
          );
        }
      });
    }

    /** @guarantee durable-writes */
    test("a crash in each of many random runs", async () => {
      for (const seed of seeds(40)) {
        const fileSystem = createSimFileSystem(seed);
        if (seed % 4 !== 0) fileSystem.crashAfterOperations(seededRandom(seed ^ 0x5555).uint32() % 400);
        const model = await run(fileSystem, seed, (each, reopen) => randomWorkload(each, reopen, seededRandom(seed)), backends);
        fileSystem.crash();
        await checkDirectory(fileSystem, model, seed).catch((error: Error) => assert.fail(`seed ${seed}: ${error.stack}`));
      }
    });
  });
}

/** A disk that reports syncs without performing them. The checks above must detect this. */
class LyingFileSystem extends FaultyFileSystem {
  skippedSync: "sync" | "directory" = "sync";

  override open(path: string, mode: "create" | "write" | "read"): FileHandle {
    const handle = super.open(path, mode);
    return this.skippedSync === "sync" ? { ...handle, dataSync: () => {} } : handle;
  }

  override syncDirectory(path: string): void {
    if (this.skippedSync !== "directory") super.syncDirectory(path);
  }
}

describe("the crash check detects a disk that", () => {
  for (const skippedSync of ["sync", "directory"] as const) {
    test(`reports a sync that it did not perform: ${skippedSync}`, async () => {
      let detected = 0;
      const operations = await countWorkloadOperations();
      for (let crashPoint = 20; crashPoint < operations && detected === 0; crashPoint += 5) {
        const fileSystem = new LyingFileSystem({ random: seededRandom(crashPoint) });
        fileSystem.skippedSync = skippedSync;
        fileSystem.crashAfterOperations(crashPoint);
        const model = await run(fileSystem, crashPoint);
        fileSystem.crash();
        try {
          const { storage } = await openSim(fileSystem, { segmentBytes: SEGMENT_BYTES });
          await checkRecovered(storage, model);
        } catch {
          detected++;
        }
      }
      assert.equal(detected, 1);
    });
  }
});
