/**
 * Frames for announcing client addresses, transferring leadership and reporting full disks. As in
 * peer-frames.ts, the first byte is the type. Decoders never throw and return undefined for
 * malformed input.
 */
import { wordsToHex } from "../../core/bytes.ts";
import { decodeText, encodeText } from "../../host/text.ts";
import { isCount } from "../../core/count.ts";
import { CLIENT_ADDRESSES_MAX } from "../../core/limits.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { CLIENT_ADDRESS_BYTES_MAX, LEADER_PRIORITY_MAX } from "../limits.ts";

export const FRAME_ANNOUNCE = 34;
export const FRAME_MOVE_LEADER = 35;
export const FRAME_MOVE_LEADER_RESPONSE = 36;
export const FRAME_FULL_DISK = 37;
export const FRAME_PRIORITY = 46;

/**
 * Asks the leader of `term` to transfer leadership to `to`, or else to the member with the most
 * up-to-date log. `bootId` and `request` identify the call on the sender.
 */
export interface MoveLeaderFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly to: MemberId | undefined;
}

/** An outcome's index in this list is its wire value. */
export const MOVE_OUTCOMES = ["started", "unknown", "learner", "unreachable", "lagging", "noCandidate"] as const;

/** The leader's decision. Only "started" begins a transfer. The rest are rejections with no effect. */
export type MoveOutcome = (typeof MOVE_OUTCOMES)[number];

export interface MoveLeaderResponseFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly outcome: MoveOutcome;
}

const MOVE_BYTES = 32;
const MOVE_RESPONSE_BYTES = 24;
const FULL_DISK_BYTES = 16;

/**
 * Returns whether this is a valid client address: 1 to 256 bytes with no whitespace or control
 * characters.
 */
export function isClientAddress(address: unknown): address is string {
  if (typeof address !== "string" || address.length > CLIENT_ADDRESS_BYTES_MAX) return false;
  return /^[^\p{Cc}\p{Cs}\p{Z}]+$/u.test(address) && encodeText(address).byteLength <= CLIENT_ADDRESS_BYTES_MAX;
}

/** Returns whether a member may announce these addresses. */
export function areClientAddresses(addresses: readonly unknown[]): addresses is readonly string[] {
  return addresses.length <= CLIENT_ADDRESSES_MAX && addresses.every(isClientAddress);
}

/** Announces the sender's client addresses, which must be valid (areClientAddresses). */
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
  let offset = 2;
  for (let i = 0; i < count; i++) {
    const [low, high] = [frame[offset], frame[offset + 1]];
    if (low === undefined || high === undefined) return undefined;
    const end = offset + 2 + low + (high << 8);
    const address = end > frame.byteLength ? undefined : decodeText(frame.subarray(offset + 2, end));
    if (!isClientAddress(address)) return undefined;
    addresses.push(address);
    offset = end;
  }
  return offset === frame.byteLength ? addresses : undefined;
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
  const hasTarget = view.getUint8(1);
  const term = view.getFloat64(8, true);
  const request = view.getFloat64(16, true);
  if (hasTarget > 1 || !isCount(term) || !isCount(request)) return undefined;
  const to = wordsToHex(view.getUint32(28, true), view.getUint32(24, true));
  return { bootId: view.getUint32(4, true), term, request, to: hasTarget === 1 ? to : undefined };
}

export function encodeMoveLeaderResponse(response: MoveLeaderResponseFrame): readonly Uint8Array[] {
  const frame = new Uint8Array(MOVE_RESPONSE_BYTES);
  const view = new DataView(frame.buffer);
  frame[0] = FRAME_MOVE_LEADER_RESPONSE;
  frame[1] = MOVE_OUTCOMES.indexOf(response.outcome);
  view.setUint32(4, response.bootId, true);
  view.setFloat64(8, response.term, true);
  view.setFloat64(16, response.request, true);
  return [frame];
}

export function decodeMoveLeaderResponse(frame: Uint8Array): MoveLeaderResponseFrame | undefined {
  if (frame.byteLength !== MOVE_RESPONSE_BYTES) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const outcome = MOVE_OUTCOMES[view.getUint8(1)];
  const term = view.getFloat64(8, true);
  const request = view.getFloat64(16, true);
  if (outcome === undefined || !isCount(term) || !isCount(request)) return undefined;
  return { bootId: view.getUint32(4, true), term, request, outcome };
}

/**
 * What the sender has run out of, in wire value order. "quota" means that the disk has space but
 * the byte or key quota is exhausted.
 */
const SHORTAGES = ["nothing", "disk", "quota"] as const;

/** Reports whether the sender has free space, and the size of its files. */
export interface FullDiskFrame {
  readonly shortage: (typeof SHORTAGES)[number];
  readonly usedBytes: number;
}

export function encodeFullDisk({ shortage, usedBytes }: FullDiskFrame): readonly Uint8Array[] {
  const frame = new Uint8Array(FULL_DISK_BYTES);
  frame[0] = FRAME_FULL_DISK;
  frame[1] = SHORTAGES.indexOf(shortage);
  new DataView(frame.buffer).setFloat64(8, usedBytes, true);
  return [frame];
}

export function decodeFullDisk(frame: Uint8Array): FullDiskFrame | undefined {
  if (frame.byteLength !== FULL_DISK_BYTES) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const usedBytes = view.getFloat64(8, true);
  const shortage = SHORTAGES[view.getUint8(1)];
  return shortage === undefined || !isCount(usedBytes) ? undefined : { shortage, usedBytes };
}

/** Reports the sender's leadership priority to the leader. */
export function encodePriority(priority: number): readonly Uint8Array[] {
  return [Uint8Array.of(FRAME_PRIORITY, priority)];
}

export function decodePriority(frame: Uint8Array): number | undefined {
  const [, priority] = frame;
  return frame.byteLength !== 2 || priority === undefined || priority > LEADER_PRIORITY_MAX ? undefined : priority;
}
