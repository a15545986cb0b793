/**
 * Storage test helpers: entries, a seeded Random, and a disk whose server runs on this thread and
 * handles each request in a microtask after post().
 */
import assert from "node:assert/strict";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { ENTRY_HEADER_BYTES, sealEntry, type Entry } from "../../core/raft/entry.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Random } from "../../host/random.ts";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import type { DiskPort, DiskProgress, DiskReply, DiskRequest } from "../thread/disk-protocol.ts";
import { BUILT_IN_BACKEND, type StorageBackend } from "../backends/storage-backend.ts";
import type { BackendChoice } from "../backends/open-data.ts";
import type { RecordStore } from "../records/record-store.ts";
import { openSegmentRecordStoreWith } from "../records/segment-store-adapter.ts";
import { DiskServer } from "../thread/disk-server.ts";
import { DiskQueue } from "../thread/disk-queue.ts";
import { openStorage } from "../thread/disk-client.ts";
import { SnapshotStreamWriter, readPages } from "../snapshot-stream.ts";
import type { BackendSetting, LogStore, Storage } from "../storage.ts";
import type { InlineAppendHost } from "../log/inline-appender.ts";
import { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";

export const DIRECTORY = "/data";
export const SEGMENT_BYTES = 8192;

export function seededRandom(seed: number): Random {
  let state = seed * 2654435761 + 12345;
  return {
    uint32: () => {
      state = (state + 0x6d2b79f5) | 0;
      let mixed = Math.imul(state ^ (state >>> 15), state | 1);
      mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
      return (mixed ^ (mixed >>> 14)) >>> 0;
    },
  };
}

export function meta(lastIncludedIndex = 0, lastIncludedTerm = 0): SnapshotMeta {
  const configuration = {
    incoming: ["00000000000000aa"],
    outgoing: [],
    learners: [],
    learnersNext: [],
    members: [],
    featureLevel: FEATURE_LEVEL,
  };
  return { lastIncludedIndex, lastIncludedTerm, configuration, clockMs: lastIncludedIndex };
}

export function entry(index: number, term: number, payloadBytes = 40, salt = 0): Entry {
  const record = new Uint8Array(ENTRY_HEADER_BYTES + payloadBytes);
  for (let offset = ENTRY_HEADER_BYTES; offset < record.length; offset++)
    record[offset] = (index * 31 + term * 7 + offset + salt) & 0xff;
  return sealEntry(record, {
    index,
    term,
    clockMs: index,
    kind: index % 7 === 0 ? "configuration" : "command",
    featureLevel: FEATURE_LEVEL,
  });
}

/** Formats entries as text for comparison. */
export function formatEntries(entries: readonly Entry[]): readonly string[] {
  return entries.map((logEntry) => `${logEntry.index}/${logEntry.term}/${Buffer.from(logEntry.record).toString("base64")}`);
}

/** A port whose server runs on this thread. It stops responding after a simulated crash. */
export class DirectPort implements DiskPort {
  readonly server: DiskServer;
  crashed = false;
  readonly #queue: DiskQueue;
  #callback: (reply: DiskReply) => void = () => {};
  #onCrash: () => void = () => {};
  readonly whenCrashed: Promise<void> = new Promise((resolve) => (this.#onCrash = resolve));

  constructor(server: DiskServer, options: { readonly background?: boolean } = {}) {
    this.server = server;
    this.#queue = new DiskQueue(
      server,
      (reply) => this.#respond(reply),
      () => this.#runGuarded(() => this.#drain()),
    );
    this.#background = options.background ?? true;
  }

  readonly #background: boolean;

  onReply(callback: (reply: DiskReply) => void): void {
    this.#callback = callback;
  }

  post(request: DiskRequest): void {
    this.#queue.push(request);
    queueMicrotask(() =>
      this.#runGuarded(() => {
        if (this.#queue.runOne() && this.#background) this.#queue.runIdle();
        // Requests that waited for space have used up their turns.
        if (request.kind === "restoreReserve") this.#drain();
      }),
    );
  }

  /** The server reports whatever a backend throws, which may be the crash. */
  #respond(reply: DiskReply): void {
    if (reply.error?.message.includes(new SimulatedCrash().message) === true) this.#crash();
    else if (!this.crashed) this.#callback(reply);
  }

  #drain(): void {
    while (this.#queue.runOne());
  }

  #runGuarded(run: () => void): void {
    if (this.crashed) return;
    try {
      run();
    } catch (error) {
      if (!(error instanceof SimulatedCrash)) throw error;
      this.#crash();
    }
  }

  #crash(): void {
    this.crashed = true;
    this.#onCrash();
  }

  async close(): Promise<void> {
    await Promise.resolve();
    while (this.#queue.isWaiting) await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Loads backends whose stores are segment stores on a simulated disk. Each uses a subdirectory of its own name. */
export function simBackends(fileSystem: FaultyFileSystem, setting: BackendSetting | undefined, seed = 1): BackendChoice {
  const random = seededRandom(seed);
  const load = (loaded: BackendSetting): StorageBackend => {
    if (typeof loaded === "string") return BUILT_IN_BACKEND;
    const open = (path: string): Promise<RecordStore> =>
      openSegmentRecordStoreWith(`${path}/${loaded.module}`, { fileSystem, random, segmentBytes: SEGMENT_BYTES });
    return { name: loaded.module, setting: loaded, open };
  };
  return { configured: setting === undefined ? undefined : load(setting), load: async (loaded) => load(loaded) };
}

export interface OpenedSim {
  readonly storage: Storage;
  readonly port: DirectPort;
}

/** Number of opens in this process. Each gets a different seed because store names are random. */
let openCount = 6;

/** Opens a storage on a simulated disk. Rejects with SimulatedCrash if power fails while it is opening. */
export async function openSim(
  fileSystem: FaultyFileSystem,
  options: {
    readonly seed?: number;
    readonly segmentBytes?: number;
    readonly background?: boolean;
    readonly maxTailBytes?: number;
    readonly maxBatchedBytes?: number;
    readonly inlineHost?: InlineAppendHost;
    /** See simBackends(). */
    readonly backend?: BackendSetting | undefined;
    readonly backends?: BackendChoice;
    readonly onProgress?: (progress: DiskProgress) => void;
  } = {},
): Promise<OpenedSim> {
  const seed = options.seed ?? ++openCount;
  const server = new DiskServer(fileSystem, DIRECTORY, {
    random: seededRandom(seed),
    backends: options.backends ?? simBackends(fileSystem, options.backend, seed),
    onProgress: (progress) => options.onProgress?.(progress),
    segmentBytes: options.segmentBytes ?? SEGMENT_BYTES,
  });
  const port = new DirectPort(server, { background: options.background ?? true });
  const crash = port.whenCrashed.then((): never => {
    throw new SimulatedCrash();
  });
  const { maxTailBytes = 64 * 1024 * 1024, maxBatchedBytes = 1024 * 1024, inlineHost } = options;
  const storage = await Promise.race([openStorage({ port, maxTailBytes, maxBatchedBytes, inlineHost }), crash]);
  return { storage, port };
}

export function createSimFileSystem(seed = 1): FaultyFileSystem {
  return new FaultyFileSystem({ random: seededRandom(seed) });
}

/** Writes a snapshot of the state as of an entry, and makes the log reference it. */
export async function commitTestSnapshot(
  storage: Storage,
  snapshot: { readonly index: number; readonly term?: number; readonly bytes?: Uint8Array; readonly resetLog?: boolean },
): Promise<void> {
  const { index, term = 1, bytes = new Uint8Array(100).fill(index), resetLog = false } = snapshot;
  const writer = new SnapshotStreamWriter(storage, meta(index, term));
  try {
    for (let offset = 0; offset < bytes.byteLength; offset += 99_991) await writer.write(bytes.subarray(offset, offset + 99_991));
    await writer.commit({ resetLog });
  } finally {
    await writer.abandon();
  }
}

/** Returns the snapshot that the log references. */
export async function readSnapshotBytes(storage: Storage): Promise<Buffer | undefined> {
  if (storage.store === undefined) return undefined;
  const pages: Uint8Array[] = [];
  for await (const page of readPages(storage.store)) pages.push(page.slice());
  return Buffer.concat(pages);
}

/** Reads every entry in the log. */
export async function readAll(store: LogStore): Promise<readonly Entry[]> {
  const entries: Entry[] = [];
  for (let next = store.firstIndex; next <= store.lastIndex; next = store.firstIndex + entries.length) {
    const page = await store.read({ from: next, through: store.lastIndex, maxBytes: 50_000 });
    assert.ok(page.length > 0);
    entries.push(...page);
  }
  return entries;
}
