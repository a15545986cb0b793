/** Frames for announcing client addresses, transferring leadership and reporting full disks. */
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import { jsonFrame, isAbsentOr, isOneOf, type JsonFrame } from "./json-frame.ts";
import { encodeText } from "../../host/text.ts";
import { isCount } from "../../core/count.ts";
import { CLIENT_ADDRESSES_MAX, MEMBERS_MAX } from "../../core/limits.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { CLIENT_ADDRESS_BYTES_MAX, LEADER_PRIORITY_MAX } from "../limits.ts";
import { isListOf } from "../../core/ascii-json.ts";

export const FRAME_ANNOUNCE = 34;
export const FRAME_MOVE_LEADER = 35;
export const FRAME_MOVE_LEADER_RESPONSE = 36;
export const FRAME_FULL_DISK = 37;
export const FRAME_PRIORITY = 46;
export const FRAME_EXCLUSIONS = 61;

/**
 * Asks the leader of `term` to transfer leadership to `to`, or else to the member with the most
 * up-to-date log. `bootId` and `request` identify the call on the sender.
 */
export interface MoveLeaderFrame {
  readonly bootId: number;
  readonly term: number;
  readonly request: number;
  readonly to: MemberId | undefined;
  /** Set if a follower asks on behalf of whileLeader(), and not of an operator. */
  readonly isTakeover?: true | undefined;
}

export const MOVE_OUTCOMES = ["started", "unknown", "learner", "unreachable", "lagging", "noCandidate"] as const;

/** The leader's decision. Only "started" begins a transfer. The rest are rejections with no effect. */
export type MoveOutcome = (typeof MOVE_OUTCOMES)[number];

export interface MoveLeaderResponseFrame extends Omit<MoveLeaderFrame, "to"> {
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
export function areClientAddresses(addresses: unknown): addresses is readonly string[] {
  return isListOf(addresses, CLIENT_ADDRESSES_MAX, isClientAddress);
}

/** Announces the sender's client addresses. */
export const announceFrame: JsonFrame<{ readonly addresses: readonly string[] }> = jsonFrame(FRAME_ANNOUNCE, {
  addresses: areClientAddresses,
});

const isAbsentOrTrue = isAbsentOr(isOneOf([true] as const));
const MOVE_CALL = { bootId: isCount, term: isCount, request: isCount };

export const moveLeaderFrame: JsonFrame<MoveLeaderFrame> = jsonFrame(FRAME_MOVE_LEADER, {
  ...MOVE_CALL,
  to: isAbsentOr(isMemberId),
  isTakeover: isAbsentOrTrue,
});

export const moveLeaderResponseFrame: JsonFrame<MoveLeaderResponseFrame> = jsonFrame(FRAME_MOVE_LEADER_RESPONSE, {
  ...MOVE_CALL,
  outcome: isOneOf(MOVE_OUTCOMES),
});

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

export const fullDiskFrame: JsonFrame<FullDiskFrame> = jsonFrame(FRAME_FULL_DISK, {
  shortage: isOneOf(SHORTAGES),
  usedBytes: isCount,
});

/** Reports the sender's leadership priority to the leader. */
export const priorityFrame: JsonFrame<{ readonly priority: number }> = jsonFrame(FRAME_PRIORITY, {
  priority: (value): value is number => isCount(value) && value <= LEADER_PRIORITY_MAX,
});

export interface Exclusion {
  readonly id: MemberId;
  readonly untilMs: number;
  readonly isTakeover?: true | undefined;
}

/** The members that should not lead, as of the move at `atMs`. Times are on the lease clock. */
export interface ExclusionsFrame {
  readonly atMs: number;
  readonly exclusions: readonly Exclusion[];
}

function isExclusion(value: unknown): value is Exclusion {
  const { id, untilMs, isTakeover } = (value ?? {}) as Partial<Exclusion>;
  return isMemberId(id) && isCount(untilMs) && isAbsentOrTrue(isTakeover);
}

export const exclusionsFrame: JsonFrame<ExclusionsFrame> = jsonFrame(FRAME_EXCLUSIONS, {
  atMs: isCount,
  exclusions: (value): value is readonly Exclusion[] => isListOf(value, MEMBERS_MAX, isExclusion),
});
