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

export const MESSAGE_VERSION = 1;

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
  DurableIndex: 11,
} as const satisfies Record<Message["kind"], number>;

const HEADER_BYTES = 16;
const FLAG_PRE_VOTE = 1;
const FLAG_TRANSFER = 2;
const FLAG_YES = 4;
const FLAG_LEASE = 8;

/** By type: how many numbers follow the header, and which flags may be set. */
const LAYOUTS: Readonly<Record<number, { readonly fields: number; readonly flags: number }>> = {
  [TYPES.RequestVote]: { fields: 2, flags: FLAG_PRE_VOTE | FLAG_TRANSFER },
  [TYPES.RequestVoteReply]: { fields: 0, flags: FLAG_PRE_VOTE | FLAG_YES },
  [TYPES.AppendEntries]: { fields: 4, flags: 0 },
  [TYPES.AppendEntriesReply]: { fields: 3, flags: FLAG_YES },
  [TYPES.Heartbeat]: { fields: 4, flags: 0 },
  [TYPES.HeartbeatReply]: { fields: 1, flags: 0 },
  [TYPES.ReadIndex]: { fields: 1, flags: FLAG_LEASE },
  [TYPES.ReadIndexReply]: { fields: 2, flags: 0 },
  [TYPES.TimeoutNow]: { fields: 0, flags: 0 },
  [TYPES.DurableIndex]: { fields: 1, flags: 0 },
};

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
      return [encodeFields(message, flags, message.lastLogIndex, message.lastLogTerm)];
    }
    case "RequestVoteReply":
      return [encodeFields(message, (message.preVote ? FLAG_PRE_VOTE : 0) | (message.granted ? FLAG_YES : 0))];
    case "AppendEntries": {
      const { entries } = message;
      const parts: Uint8Array[] = [
        encodeFields(message, 0, message.prevLogIndex, message.prevLogTerm, message.commitIndex, entries.length),
      ];
      for (const entry of entries) parts.push(entry.record);
      return parts;
    }
    case "AppendEntriesReply":
      return [encodeFields(message, message.success ? FLAG_YES : 0, message.index, message.conflictIndex, message.conflictTerm)];
    case "Heartbeat":
      return [encodeFields(message, 0, message.commitIndex, message.round, message.clockMs, message.leaderCommitIndex)];
    case "HeartbeatReply":
      return [encodeFields(message, 0, message.round)];
    case "ReadIndex":
      return [encodeFields(message, message.allowsLease === true ? FLAG_LEASE : 0, message.requestId)];
    case "ReadIndexReply":
      return [encodeFields(message, 0, message.requestId, message.index)];
    case "DurableIndex":
      return [encodeFields(message, 0, message.index)];
    case "TimeoutNow":
      return [encodeFields(message, 0)];
    case "InstallSnapshot":
      throw new InvariantError("InstallSnapshot is never sent: the receiver derives it from the snapshot frames");
  }
}

function encodeFields(message: Message, flags: number, a = 0, b = 0, c = 0, d = 0): Uint8Array {
  const type = TYPES[message.kind];
  scratchBytes[0] = type;
  scratchBytes[1] = MESSAGE_VERSION;
  scratchBytes[2] = flags;
  scratchView.setFloat64(8, message.term, true);
  scratchView.setFloat64(16, a, true);
  scratchView.setFloat64(24, b, true);
  scratchView.setFloat64(32, c, true);
  scratchView.setFloat64(40, d, true);
  return scratchBytes.slice(0, HEADER_BYTES + LAYOUTS[type]!.fields * 8);
}

/**
 * Decodes a body. Entries are views of `body`. Returns undefined if:
 *
 * * The type or version is unknown, or the body is too small or too large.
 * * It has a flag that its type does not define.
 * * A number is fractional, negative, or too large to be exact.
 * * The entries are not contiguous from prevLogIndex, or their terms or lease clocks decrease.
 */
export function decodeRaftMessage(body: Uint8Array, { from, to }: MessageRoute): Message | undefined {
  if (body.byteLength < HEADER_BYTES || body[1] !== MESSAGE_VERSION) return undefined;
  const type = body[0]!;
  const flags = body[2]!;
  const layout = LAYOUTS[type];
  if (layout === undefined || (flags & ~layout.flags) !== 0) return undefined;
  for (let i = 3; i < 8; i += 1) if (body[i] !== 0) return undefined;
  const end = HEADER_BYTES + layout.fields * 8;
  if (type === TYPES.AppendEntries ? body.byteLength < end : body.byteLength !== end) return undefined;
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  const term = readCount(view, 8);
  const a = end > 16 ? readCount(view, 16) : 0;
  const b = end > 24 ? readCount(view, 24) : 0;
  const c = end > 32 ? readCount(view, 32) : 0;
  const d = end > 40 ? readCount(view, 40) : 0;
  if (term < 0 || a < 0 || b < 0 || c < 0 || d < 0) return undefined;
  const preVote = (flags & FLAG_PRE_VOTE) !== 0;
  const isYes = (flags & FLAG_YES) !== 0;
  switch (type) {
    case TYPES.RequestVote:
      return {
        kind: "RequestVote",
        from,
        to,
        term,
        preVote,
        lastLogIndex: a,
        lastLogTerm: b,
        transfer: (flags & FLAG_TRANSFER) !== 0,
      };
    case TYPES.RequestVoteReply:
      return { kind: "RequestVoteReply", from, to, term, preVote, granted: isYes };
    case TYPES.AppendEntries: {
      const entries = decodeEntries(body, end, { count: d, prevLogIndex: a, prevLogTerm: b, term });
      return entries && { kind: "AppendEntries", from, to, term, prevLogIndex: a, prevLogTerm: b, commitIndex: c, entries };
    }
    case TYPES.AppendEntriesReply:
      return { kind: "AppendEntriesReply", from, to, term, success: isYes, index: a, conflictIndex: b, conflictTerm: c };
    case TYPES.Heartbeat:
      return { kind: "Heartbeat", from, to, term, commitIndex: a, leaderCommitIndex: d, round: b, clockMs: c };
    case TYPES.HeartbeatReply:
      return { kind: "HeartbeatReply", from, to, term, round: a };
    case TYPES.ReadIndex: {
      const request = { kind: "ReadIndex", from, to, term, requestId: a } as const;
      return flags === 0 ? request : { ...request, allowsLease: true };
    }
    case TYPES.ReadIndexReply:
      return { kind: "ReadIndexReply", from, to, term, requestId: a, index: b };
    case TYPES.DurableIndex:
      return { kind: "DurableIndex", from, to, term, index: a };
    default:
      return { kind: "TimeoutNow", from, to, term };
  }
}

/** Returns the number, or -1 if it is fractional, negative, or too large to be exact. */
function readCount(view: DataView, offset: number): number {
  const value = view.getFloat64(offset, true);
  // Adding 0 turns -0 into 0.
  return Number.isSafeInteger(value) && value >= 0 ? value + 0 : -1;
}

/** `term` is the sender's. No entry may have a later one. */
type ExpectedEntries = Readonly<Record<"count" | "prevLogIndex" | "prevLogTerm" | "term", number>>;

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
