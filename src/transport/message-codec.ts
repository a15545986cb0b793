/**
 * Encodes Raft messages as frame bodies.
 *
 * Every body starts with the same sixteen bytes: type, version, flags, five zeros and the term.
 * Message types are 1 to 31, and higher ones belong to the node. The type's own fields follow.
 * Numbers are little-endian doubles that must hold integers. The sender is not encoded, because the
 * connection identifies it. AppendEntries carries the same entry records as the log.
 *
 * Decoding never throws: it returns a well-formed message or undefined. Semantic validation is left
 * to Raft.
 */
import { InvariantError } from "../core/assert.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import { decodeEntry, type Entry } from "../core/raft/entry.ts";
import type { Message } from "../core/raft/message.ts";

/** The highest Raft message type. A body with a higher first byte is a node frame. */
export const MESSAGE_TYPE_MAX = 31;
const MESSAGE_VERSION = 1;

/** The member at the other end of the connection, and the one that reads the message. */
export interface MessageRoute {
  readonly from: MemberId;
  readonly to: MemberId;
}

const TYPES = {
  RequestVote: 1,
  RequestVoteReply: 2,
  AppendEntries: 3,
  AppendEntriesReply: 4,
  Heartbeat: 5,
  HeartbeatReply: 6,
  ReadIndex: 7,
  ReadIndexReply: 8,
  TimeoutNow: 9,
  InstallSnapshot: 10,
} as const satisfies Record<Message["kind"], number>;

const HEADER_BYTES = 16;
const FLAG_PRE_VOTE = 1;
const FLAG_TRANSFER = 2;
const FLAG_YES = 4;
const FLAG_LEASE = 8;

/**
 * Fields are written here and then copied. V8 keeps a small array on its heap, and creating a view
 * of it would force it off-heap, which costs more than the rest of the encoding.
 */
const scratchBytes = new Uint8Array(HEADER_BYTES + 4 * 8);
const scratchView = new DataView(scratchBytes.buffer);

/**
 * Returns the parts of the body in order: newly allocated fields, followed by the entry records
 * without copying.
 */
export function encodeRaftMessage(message: Message): readonly Uint8Array[] {
  switch (message.kind) {
    case "RequestVote": {
      const flags = (message.preVote ? FLAG_PRE_VOTE : 0) | (message.transfer ? FLAG_TRANSFER : 0);
      return [encodeFields(message, flags, 2, message.lastLogIndex, message.lastLogTerm)];
    }
    case "RequestVoteReply":
      return [encodeFields(message, (message.preVote ? FLAG_PRE_VOTE : 0) | (message.granted ? FLAG_YES : 0), 0)];
    case "AppendEntries": {
      const { entries } = message;
      const parts: Uint8Array[] = [
        encodeFields(message, 0, 4, message.prevLogIndex, message.prevLogTerm, message.commitIndex, entries.length),
      ];
      for (const entry of entries) parts.push(entry.record);
      return parts;
    }
    case "AppendEntriesReply":
      return [
        encodeFields(message, message.success ? FLAG_YES : 0, 3, message.index, message.conflictIndex, message.conflictTerm),
      ];
    case "Heartbeat":
      return [encodeFields(message, 0, 4, message.commitIndex, message.round, message.clockMs, message.leaderCommitIndex)];
    case "HeartbeatReply":
      return [encodeFields(message, 0, 1, message.round)];
    case "ReadIndex":
      return [encodeFields(message, message.allowsLease === true ? FLAG_LEASE : 0, 1, message.requestId)];
    case "ReadIndexReply":
      return [encodeFields(message, 0, 2, message.requestId, message.index)];
    case "TimeoutNow":
      return [encodeFields(message, 0, 0)];
    case "InstallSnapshot":
      throw new InvariantError("InstallSnapshot is never sent: the receiver derives it from the snapshot frames");
  }
}

function encodeFields(message: Message, flags: number, fields: number, a = 0, b = 0, c = 0, d = 0): Uint8Array {
  const bytes = scratchBytes;
  const view = scratchView;
  bytes[0] = TYPES[message.kind];
  bytes[1] = MESSAGE_VERSION;
  bytes[2] = flags;
  view.setFloat64(8, message.term, true);
  if (fields > 0) view.setFloat64(16, a, true);
  if (fields > 1) view.setFloat64(24, b, true);
  if (fields > 2) view.setFloat64(32, c, true);
  if (fields > 3) view.setFloat64(40, d, true);
  return bytes.slice(0, HEADER_BYTES + fields * 8);
}

/**
 * Decodes a body. Entries are views of `body`. Returns undefined if:
 *
 * * The type or version is unknown, or the body is too small or too large.
 * * It has a flag that its type does not define.
 * * A number is fractional, negative, or too large to be exact.
 * * The entries are not contiguous from prevLogIndex, or their terms or lease clocks decrease.
 */
export function decodeRaftMessage(body: Uint8Array, route: MessageRoute): Message | undefined {
  if (body.byteLength < HEADER_BYTES || body[1] !== MESSAGE_VERSION) return undefined;
  const flags = body[2] as number;
  for (let i = 3; i < 8; i += 1) if (body[i] !== 0) return undefined;
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  const term = readCount(view, 8);
  if (term < 0) return undefined;
  const { from, to } = route;
  switch (body[0]) {
    case TYPES.RequestVote: {
      if (!hasShape(body, 2, FLAG_PRE_VOTE | FLAG_TRANSFER)) return undefined;
      const lastLogIndex = readCount(view, 16);
      const lastLogTerm = readCount(view, 24);
      if (lastLogIndex < 0 || lastLogTerm < 0) return undefined;
      const preVote = (flags & FLAG_PRE_VOTE) !== 0;
      return { kind: "RequestVote", from, to, term, preVote, lastLogIndex, lastLogTerm, transfer: (flags & FLAG_TRANSFER) !== 0 };
    }
    case TYPES.RequestVoteReply: {
      if (!hasShape(body, 0, FLAG_PRE_VOTE | FLAG_YES)) return undefined;
      const preVote = (flags & FLAG_PRE_VOTE) !== 0;
      return { kind: "RequestVoteReply", from, to, term, preVote, granted: (flags & FLAG_YES) !== 0 };
    }
    case TYPES.AppendEntries: {
      if (body.byteLength < HEADER_BYTES + 32 || flags !== 0) return undefined;
      const prevLogIndex = readCount(view, 16);
      const prevLogTerm = readCount(view, 24);
      const commitIndex = readCount(view, 32);
      const count = readCount(view, 40);
      if (prevLogIndex < 0 || prevLogTerm < 0 || commitIndex < 0 || count < 0) return undefined;
      const entries = decodeEntries(body, HEADER_BYTES + 32, { count, prevLogIndex, prevLogTerm, term });
      if (entries === undefined) return undefined;
      return { kind: "AppendEntries", from, to, term, prevLogIndex, prevLogTerm, commitIndex, entries };
    }
    case TYPES.AppendEntriesReply: {
      if (!hasShape(body, 3, FLAG_YES)) return undefined;
      const index = readCount(view, 16);
      const conflictIndex = readCount(view, 24);
      const conflictTerm = readCount(view, 32);
      if (index < 0 || conflictIndex < 0 || conflictTerm < 0) return undefined;
      const success = (flags & FLAG_YES) !== 0;
      return { kind: "AppendEntriesReply", from, to, term, success, index, conflictIndex, conflictTerm };
    }
    case TYPES.Heartbeat: {
      if (!hasShape(body, 4, 0)) return undefined;
      const commitIndex = readCount(view, 16);
      const round = readCount(view, 24);
      const clockMs = readCount(view, 32);
      const leaderCommitIndex = readCount(view, 40);
      if (commitIndex < 0 || round < 0 || clockMs < 0 || leaderCommitIndex < 0) return undefined;
      return { kind: "Heartbeat", from, to, term, commitIndex, leaderCommitIndex, round, clockMs };
    }
    case TYPES.HeartbeatReply: {
      if (!hasShape(body, 1, 0)) return undefined;
      const round = readCount(view, 16);
      return round < 0 ? undefined : { kind: "HeartbeatReply", from, to, term, round };
    }
    case TYPES.ReadIndex: {
      if (!hasShape(body, 1, FLAG_LEASE)) return undefined;
      const request = { kind: "ReadIndex", from, to, term, requestId: readCount(view, 16) } as const;
      if (request.requestId < 0) return undefined;
      return flags === 0 ? request : { ...request, allowsLease: true };
    }
    case TYPES.ReadIndexReply: {
      if (!hasShape(body, 2, 0)) return undefined;
      const requestId = readCount(view, 16);
      const index = readCount(view, 24);
      return requestId < 0 || index < 0 ? undefined : { kind: "ReadIndexReply", from, to, term, requestId, index };
    }
    case TYPES.TimeoutNow:
      return hasShape(body, 0, 0) ? { kind: "TimeoutNow", from, to, term } : undefined;
    default:
      return undefined;
  }
}

/** Returns whether the body has exactly this many fields and only these flags. */
function hasShape(body: Uint8Array, fields: number, allowedFlags: number): boolean {
  return body.byteLength === HEADER_BYTES + fields * 8 && ((body[2] as number) & ~allowedFlags) === 0;
}

/** Returns the number, or -1 if it is fractional, negative, or too large to be exact. */
function readCount(view: DataView, offset: number): number {
  const value = view.getFloat64(offset, true);
  // Adding 0 turns -0 into 0.
  return Number.isSafeInteger(value) && value >= 0 ? value + 0 : -1;
}

interface ExpectedEntries {
  readonly count: number;
  readonly prevLogIndex: number;
  readonly prevLogTerm: number;
  /** The sender's term. No entry may have a later one. */
  readonly term: number;
}

function decodeEntries(body: Uint8Array, offset: number, expected: ExpectedEntries): readonly Entry[] | undefined {
  // `count` is untrusted, but the loop is bounded because each entry consumes bytes of the body.
  let position = offset;
  let term = expected.prevLogTerm;
  let clockMs = 0;
  const entries: Entry[] = [];
  for (let i = 1; i <= expected.count; i += 1) {
    const entry = decodeEntry(body, position);
    if (entry === undefined || entry.index !== expected.prevLogIndex + i) return undefined;
    if (entry.term < term || entry.term > expected.term || entry.clockMs < clockMs) return undefined;
    term = entry.term;
    clockMs = entry.clockMs;
    entries.push(entry);
    position += entry.record.byteLength;
  }
  return position === body.byteLength ? entries : undefined;
}
