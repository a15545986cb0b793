/**
 * Tests that docs/formats.md matches the code: its examples equal what the code encodes, and the
 * code can decode them.
 */
import { decodeJson } from "../../src/host/text.ts";
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { crc32 } from "node:zlib";
import { BATCH_PREFIX_BYTES, readBatchHeader } from "../../src/core/batch.ts";
import { CommandBatch, CommandReader } from "../../src/core/kv/commands/command.ts";
import { REJECTION_CODES } from "../../src/core/kv/rejections.ts";
import { implicitLeaseId } from "../../src/core/kv/table/lease-id.ts";
import { KvMachine } from "../../src/core/kv/machine/machine.ts";
import { PointResultReader } from "../../src/core/kv/reads/point-reads.ts";
import { ResultReader } from "../../src/core/kv/results/result.ts";
import { SnapshotRestorer } from "../../src/core/kv/snapshots/snapshot-restorer.ts";
import { createTable } from "../../src/core/kv/table/packed-table.ts";
import { decodeWatchEvent } from "../../src/core/kv/watches/event.ts";
import { decodeConfiguration } from "../../src/core/raft/configuration-codec.ts";
import { decodeEntry } from "../../src/core/raft/entry.ts";
import { createNodeFileSystem } from "../../src/host/files/node-file-system.ts";
import {
  decodeBootstrapResponse,
  decodeBootstrapRequest,
  encodeBootstrapResponse,
  encodeBootstrapRequest,
} from "../../src/node/frames/bootstrap-frames.ts";
import { listDigest } from "../../src/node/membership/identity/bootstrap-list.ts";
import { decodeIdentity, encodeIdentity } from "../../src/node/membership/identity/identity.ts";
import {
  decodeForward,
  decodeForwardAck,
  decodeSnapshotAck,
  decodeSnapshotBegin,
  decodeSnapshotChunk,
} from "../../src/node/frames/peer-frames.ts";
import { announceFrame, moveLeaderFrame, moveLeaderResponseFrame, fullDiskFrame } from "../../src/node/frames/cluster-frames.ts";
import { loadIdentity } from "../../src/storage/identity-file.ts";
import { GROUP_HEADER_BYTES, LOG_RECORD_HEADER_BYTES, readGroupHeader, verifyGroup } from "../../src/storage/log/log-format.ts";
import { LogState, readSegmentHead } from "../../src/storage/log/log-state.ts";
import { PeerFrameReader } from "../../src/transport/frame.ts";
import { decodeControl } from "../../src/transport/control-frames.ts";
import { decodeRaftMessage } from "../../src/transport/message-codec.ts";
import { MEMBER_A, MEMBER_B, configuration, formatVectors, messages, segmentHead, snapshotMeta } from "./format-vectors.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { retainedBytesOf } from "../../src/core/kv/test/simple-table.ts";

const page = readText("docs/formats.md");
const utf8 = new TextEncoder();

/**
 * Parses an example block: hex digits, 'text', and repeated bytes such as 00*8. A semicolon starts
 * a comment.
 */
function parseExample(text: string): Uint8Array {
  const bytes: number[] = [];
  for (const [token] of text.replace(/;.*$/gm, "").matchAll(/'[^']*'|\S+/g)) {
    const repeated = /^([0-9a-f]{2})\*(\d+)$/.exec(token);
    if (token.startsWith("'")) bytes.push(...utf8.encode(token.slice(1, -1)));
    else if (repeated !== null) bytes.push(...new Array<number>(Number(repeated[2])).fill(Number.parseInt(repeated[1]!, 16)));
    else {
      assert.match(token, /^[0-9a-f]{2}$/, `${token} is a byte`);
      bytes.push(Number.parseInt(token, 16));
    }
  }
  return Uint8Array.from(bytes);
}

function blocks(language: string): Map<string, string> {
  const byName = new Map<string, string>();
  for (const [, name, text] of page.matchAll(new RegExp(`^\`\`\`${language} (.+)\\n([^]*?)^\`\`\``, "gm")))
    byName.set(name!, text!);
  return byName;
}

const examples = new Map([...blocks("hex")].map(([name, text]) => [name, parseExample(text)]));

function example(name: string): Uint8Array {
  const bytes = examples.get(name);
  assert.ok(bytes !== undefined, `docs/formats.md has an example ${name}`);
  return bytes;
}

const hex = (bytes: Uint8Array): string =>
  Buffer.from(bytes)
    .toString("hex")
    .replace(/(.{32})/g, "$1\n");

for (const [name, encoded] of formatVectors()) {
  test(`${name} is encoded as docs/formats.md specifies`, () => assert.equal(hex(encoded), hex(example(name))));
}

test("the code produces every documented example", () => {
  assert.deepEqual([...examples.keys()].sort(), [...formatVectors().keys()].sort());
});

test("an entry and a batch header are decoded", () => {
  const entry = decodeEntry(example("entry"), 0);
  assert.ok(entry !== undefined);
  assert.deepEqual(
    { ...entry, record: undefined },
    { index: 8, term: 3, clockMs: 1000.5, kind: "empty", featureLevel: 1, record: undefined },
  );
  assert.deepEqual(readBatchHeader(example("batch")), {
    origin: MEMBER_A,
    bootId: 0x01020304,
    sequence: 9,
    commands: 6,
    session: undefined,
  });
});

test("commands are decoded and applied with the documented results", () => {
  const reader = new CommandReader();
  reader.open(example("commands"), 1);
  const decoded: unknown[] = [];
  for (let fault = reader.next(); fault !== "end"; fault = reader.next()) decoded.push([fault, reader.op, reader.flags]);
  assert.deepEqual(decoded, [
    [undefined, 1, 4],
    [undefined, 1, 1],
    [undefined, 4, 2],
    [undefined, 2, 1],
    [undefined, 3, 16],
    [undefined, 1, 8],
  ]);
  const results = new ResultReader(example("results"));
  const told: unknown[] = [];
  while (results.next())
    told.push([
      results.op,
      results.revision,
      results.rejection?.code,
      results.succeeded,
      results.deleted,
      results.prevKvs().length,
    ]);
  assert.deepEqual(told, [
    [1, 2, undefined, false, 0, 0],
    [1, 3, undefined, false, 0, 1],
    [4, 4, undefined, true, 0, 0],
    [2, 5, undefined, false, 1, 1],
    [3, 5, undefined, false, 0, 0],
    [1, 5, "leaseNotFound", false, 0, 0],
  ]);
});

test("rejection codes match the documentation", () => {
  const listed = /^Rejections: (.+?)\./ms.exec(page)?.[1]?.replaceAll("\n", " ").split(", ");
  assert.deepEqual(
    listed,
    REJECTION_CODES.map((code, at) => `${at + 1} ${code}`),
  );
});

test("read results and watch events are decoded", () => {
  const results = new PointResultReader(example("read results"));
  assert.equal(results.revision, 2);
  const first = results.next();
  assert.ok(typeof first === "object" && Buffer.from(first.value).toString() === "v");
  assert.equal(results.next(), undefined);
  const put = decodeWatchEvent(example("watch events"), 0);
  const expiry = decodeWatchEvent(example("watch events"), put.next);
  assert.deepEqual([put.kind, put.created, put.kv.lease, put.prevKv], ["put", true, "0000000000080000", undefined]);
  assert.deepEqual([expiry.kind, expiry.cause, expiry.kv.modRevision, expiry.prevKv?.modRevision], ["delete", "expiry", 3, 2]);
});

test("a configuration is decoded", () => {
  assert.deepEqual(decodeConfiguration(example("configuration")), configuration);
});

/** @guarantee corruption-detection */
test("log groups are decoded, and are valid only at their own position", () => {
  const head = example("segment head");
  const position = { segment: 2, nonce: 0x0badcafe, offset: 0 };
  assert.ok(verifyGroup(position, head));
  assert.ok(!verifyGroup({ ...position, segment: 3 }, head));
  assert.deepEqual(readGroupHeader(head), {
    version: 2,
    kind: "head",
    number: 5,
    nonce: 0x0badcafe,
    recordBytes: head.byteLength - GROUP_HEADER_BYTES,
  });
  const decoded = readSegmentHead(decodeJson(head.subarray(GROUP_HEADER_BYTES + LOG_RECORD_HEADER_BYTES)));
  assert.deepEqual(decoded, segmentHead);
  const group = example("group");
  assert.ok(verifyGroup({ ...position, offset: 512 }, group));
  assert.ok(!verifyGroup({ ...position, offset: 1024 }, group));
  const state = new LogState(segmentHead);
  assert.equal(state.fold(group, GROUP_HEADER_BYTES), 8);
  assert.deepEqual([state.lastIndex, state.lastTerm, state.vote], [8, 3, { term: 3, votedFor: MEMBER_A }]);
});

test("a snapshot stream restores the state that it was taken from", () => {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 5, high: 6 } }) });
  assert.equal(restorer.write(example("snapshot stream")), undefined);
  const machine = restorer.finish({ index: 11, term: 3 });
  assert.ok(machine instanceof KvMachine);
  assert.deepEqual(
    [machine.revision, machine.compactRevision, machine.clockMs, machine.data.leases.count, machine.nextDue()],
    [5, 3, 1003, 1, 6002],
  );
});

/** Runs `body` with a temporary directory for writing and reading back the example files. */

test("an identity file is decoded, and a newer version is not mistaken for corruption", () => {
  const directory = temporaryDirectory();
  const fileSystem = createNodeFileSystem({ sync: false });
  const path = join(directory, "identity");
  const bytes = example("identity file").slice();
  writeFileSync(path, bytes);
  assert.equal(Buffer.from(loadIdentity(fileSystem, directory)!).toString(), "{}");
  bytes[4]! += 1;
  writeFileSync(path, bytes);
  assert.throws(() => loadIdentity(fileSystem, directory), { code: "CORRUPT" });
  new DataView(bytes.buffer).setUint32(12, crc32(bytes.subarray(16), crc32(bytes.subarray(0, 12))), true);
  writeFileSync(path, bytes);
  assert.throws(() => loadIdentity(fileSystem, directory), { code: "INCOMPATIBLE" });
});

test("identities and pre-bootstrap requests match the documentation", () => {
  const identity = {
    memberId: MEMBER_B,
    name: "n1",
    clusterId: "",
    incarnation: MEMBER_A,
    bootstrap: { n1: "a:1", n2: "b:1" },
    phase: "bootstrapping",
    initialBase: undefined,
  } as const;
  const text = blocks("text").get("identity")!.trimEnd();
  assert.equal(new TextDecoder().decode(encodeIdentity(identity)), text);
  assert.deepEqual({ ...decodeIdentity(utf8.encode(text)), initialBase: undefined }, identity);
  const request = {
    member: { id: MEMBER_B, name: "n1", peerAddress: "a:1", clientAddresses: [], incarnation: MEMBER_A, promotable: false },
    list: listDigest({ n2: "b:1", n1: "a:1" }),
    protocol: 6,
    featureLevel: 1,
    waitsFor: "a cluster bootstrapped with n1=a:1, n2=b:1",
    holds: MEMBER_A,
  };
  const requestText = blocks("text").get("bootstrap request")!.trimEnd();
  assert.equal(new TextDecoder().decode(encodeBootstrapRequest(request)), requestText);
  assert.deepEqual(decodeBootstrapRequest(utf8.encode(requestText)), { ...request, backup: undefined });
  const response = { kind: "active", clusterId: MEMBER_A } as const;
  const responseText = blocks("text").get("bootstrap response")!.trimEnd();
  assert.equal(new TextDecoder().decode(encodeBootstrapResponse(response)), responseText);
  assert.deepEqual(decodeBootstrapResponse(utf8.encode(responseText)), response);
  assert.equal(implicitLeaseId(8, 1), "0000000000080001");
});

test("frames and peer connection messages are decoded", () => {
  const bodies: [string, number][] = [];
  assert.equal(new PeerFrameReader(1024, (lane, body) => bodies.push([lane, body.byteLength])).read(example("frame")), undefined);
  assert.deepEqual(bodies, [["urgent", 16]]);
  assert.deepEqual(decodeControl(example("hello")), {
    kind: "hello",
    purpose: "consensus",
    hello: {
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
    },
  });
  assert.deepEqual(decodeControl(example("rejection")), { kind: "rejection", reason: "no" });
  assert.deepEqual(decodeControl(example("ping")), { kind: "ping" });
  assert.deepEqual(decodeControl(example("pong")), { kind: "pong" });
});

test("Raft messages are decoded", () => {
  for (const message of messages())
    assert.deepEqual(decodeRaftMessage(example(message.kind), { from: MEMBER_A, to: MEMBER_B }), message);
});

test("node frames are decoded", () => {
  assert.deepEqual(decodeForward(example("forward")), {
    term: 3,
    ordinal: 1,
    record: Uint8Array.of(0xaa, 0xbb),
    isUrgent: true,
  });
  assert.deepEqual(decodeForwardAck(example("forward ack")), {
    term: 3,
    bootId: 0x01020304,
    isUrgent: false,
    nextOrdinal: 2,
    attempt: 0,
  });
  assert.deepEqual(announceFrame.decode(example("announce"))?.addresses, ["http://a:1", "http://b:2"]);
  assert.deepEqual(moveLeaderFrame.decode(example("move leader")), {
    term: 3,
    bootId: 0x01020304,
    request: 1,
    isTakeover: undefined,
    to: MEMBER_B,
  });
  const response = { term: 3, bootId: 0x01020304, request: 1, outcome: "lagging" };
  assert.deepEqual(moveLeaderResponseFrame.decode(example("move leader response")), response);
  assert.deepEqual(fullDiskFrame.decode(example("full disk")), { shortage: "disk", usedBytes: 65_536 });
  const begin = decodeSnapshotBegin(example("snapshot begin"));
  assert.deepEqual([begin?.term, begin?.transfer, begin?.meta.lastIncludedIndex], [3, 1, snapshotMeta.lastIncludedIndex]);
  assert.deepEqual(decodeSnapshotChunk(example("snapshot chunk")), { transfer: 1, offset: 4, bytes: utf8.encode("am") });
  assert.deepEqual(decodeSnapshotAck(example("snapshot ack")), { transfer: 1, received: 6, outcome: "installed" });
});

test("history and data sizes match the documented logical bytes", () => {
  const kv = new KvMachine({
    table: createTable({ hashSeed: { low: 1, high: 2 } }),
    history: { maxRevisions: 1000, maxBytes: 1_000_000 },
  });
  let index = 0;
  const run = (add: (batch: CommandBatch) => void): void => {
    const batch = new CommandBatch();
    add(batch);
    const { count } = batch;
    kv.begin(
      { index: ++index, term: 1, clockMs: 0, featureLevel: 1, commands: batch.finish().subarray(BATCH_PREFIX_BYTES), count },
      false,
    );
    while (!kv.step(100));
  };
  const key = utf8.encode("key");
  run((batch) => batch.put(key, utf8.encode("12345")));
  assert.deepEqual([kv.historyBytes, retainedBytesOf(kv.table)], [16, 64 + 5 + 3]);
  run((batch) => batch.put(key, utf8.encode("1234567")));
  assert.deepEqual([kv.historyBytes, retainedBytesOf(kv.table)], [16 + 16 + 64 + 3 + 5, 64 + 5 + 64 + 7 + 3]);
  const before = kv.historyBytes;
  run((batch) => batch.deleteKey(key));
  assert.deepEqual([kv.historyBytes - before, retainedBytesOf(kv.table)], [16 + 2 * (64 + 3) + 7, 64 + 5 + 64 + 7 + 64 + 3 + 3]);
});
