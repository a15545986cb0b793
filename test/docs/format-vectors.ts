/**
 * Test vectors for every on-disk and peer wire format, as encoded by the shipped code.
 * docs/formats.md shows the same bytes under the same names, and formats.test.ts compares the two.
 */
import { readSnapshot } from "../../src/core/kv/snapshots/snapshot-serializer.ts";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, writeBatchHeader } from "../../src/core/batch.ts";
import { ByteWriter } from "../../src/core/bytes.ts";
import { CommandBatch } from "../../src/core/kv/commands/command.ts";
import { rejectGrowth } from "../../src/core/kv/commands/no-space.ts";
import { KvMachine } from "../../src/core/kv/machine/machine.ts";
import { ReadBatch } from "../../src/core/kv/reads/point-reads.ts";
import { packTxn } from "../../src/core/kv/commands/txn-codec.ts";
import type { TxnCommand } from "../../src/core/kv/commands/txn-command.ts";
import { createTable } from "../../src/core/kv/table/packed-table.ts";
import { writeWatchEvent } from "../../src/core/kv/watches/event.ts";
import type { Configuration } from "../../src/core/raft/configuration.ts";
import { encodeConfiguration } from "../../src/core/raft/configuration-codec.ts";
import { ENTRY_HEADER_BYTES, sealEntry, type Entry } from "../../src/core/raft/entry.ts";
import type { Message, SnapshotMeta } from "../../src/core/raft/message.ts";
import { createNodeFileSystem } from "../../src/host/files/node-file-system.ts";
import {
  encodeForward,
  encodeForwardAck,
  encodeSnapshotAck,
  encodeSnapshotBegin,
  encodeSnapshotChunk,
} from "../../src/node/frames/peer-frames.ts";
import { announceFrame, moveLeaderFrame, fullDiskFrame, moveLeaderResponseFrame } from "../../src/node/frames/cluster-frames.ts";
import { saveIdentity } from "../../src/storage/identity-file.ts";
import {
  GROUP_HEADER_BYTES,
  RECORD_ENTRY,
  RECORD_HEAD,
  LOG_RECORD_HEADER_BYTES,
  createJsonGroup,
  sealGroup,
  encodeGroup,
  GroupBuffer,
  writeRecordHeader,
} from "../../src/storage/log/log-format.ts";
import { voteRecordBytes, writeVoteRecord, type SegmentHead } from "../../src/storage/log/log-state.ts";
import { encodeFrame } from "../../src/transport/frame.ts";
import { encodeHello, encodeRejection, PING_BODY, PONG_BODY } from "../../src/transport/control-frames.ts";
import { encodeRaftMessage } from "../../src/transport/message-codec.ts";
import { storeSegment } from "./store-vector.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export const MEMBER_A = "0a0b0c0d0e0f1011";
export const MEMBER_B = "1a1b1c1d1e1f2021";

export const configuration: Configuration = {
  incoming: [MEMBER_A],
  outgoing: [],
  learners: [MEMBER_B],
  learnersNext: [],
  featureLevel: 1,
  members: [
    { id: MEMBER_A, name: "n1", peerAddress: "a:1", clientAddresses: ["c:2"], incarnation: "i1", promotable: false },
    { id: MEMBER_B, name: "n2", peerAddress: "b:1", clientAddresses: [], incarnation: "i2", promotable: true },
  ],
};

export const snapshotMeta: SnapshotMeta = { lastIncludedIndex: 7, lastIncludedTerm: 3, configuration, clockMs: 1000 };

/** This head's JSON is abbreviated because the log does not parse the configuration in it. */
export const segmentHead: SegmentHead = {
  segment: 2,
  previous: 1,
  lastIndex: 7,
  lastTerm: 3,
  vote: { term: 3, votedFor: MEMBER_A },
  base: {
    meta: {
      ...snapshotMeta,
      configuration: { incoming: [MEMBER_A], outgoing: [], learners: [], learnersNext: [], members: [], featureLevel: 1 },
    },
    store: null,
  },
  writtenBy: "0.2.0",
};

const utf8 = new TextEncoder();
const bytes = (text: string): Uint8Array => utf8.encode(text);

export function concatenate(parts: readonly Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.byteLength, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.byteLength;
  }
  return all;
}

function emptyEntry(): Entry {
  return sealEntry(new Uint8Array(ENTRY_HEADER_BYTES), { index: 8, term: 3, clockMs: 1000.5, kind: "empty", featureLevel: 1 });
}

function commands(): { readonly record: Uint8Array; readonly count: number } {
  const batch = new CommandBatch();
  batch.put(bytes("k"), bytes("v1"), { ttlMs: 5000 });
  batch.put(bytes("k"), bytes("v2"), { prevKv: true });
  batch.compareAndSwap(bytes("k"), bytes("v2"), bytes("v3"));
  batch.deleteKey(bytes("k"), { prevKv: true });
  batch.deleteRange({ start: bytes("a"), end: undefined });
  batch.put(bytes("l"), bytes(""), { lease: "ab" });
  const { count } = batch;
  return { record: batch.finish(), count };
}

function leaseCommands(): { readonly commands: Uint8Array; readonly results: Uint8Array } {
  const kv = createMachine();
  const batch = new CommandBatch();
  batch.grantLease("ab", 5000);
  batch.renewLeases(["ab", "cd"]);
  batch.revokeLease("ab");
  batch.revokeLease("ab");
  const { count } = batch;
  const packed = batch.finish().subarray(BATCH_PREFIX_BYTES);
  kv.begin({ index: 8, term: 3, clockMs: 1000, featureLevel: 1, commands: packed, count }, true);
  while (!kv.step(1000));
  return { commands: packed, results: kv.results() };
}

const txnExample: TxnCommand = {
  compare: [
    { where: bytes("k"), target: "version", result: "greater", number: 0, value: bytes(""), lease: undefined },
    {
      where: { start: bytes("a"), end: undefined },
      target: "value",
      result: "equal",
      number: 0,
      value: bytes("v"),
      lease: undefined,
    },
  ],
  success: [
    {
      kind: "put",
      key: bytes("k"),
      value: bytes("w"),
      lease: undefined,
      ttlMs: undefined,
      ignoreValue: false,
      ignoreLease: true,
      prevKv: true,
    },
    { kind: "delete", where: { start: bytes("x"), end: bytes("y") }, prevKv: false },
    { kind: "txn", txn: { compare: [], success: [{ kind: "get", key: bytes("k") }], failure: [] } },
  ],
  failure: [
    {
      kind: "range",
      request: {
        interval: { start: bytes("k"), end: undefined },
        limit: 1,
        order: "descending",
        sortBy: "modRevision",
        keysOnly: true,
        countOnly: false,
        revision: 2,
        minModRevision: 2,
      },
    },
  ],
};

function txnCommands(): { readonly commands: Uint8Array; readonly results: Uint8Array } {
  const kv = createMachine();
  apply(kv, { index: 8, clockMs: 1000 }, (batch) => batch.put(bytes("k"), bytes("v")));
  const batch = new CommandBatch();
  batch.txn(packTxn(txnExample));
  batch.txn(packTxn(txnExample));
  batch.compact(2);
  batch.compact(2);
  batch.limitHistory({ maxRevisions: 100, maxBytes: 1024 });
  const { count } = batch;
  const packed = batch.finish().subarray(BATCH_PREFIX_BYTES);
  kv.begin({ index: 9, term: 3, clockMs: 1000, featureLevel: 1, commands: packed, count }, true);
  while (!kv.step(1000));
  return { commands: packed, results: kv.results() };
}

function spaceCommands(): { readonly commands: Uint8Array; readonly results: Uint8Array } {
  const kv = createMachine();
  const batch = new CommandBatch();
  batch.put(bytes("k"), bytes("v"));
  batch.freeHistory(0);
  const { count } = batch;
  const packed = rejectGrowth(batch.finish(), count, { of: "quota", used: 10, max: 8 }).subarray(BATCH_PREFIX_BYTES);
  kv.begin({ index: 8, term: 3, clockMs: 1000, featureLevel: 1, commands: packed, count }, true);
  while (!kv.step(1000));
  return { commands: packed, results: kv.results() };
}

/**
 * Opens a session, writes, retries the write, and closes the session. Also includes the state
 * before closing.
 */
function sessionCommands(): { readonly commands: Uint8Array; readonly results: Uint8Array; readonly stream: Uint8Array } {
  const kv = createMachine();
  const parts: { readonly commands: Uint8Array; readonly results: Uint8Array }[] = [];
  const session = { high: 0, low: 0x80000, sequence: 2, acked: 1 };
  const run = (index: number, isInSession: boolean, fill: (batch: CommandBatch) => void): void => {
    const batch = new CommandBatch(64, 1_000);
    fill(batch);
    const packed = batch.finish().subarray(BATCH_PREFIX_BYTES);
    kv.begin(
      { index, term: 3, clockMs: 1000, featureLevel: 1, commands: packed, count: 1, session: isInSession ? session : undefined },
      true,
    );
    while (!kv.step(1000));
    parts.push({ commands: packed, results: kv.results() });
  };
  run(8, false, (batch) => batch.openSession({ window: 16, lifeMs: 10_000 }));
  run(9, true, (batch) => batch.deleteKey(bytes("k")));
  run(10, true, (batch) => batch.deleteKey(bytes("k")));
  const serializer = readSnapshot(kv);
  const slices: Uint8Array[] = [];
  for (let slice = serializer.read(65_536); slice !== undefined; slice = serializer.read(65_536)) slices.push(slice);
  run(11, false, (batch) => batch.closeSession(session));
  return {
    commands: concatenate(parts.map(({ commands: packed }) => packed)),
    results: concatenate(parts.map((part) => part.results)),
    stream: concatenate(slices),
  };
}

function commandEntry(): Entry {
  const { record, count } = commands();
  writeBatchHeader(record, { origin: MEMBER_A, bootId: 0x01020304, sequence: 9, commands: count });
  return sealEntry(record, { index: 8, term: 3, clockMs: 1000, kind: "command", featureLevel: 1 });
}

function createMachine(history = { maxRevisions: 100, maxBytes: 1_000_000 }): KvMachine {
  return new KvMachine({
    table: createTable({ hashSeed: { low: 1, high: 2 } }),
    history,
    applied: { index: 7, term: 3, clockMs: 1000 },
  });
}

function apply(
  kv: KvMachine,
  entry: { readonly index: number; readonly clockMs: number },
  add: (batch: CommandBatch) => void,
): Uint8Array {
  const batch = new CommandBatch();
  add(batch);
  const { count } = batch;
  kv.begin({ ...entry, term: 3, featureLevel: 1, commands: batch.finish().subarray(BATCH_PREFIX_BYTES), count }, true);
  while (!kv.step(1000));
  return kv.results();
}

function results(): Uint8Array {
  const kv = createMachine();
  const { record, count } = commands();
  kv.begin({ index: 8, term: 3, clockMs: 1000, featureLevel: 1, commands: record.subarray(BATCH_PREFIX_BYTES), count }, true);
  while (!kv.step(1000));
  return kv.results();
}

function pointReads(): { readonly reads: Uint8Array; readonly readResults: Uint8Array } {
  const kv = createMachine();
  apply(kv, { index: 8, clockMs: 1000 }, (batch) => batch.put(bytes("k"), bytes("v")));
  const batch = new ReadBatch();
  batch.get(bytes("k"));
  batch.get(bytes("none"));
  const { count } = batch;
  const reads = batch.finish();
  return { reads, readResults: kv.read(reads, count) };
}

function watchEvents(): Uint8Array {
  const kv = createMachine();
  apply(kv, { index: 8, clockMs: 1000 }, (batch) => batch.put(bytes("k"), bytes("v"), { ttlMs: 100 }));
  kv.begin({ index: 9, term: 3, clockMs: 1100, featureLevel: 1, commands: undefined, count: 0 }, false);
  while (!kv.step(1000));
  const writer = new ByteWriter();
  for (let at = kv.table.firstEvent; at < kv.table.endEvent; at++) writeWatchEvent(writer, kv.table, kv.table.event(at), true);
  return writer.written().slice();
}

/** Retains one revision of history, so that the stream has both a base and an event. */
function snapshotStream(): Uint8Array {
  const kv = createMachine({ maxRevisions: 2, maxBytes: 1_000_000 });
  apply(kv, { index: 8, clockMs: 1000 }, (batch) => batch.put(bytes("a"), bytes("1")));
  apply(kv, { index: 9, clockMs: 1001 }, (batch) => batch.put(bytes("b"), bytes("2")));
  apply(kv, { index: 10, clockMs: 1002 }, (batch) => batch.put(bytes("c"), bytes("3"), { ttlMs: 5000 }));
  apply(kv, { index: 11, clockMs: 1003 }, (batch) => batch.deleteKey(bytes("a")));
  const serializer = readSnapshot(kv);
  const slices: Uint8Array[] = [];
  for (let slice = serializer.read(65_536); slice !== undefined; slice = serializer.read(65_536)) slices.push(slice);
  return concatenate(slices);
}

function headGroup(): Uint8Array {
  const group = createJsonGroup(RECORD_HEAD, segmentHead);
  sealGroup({ position: { segment: 2, nonce: 0x0badcafe, offset: 0 }, kind: "head", number: 5, version: 2 }, group);
  return group;
}

function stampedGroup(): Uint8Array {
  const position = { segment: 2, nonce: 0x0badcafe, offset: 512 };
  return encodeGroup({ position, kind: "data", number: 6, version: 2 }, [dataGroup()], new GroupBuffer());
}

function dataGroup(): Uint8Array {
  const vote = { term: 3, votedFor: MEMBER_A };
  const { record } = emptyEntry();
  const group = new Uint8Array(GROUP_HEADER_BYTES + voteRecordBytes(vote) + LOG_RECORD_HEADER_BYTES + record.byteLength);
  const view = new DataView(group.buffer);
  const at = writeVoteRecord(view, GROUP_HEADER_BYTES, vote);
  group.set(record, writeRecordHeader(view, at, { kind: RECORD_ENTRY, bytes: record.byteLength }));
  sealGroup({ position: { segment: 2, nonce: 0x0badcafe, offset: 512 }, kind: "data", number: 6, version: 2 }, group);
  return group;
}

function identityFile(): Uint8Array {
  const directory = temporaryDirectory();
  saveIdentity(createNodeFileSystem({ sync: false }), directory, bytes("{}"));
  return new Uint8Array(readFileSync(join(directory, "identity")));
}

const envelope = { from: MEMBER_A, to: MEMBER_B, term: 3 };

export const messages = (): readonly Message[] => [
  { kind: "RequestVote", ...envelope, preVote: true, lastLogIndex: 8, lastLogTerm: 2, transfer: false },
  { kind: "RequestVoteReply", ...envelope, preVote: false, granted: true },
  { kind: "AppendEntries", ...envelope, prevLogIndex: 7, prevLogTerm: 3, commitIndex: 6, entries: [emptyEntry()] },
  { kind: "AppendEntriesReply", ...envelope, success: true, index: 8, conflictIndex: 0, conflictTerm: 0 },
  { kind: "Heartbeat", ...envelope, commitIndex: 8, leaderCommitIndex: 8, round: 4, clockMs: 1_000 },
  { kind: "HeartbeatReply", ...envelope, round: 4 },
  { kind: "ReadIndex", ...envelope, requestId: 5 },
  { kind: "ReadIndexReply", ...envelope, requestId: 5, index: 8 },
  { kind: "TimeoutNow", ...envelope },
];

/** All examples, keyed by their names in docs/formats.md. */
export function formatVectors(): ReadonlyMap<string, Uint8Array> {
  const { reads, readResults } = pointReads();
  const leases = leaseCommands();
  const space = spaceCommands();
  const sessions = sessionCommands();
  const transactions = txnCommands();
  const meta = {
    ...snapshotMeta,
    configuration: { incoming: [], outgoing: [], learners: [], learnersNext: [], members: [], featureLevel: 1 },
  };
  const hello = {
    clusterId: "c1",
    memberId: MEMBER_A,
    incarnation: "i1",
    name: "n1",
    peerAddress: "h:1",
    bootId: 0x01020304,
    minProtocol: 1,
    maxProtocol: 1,
    featureLevel: 1,
    electionTimeoutMs: 1000,
  };
  return new Map([
    ["entry", emptyEntry().record],
    ["batch", commandEntry().record.subarray(ENTRY_HEADER_BYTES, ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES)],
    ["commands", commandEntry().record.subarray(BATCH_PREFIX_BYTES)],
    ["results", results()],
    ["lease commands", leases.commands],
    ["lease results", leases.results],
    ["transaction commands", transactions.commands],
    ["transaction results", transactions.results],
    ["session commands", sessions.commands],
    ["session results", sessions.results],
    ["session stream", sessions.stream],
    ["space commands", space.commands],
    ["space results", space.results],
    ["reads", reads],
    ["read results", readResults],
    ["watch events", watchEvents()],
    ["configuration", encodeConfiguration(configuration)],
    ["segment head", headGroup()],
    ["group", dataGroup()],
    ["stamped group", stampedGroup()],
    ["snapshot stream", snapshotStream()],
    ["identity file", identityFile()],
    ["frame", encodeFrame("urgent", [concatenate(encodeRaftMessage({ kind: "TimeoutNow", ...envelope }))])],
    ["hello", encodeHello(hello, "consensus")],
    ["rejection", encodeRejection("no")],
    ["ping", PING_BODY],
    ["pong", PONG_BODY],
    ...messages().map((message): [string, Uint8Array] => [message.kind, concatenate(encodeRaftMessage(message))]),
    ["forward", concatenate(encodeForward({ term: 3, ordinal: 1, record: Uint8Array.of(0xaa, 0xbb), isUrgent: true }))],
    ["forward ack", concatenate(encodeForwardAck({ term: 3, bootId: 0x01020304, isUrgent: false, nextOrdinal: 2, attempt: 0 }))],
    ["announce", concatenate(announceFrame.encode({ addresses: ["http://a:1", "http://b:2"] }))],
    ["move leader", concatenate(moveLeaderFrame.encode({ term: 3, bootId: 0x01020304, request: 1, to: MEMBER_B }))],
    ["full disk", concatenate(fullDiskFrame.encode({ shortage: "disk", usedBytes: 65_536 }))],
    [
      "move leader response",
      concatenate(moveLeaderResponseFrame.encode({ term: 3, bootId: 0x01020304, request: 1, outcome: "lagging" })),
    ],
    ["store segment", storeSegment()],
    ["snapshot begin", concatenate(encodeSnapshotBegin({ term: 3, transfer: 1, storedBytes: 64, meta }))],
    ["snapshot chunk", concatenate(encodeSnapshotChunk({ transfer: 1, offset: 4, bytes: bytes("am") }))],
    ["snapshot ack", concatenate(encodeSnapshotAck({ transfer: 1, received: 6, outcome: "installed" }))],
  ]);
}
