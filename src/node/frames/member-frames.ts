/** Frames for membership changes, for comparing and repairing members' data, and for their clocks, placement and links. */
import { decodeText, encodeText } from "../../host/text.ts";
import type { PromiseBound } from "../../core/raft/amnesia.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { decodeJsonFrame, encodeJsonFrame, jsonFrame, isAbsentOr, isOneOf, type JsonFrame } from "./json-frame.ts";
import { isCount } from "../../core/count.ts";
import { MEMBERS_MAX } from "../../core/limits.ts";
import { isFeatureLevel, isMemberId, isMemberName, isTiebreaker } from "../../core/raft/configuration-codec.ts";
import { isWallMs } from "../../core/raft/lease-clock.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { areDialable } from "../../host/network/address.ts";

/** Maximum length of the reason with which a leader rejects a membership change. Longer ones are truncated. */
export const CHANGE_REJECTION_LENGTH_MAX = 1_000;
export const FRAME_CHANGE_MEMBER = 38;
export const FRAME_CHANGE_REJECTED = 39;
export const FRAME_REPAIRED = 43;
export const FRAME_DATA_HASH = 44;
export const FRAME_SNAPSHOT_REQUEST = 45;
export const FRAME_WALL_CLOCK = 48;
export const FRAME_PLACEMENT = 50;
export const FRAME_LINK_CHECK = 54;
export const FRAME_RENEW_TIEBREAKER = 55;
export const FRAME_RELAY = 56;
export const FRAME_SILENT_PEERS = 58;
export const FRAME_LOG_POSITION_REQUEST = 59;
export const FRAME_LOG_POSITION = 60;
export const FRAME_STOP = 62;
const RELAY_HEADER_BYTES = 19;

const CHANGES = ["remove", "promote", "demote", "repair"] as const;

/** Identifies a call on the member that requests a change. */
interface ChangeCall {
  readonly bootId: number;
  readonly request: number;
}

export interface ChangeMemberFrame extends ChangeCall {
  readonly change: ClusterChange;
}

/**
 * One round of comparing all members' data at a revision. The leader of `term` numbers its rounds.
 * `hash` is undefined in the frame that starts a round.
 */
export interface DataHashFrame {
  readonly term: number;
  readonly round: number;
  /** The log entry after which the state is hashed. */
  readonly index: number;
  readonly hash: number | undefined;
}

/** Only hashes computed with the same algorithm are compared. */
const HASH_VERSION = 2;

export function encodeChangeMember({ bootId, request, change }: ChangeMemberFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_CHANGE_MEMBER, { bootId, request, ...change });
}

export function decodeChangeMember(frame: Uint8Array): ChangeMemberFrame | undefined {
  const { bootId, request, what, id, by, peerAddress, promotable, featureLevel } = decodeJsonFrame(frame);
  if (!isCount(bootId) || !isCount(request)) return undefined;
  if (what === "finishUpgrade")
    return isFeatureLevel(featureLevel) ? { bootId, request, change: { what, featureLevel } } : undefined;
  if (!isMemberId(id)) return undefined;
  // A forwarded request never seals the cluster. Only a leader that is itself leaving does that.
  if (what === "leave") return { bootId, request, change: { what, id, seals: false } };
  if (what === "replace") return isMemberId(by) ? { bootId, request, change: { what, id, by } } : undefined;
  if (what === "add" && areDialable(peerAddress) && typeof promotable === "boolean")
    return { bootId, request, change: { what, id, peerAddress, promotable } };
  if (what === "update") return areDialable(peerAddress) ? { bootId, request, change: { what, id, peerAddress } } : undefined;
  const action = CHANGES.find((change) => change === what);
  return action === undefined ? undefined : { bootId, request, change: { what: action, id } };
}

interface ChangeRejected extends ChangeCall {
  readonly reason: string;
  /** 1.0.0-rc.5 sends none, and a later version may send one that this version does not know. */
  readonly kind: string | undefined;
}

export const changeRejectedFrame: JsonFrame<ChangeRejected> = jsonFrame(FRAME_CHANGE_REJECTED, {
  bootId: isCount,
  request: isCount,
  reason: (value): value is string => typeof value === "string" && value.length <= CHANGE_REJECTION_LENGTH_MAX,
  kind: isAbsentOr((value): value is string => typeof value === "string"),
});

/** A member's response to a repair request, confirming that its data is correct. */
export const repairedFrame: JsonFrame<ChangeCall> = jsonFrame(FRAME_REPAIRED, { bootId: isCount, request: isCount });

export function encodeDataHash(report: DataHashFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_DATA_HASH, { version: HASH_VERSION, ...report });
}

export function decodeDataHash(frame: Uint8Array): DataHashFrame | undefined {
  const { version, term, round, index, hash } = decodeJsonFrame(frame);
  if (version !== HASH_VERSION || !isCount(term) || !isCount(round) || !isCount(index)) return undefined;
  return hash === undefined || isCount(hash) ? { term, round, index, hash } : undefined;
}

/** Requests the leader's full state as of entry `index` or later. A member with a full disk has space for only `maxBytes`. */
export interface SnapshotRequest {
  readonly index: number;
  readonly maxBytes?: number | undefined;
}

export const snapshotRequestFrame: JsonFrame<SnapshotRequest> = jsonFrame<SnapshotRequest>(FRAME_SNAPSHOT_REQUEST, {
  index: isCount,
  maxBytes: isAbsentOr(isCount),
});

/** A follower's wall clock, reported to the leader of `term`. */
export const wallClockFrame: JsonFrame<{ readonly term: number; readonly wallMs: number }> = jsonFrame(FRAME_WALL_CLOCK, {
  term: isCount,
  wallMs: isWallMs,
});

/** The sender's failure domains. */
export interface PlacementFrame {
  readonly zone: string | undefined;
  readonly release: string | undefined;
  readonly uptimeMs: number | undefined;
  /** Whether the sender has started without a cluster. */
  readonly isNew: boolean;
  /** Whether its process has received a stop signal. */
  readonly isStopping: boolean;
}

export function encodePlacement(placement: PlacementFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_PLACEMENT, placement);
}

export function decodePlacement(frame: Uint8Array): PlacementFrame {
  const { zone, release, uptimeMs, isNew, isStopping } = decodeJsonFrame(frame);
  return {
    zone: isMemberName(zone) ? zone : undefined,
    release: typeof release === "string" ? release : undefined,
    uptimeMs: isCount(uptimeMs) ? uptimeMs : undefined,
    isNew: isNew === true,
    isStopping: isStopping === true,
  };
}

/** Asks the leader to replace a tiebreaker that the sender may have claimed. */
export const renewTiebreakerFrame: JsonFrame<{ readonly tiebreaker: string }> = jsonFrame(FRAME_RENEW_TIEBREAKER, {
  tiebreaker: isTiebreaker,
});

/**
 * Tests a peer connection. "request" asks for an "echo". "report" does too, and adds that the recipient's frames do not arrive.
 */
export const linkCheckFrame: JsonFrame<{ readonly step: "request" | "echo" | "report" }> = jsonFrame(FRAME_LINK_CHECK, {
  step: isOneOf(["request", "echo", "report"] as const),
});

/** A closing member's "request" to stop, and the leader's "release". Feature level 2. */
export const stopFrame: JsonFrame<{ readonly step: "request" | "release" }> = jsonFrame(FRAME_STOP, {
  step: isOneOf(["request", "release"] as const),
});

/** The peers that the leader has not heard from for an election timeout. */
export const silentPeersFrame: JsonFrame<{ readonly peers: readonly MemberId[] }> = jsonFrame(FRAME_SILENT_PEERS, {
  peers: (value): value is readonly MemberId[] => Array.isArray(value) && value.length <= MEMBERS_MAX && value.every(isMemberId),
});

/** A member whose directory is a copy asks for a peer's term and log. The response repeats its `bootId`. */
export const logPositionRequestFrame: JsonFrame<{ readonly bootId: number }> = jsonFrame(FRAME_LOG_POSITION_REQUEST, {
  bootId: isCount,
});

export const logPositionFrame: JsonFrame<PromiseBound & { readonly bootId: number }> = jsonFrame(FRAME_LOG_POSITION, {
  bootId: isCount,
  term: isCount,
  lastIndex: isCount,
  lastTerm: isCount,
});

/** `member` is the recipient on the way to the relay, and the sender once the frame is forwarded. */
export interface RelayFrame {
  readonly isForwarded: boolean;
  readonly lane: "urgent" | "bulk";
  readonly member: MemberId;
  readonly payload: Uint8Array;
}

export function encodeRelay(
  { isForwarded, lane, member }: Omit<RelayFrame, "payload">,
  payload: readonly Uint8Array[],
): readonly Uint8Array[] {
  return [Uint8Array.of(FRAME_RELAY, Number(isForwarded), Number(lane === "bulk"), ...encodeText(member)), ...payload];
}

export function decodeRelay(frame: Uint8Array): RelayFrame | undefined {
  const member = decodeText(frame.subarray(3, RELAY_HEADER_BYTES));
  const payload = frame.subarray(RELAY_HEADER_BYTES);
  if (!isMemberId(member) || payload[0] === FRAME_RELAY) return undefined;
  return { isForwarded: frame[1] === 1, lane: frame[2] === 1 ? "bulk" : "urgent", member, payload };
}

/** What a node keeps of a PlacementFrame. */
export type MemberPlacement = Omit<PlacementFrame, "uptimeMs"> & { readonly startedAt: number };
