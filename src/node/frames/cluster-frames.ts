/**
 * Frames with which members tell each other where clients reach them, who is to lead, and whether
 * their disks are full. They are built like the frames of peer-frames.ts: the first byte is the
 * type. Decoding never throws, and returns undefined for anything malformed.
 */
import { hexOfWords } from "../../core/bytes.ts";
import { decodeText, encodeText } from "../../host/text.ts";
import { isCount } from "../../core/count.ts";
import { CLIENT_ADDRESSES_MAX } from "../../core/raft/configuration-codec.ts";
import type { MemberId } from "../../core/raft/configuration.ts";

export const FRAME_ANNOUNCE = 34;
export const FRAME_MOVE_LEADER = 35;
export const FRAME_MOVE_LEADER_ANSWER = 36;
export const FRAME_FULL_DISK = 37;
export const FRAME_PRIORITY = 46;

/** The longest client address, in bytes of UTF-8. */
export const CLIENT_ADDRESS_BYTES_MAX = 256;

/**
 * Asks the leader of `term` to make another member the leader: `to`, or the one whose log is
 * furthest. `bootId` and `request` name the call at its sender.
 */
export interface MoveLeaderFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly to: MemberId | undefined;
}

/** The place of an outcome in this list is its number on the wire. */
export const MOVE_OUTCOMES = ["begun", "unknown", "learner", "unreachable", "lagging", "nobody"] as const;

/**
 * Names the leader's decision. Only "begun" starts a transfer. All others are refusals, and
 * nothing was changed.
 */
export type MoveOutcome = (typeof MOVE_OUTCOMES)[number];

export interface MoveLeaderAnswerFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly outcome: MoveOutcome;
}

const MOVE_BYTES = 32;
const ANSWER_BYTES = 24;
const FULL_DISK_BYTES = 16;

/**
 * Tells whether this can be the address of a member for clients: 1 to 256 bytes without blanks or
 * control characters.
 */
export function isClientAddress(address: unknown): address is string {
  if (typeof address !== "string" || address.length > CLIENT_ADDRESS_BYTES_MAX) return false;
  return /^[^\p{Cc}\p{Cs}\p{Z}]+$/u.test(address) && encodeText(address).byteLength <= CLIENT_ADDRESS_BYTES_MAX;
}

/** Tells whether a member may announce these addresses. */
export function areClientAddresses(addresses: readonly unknown[]): addresses is readonly string[] {
  return addresses.length <= CLIENT_ADDRESSES_MAX && addresses.every(isClientAddress);
}

/** Announces where clients reach the sender. The addresses must be valid (areClientAddresses). */
export function encodeAnnounce(addresses: readonly string[]): readonly Uint8Array[] {
  const parts: Uint8Array[] = [Uint8Array.of(FRAME_ANNOUNCE, addresses.length)];
  for (const address of addresses) {
    const bytes = encodeText(address);
    parts.push(Uint8Array.of(bytes.byteLength & 0xff, bytes.byteLength >> 8), bytes);
  }
  return parts;
}

export function decodeAnnounce(frame: Uint8Array): readonly string[] | undefined {
  const count = frame[1];
  if (count === undefined || count > CLIENT_ADDRESSES_MAX) return undefined;
  const addresses: string[] = [];
  let at = 2;
  for (let i = 0; i < count; i++) {
    const [low, high] = [frame[at], frame[at + 1]];
    if (low === undefined || high === undefined) return undefined;
    const end = at + 2 + low + (high << 8);
    const address = end > frame.byteLength ? undefined : decodeText(frame.subarray(at + 2, end));
    if (!isClientAddress(address)) return undefined;
    addresses.push(address);
    at = end;
  }
  return at === frame.byteLength ? addresses : undefined;
}

export function encodeMoveLeader(move: MoveLeaderFrame): readonly Uint8Array[] {
  const frame = new Uint8Array(MOVE_BYTES);
  const view = new DataView(frame.buffer);
  frame[0] = FRAME_MOVE_LEADER;
  frame[1] = move.to === undefined ? 0 : 1;
  view.setUint32(4, move.bootId, true);
  view.setFloat64(8, move.term, true);
  view.setFloat64(16, move.request, true);
  if (move.to !== undefined) {
    view.setUint32(24, Number.parseInt(move.to.slice(8), 16), true);
    view.setUint32(28, Number.parseInt(move.to.slice(0, 8), 16), true);
  }
  return [frame];
}

export function decodeMoveLeader(frame: Uint8Array): MoveLeaderFrame | undefined {
  if (frame.byteLength !== MOVE_BYTES) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const named = view.getUint8(1);
  const term = view.getFloat64(8, true);
  const request = view.getFloat64(16, true);
  if (named > 1 || !isCount(term) || !isCount(request)) return undefined;
  const to = hexOfWords(view.getUint32(28, true), view.getUint32(24, true));
  return { bootId: view.getUint32(4, true), term, request, to: named === 1 ? to : undefined };
}

export function encodeMoveLeaderAnswer(answer: MoveLeaderAnswerFrame): readonly Uint8Array[] {
  const frame = new Uint8Array(ANSWER_BYTES);
  const view = new DataView(frame.buffer);
  frame[0] = FRAME_MOVE_LEADER_ANSWER;
  frame[1] = MOVE_OUTCOMES.indexOf(answer.outcome);
  view.setUint32(4, answer.bootId, true);
  view.setFloat64(8, answer.term, true);
  view.setFloat64(16, answer.request, true);
  return [frame];
}

export function decodeMoveLeaderAnswer(frame: Uint8Array): MoveLeaderAnswerFrame | undefined {
  if (frame.byteLength !== ANSWER_BYTES) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const outcome = MOVE_OUTCOMES[view.getUint8(1)];
  const term = view.getFloat64(8, true);
  const request = view.getFloat64(16, true);
  if (outcome === undefined || !isCount(term) || !isCount(request)) return undefined;
  return { bootId: view.getUint32(4, true), term, request, outcome };
}

/**
 * Names what the sender lacks, in the order of the numbers on the wire. "quota" means that its
 * disk has space, but that the quota on bytes or on keys has none.
 */
const LACKS = ["nothing", "disk", "quota"] as const;

/** Tells whether the sender has space for more, and how many bytes its files take. */
export interface FullDiskFrame {
  readonly lacks: (typeof LACKS)[number];
  readonly usedBytes: number;
}

export function encodeFullDisk({ lacks, usedBytes }: FullDiskFrame): readonly Uint8Array[] {
  const frame = new Uint8Array(FULL_DISK_BYTES);
  frame[0] = FRAME_FULL_DISK;
  frame[1] = LACKS.indexOf(lacks);
  new DataView(frame.buffer).setFloat64(8, usedBytes, true);
  return [frame];
}

export function decodeFullDisk(frame: Uint8Array): FullDiskFrame | undefined {
  if (frame.byteLength !== FULL_DISK_BYTES) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const usedBytes = view.getFloat64(8, true);
  const lacks = LACKS[view.getUint8(1)];
  return lacks === undefined || !isCount(usedBytes) ? undefined : { lacks, usedBytes };
}

/** The priorities are from 0 to this. */
export const PRIORITY_MAX = 100;

/** Tells the leader how much the sender is to lead. */
export function encodePriority(priority: number): readonly Uint8Array[] {
  return [Uint8Array.of(FRAME_PRIORITY, priority)];
}

export function decodePriority(frame: Uint8Array): number | undefined {
  const [, priority] = frame;
  return frame.byteLength !== 2 || priority === undefined || priority > PRIORITY_MAX ? undefined : priority;
}
