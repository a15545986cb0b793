/**
 * Frames for announcing client addresses, transferring leadership and reporting full disks. They are rare,
 * so the payload is JSON. Decoders never throw and return undefined for malformed input.
 */
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import { decodeJsonFrame, encodeJsonFrame } from "./json-frame.ts";
import { encodeText } from "../../host/text.ts";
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

export const MOVE_OUTCOMES = ["started", "unknown", "learner", "unreachable", "lagging", "noCandidate"] as const;

/** The leader's decision. Only "started" begins a transfer. The rest are rejections with no effect. */
export type MoveOutcome = (typeof MOVE_OUTCOMES)[number];

export interface MoveLeaderResponseFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly outcome: MoveOutcome;
}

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
  return encodeJsonFrame(FRAME_ANNOUNCE, { addresses });
}

export function decodeAnnounce(frame: Uint8Array): readonly string[] | undefined {
  const { addresses } = decodeJsonFrame(frame);
  return Array.isArray(addresses) && areClientAddresses(addresses) ? addresses : undefined;
}

export function encodeMoveLeader(move: MoveLeaderFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_MOVE_LEADER, move);
}

export function decodeMoveLeader(frame: Uint8Array): MoveLeaderFrame | undefined {
  const { bootId, term, request, to } = decodeJsonFrame(frame);
  if (!isCount(bootId) || !isCount(term) || !isCount(request)) return undefined;
  return to === undefined || isMemberId(to) ? { bootId, term, request, to } : undefined;
}

export function encodeMoveLeaderResponse(response: MoveLeaderResponseFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_MOVE_LEADER_RESPONSE, response);
}

export function decodeMoveLeaderResponse(frame: Uint8Array): MoveLeaderResponseFrame | undefined {
  const { bootId, term, request, outcome: name } = decodeJsonFrame(frame);
  if (!isCount(bootId) || !isCount(term) || !isCount(request)) return undefined;
  const outcome = MOVE_OUTCOMES.find((known) => known === name);
  return outcome && { bootId, term, request, outcome };
}

/**
 * What the sender has run out of. "quota" means that the disk has space but
 * the byte or key quota is exhausted.
 */
const SHORTAGES = ["nothing", "disk", "quota"] as const;

/** Reports whether the sender has free space, and the size of its files. */
export interface FullDiskFrame {
  readonly shortage: (typeof SHORTAGES)[number];
  readonly usedBytes: number;
}

export function encodeFullDisk({ shortage, usedBytes }: FullDiskFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_FULL_DISK, { shortage, usedBytes });
}

export function decodeFullDisk(frame: Uint8Array): FullDiskFrame | undefined {
  const { shortage: name, usedBytes } = decodeJsonFrame(frame);
  const shortage = SHORTAGES.find((known) => known === name);
  return shortage !== undefined && isCount(usedBytes) ? { shortage, usedBytes } : undefined;
}

/** Reports the sender's leadership priority to the leader. */
export function encodePriority(priority: number): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_PRIORITY, { priority });
}

export function decodePriority(frame: Uint8Array): number | undefined {
  const { priority } = decodeJsonFrame(frame);
  return isCount(priority) && priority <= LEADER_PRIORITY_MAX ? priority : undefined;
}
