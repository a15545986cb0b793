/**
 * The JSON request and responses for joining a cluster. Decoders never throw and return undefined
 * for malformed input.
 */
import { decodeJson, encodeJson } from "../../host/text.ts";
import { isFeatureLevel, isMemberId, isMemberName, isMemberRecord } from "../../core/raft/configuration-codec.ts";
import { MEMBERS_MAX } from "../../core/limits.ts";
import type { MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { isCount } from "../../core/count.ts";
import { areDialable, parseMemberEndpoints } from "../../host/network/address.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { PeerAddress } from "../../transport/transport.ts";
import { parseSnapshotMeta, PEER_PROTOCOL } from "./peer-frames.ts";
import { parsedFields, isListOf } from "../../core/ascii-json.ts";

/** Maximum length of a string in a bootstrap or join message, which may come from an unknown peer. */
const JOIN_TEXT_LENGTH_MAX = 1_000;

export interface JoinRequest {
  readonly record: MemberRecord;
  /** Whether the node may replace a member of the same name that has lost its disk. */
  readonly replaces: boolean;
  /**
   * Incarnations of the members with the same name, as reported by the leader. These are the disks
   * that the node replaces.
   */
  readonly lost: readonly string[];
  readonly featureLevel: number;
  /** Whether the node uses discovery, and therefore accepts another name. */
  readonly isDiscovered?: boolean;
  /** If set, the only cluster that the node may join. */
  readonly clusterId?: string | undefined;
  /** As in NodeOptions. */
  readonly isLedgerStale?: boolean | undefined;
}

/** Sent by a member without a leader to a discovered address, to find out whether it has been removed (leader-search.ts). */
export interface MembershipQuery {
  readonly clusterId: string;
  readonly memberId: MemberId;
  /** A committed index. The member's absence from earlier configurations does not mean that it was removed. */
  readonly joinedIndex: number;
  readonly peerAddress: string;
}

export type JoinResponse =
  /**
   * The node is a member as of the configuration at `index`, and its log starts from `initialBase`.
   * `id` differs from the one that the node generated if an operator added the member beforehand.
   */
  | {
      readonly kind: "joined";
      readonly clusterId: string;
      readonly id: MemberId;
      readonly index: number;
      readonly initialBase: SnapshotMeta;
    }
  /** Members with the node's name have these incarnations, which it must list to replace them. */
  | { readonly kind: "lost"; readonly lost: readonly string[] }
  /** Redirect to the leader at this address. */
  | { readonly kind: "redirect"; readonly address: string }
  /** No decision yet, for example because there is no leader. */
  /** `isJoining` means that the responder has no cluster either, and waits to join one. */
  | { readonly kind: "wait"; readonly reason?: string; readonly isJoining?: true }
  | { readonly kind: "rejected"; readonly reason: string };

export function encodeJoinRequest(request: JoinRequest): Uint8Array {
  return encodeJson({ ...request, protocol: PEER_PROTOCOL });
}

export function decodeJoinRequest(bytes: Uint8Array): JoinRequest | undefined {
  const { record, replaces, lost, featureLevel, isDiscovered, clusterId, isLedgerStale } = decodeFields(bytes);
  const member = decodeApplicantRecord(record, true);
  if (member === undefined || !isFeatureLevel(featureLevel) || !isListOf(lost, MEMBERS_MAX, isText)) return undefined;
  if (clusterId !== undefined && !isMemberId(clusterId)) return undefined;
  return {
    record: member,
    replaces: replaces === true,
    lost,
    featureLevel,
    ...(isDiscovered === true ? { isDiscovered } : {}),
    ...(clusterId === undefined ? {} : { clusterId }),
    ...(isLedgerStale === true ? { isLedgerStale } : {}),
  };
}

export function encodeMembershipQuery(query: MembershipQuery): Uint8Array {
  return encodeJson({ kind: "membership", ...query });
}

export function decodeMembershipQuery(bytes: Uint8Array): MembershipQuery | undefined {
  const { kind, clusterId, memberId, joinedIndex, peerAddress } = decodeFields(bytes);
  if (kind !== "membership" || !isMemberId(clusterId) || !isMemberId(memberId) || !isCount(joinedIndex)) return undefined;
  return peerAddress === "" || (isText(peerAddress) && areDialable(peerAddress))
    ? { clusterId, memberId, joinedIndex, peerAddress }
    : undefined;
}

/** A question about an ID, to which any response but an explicit yes means no. */
export interface YesNoQuery {
  encode(id: string): Uint8Array;
  /** Returns the ID in question. */
  decode(bytes: Uint8Array): string | undefined;
  respond(isYes: boolean): Uint8Array;
  isYes(response: Uint8Array): boolean;
}

function yesNoQuery(kind: string, idField: string, responseField: string): YesNoQuery {
  return {
    encode: (id) => encodeJson({ kind, [idField]: id }),
    decode: (bytes) => {
      const { kind: actual, [idField]: id } = decodeFields(bytes);
      return actual === kind && isMemberId(id) ? id : undefined;
    },
    respond: (isYes) => encodeJson({ [responseField]: isYes }),
    isYes: (response) => decodeFields(response)[responseField] === true,
  };
}

/** Asks whether a cluster has a leader, on behalf of a replica that would otherwise replace it. */
export const leaderQuery: YesNoQuery = yesNoQuery("leader", "clusterId", "hasLeader");
/** Asks whether the node at an address is a member of a cluster other than this one. */
export const otherClusterQuery: YesNoQuery = yesNoQuery("cluster", "clusterId", "isOther");
/** Asks whether the node at an address runs on the data directory with this incarnation, or on a copy of it. */
export const twinQuery: YesNoQuery = yesNoQuery("twin", "incarnation", "isTwin");

/** `leader` is included only for a member that accepts no connections, because the leader cannot contact it. */
export function encodeMembershipResponse(isRemoved: boolean, leader?: PeerAddress): Uint8Array {
  return encodeJson({ isRemoved, leader });
}

export function decodeMembershipResponse(bytes: Uint8Array): { readonly isRemoved: boolean; readonly leader?: PeerAddress } {
  const { isRemoved, leader } = decodeFields(bytes);
  const { id, address } = parsedFields(leader);
  return { isRemoved: isRemoved === true, ...(isMemberId(id) && areDialable(address) ? { leader: { id, address } } : {}) };
}

/** Decodes the record that a non-member sends about itself, which has no client addresses. */
export function decodeApplicantRecord(record: unknown, mayOnlyDial = false): MemberRecord | undefined {
  const { id, name, peerAddress, incarnation, promotable } = parsedFields(record);
  if (!isMemberName(name) || typeof peerAddress !== "string") return undefined;
  const isDialOnly = mayOnlyDial && peerAddress === "" && promotable === false;
  if (!isDialOnly && (!isText(peerAddress) || parseMemberEndpoints(peerAddress) === undefined)) return undefined;
  if (!isMemberId(id) || !isMemberId(incarnation) || typeof promotable !== "boolean") return undefined;
  const member: MemberRecord = { id, name, peerAddress, clientAddresses: [], incarnation, promotable };
  return isMemberRecord(member) ? member : undefined;
}

export function encodeJoinResponse(response: JoinResponse): Uint8Array {
  return encodeJson(response);
}

export function decodeJoinResponse(bytes: Uint8Array): JoinResponse | undefined {
  const { kind, clusterId, id, index, initialBase, address, reason, lost, isJoining } = decodeFields(bytes);
  if (kind === "lost") return isListOf(lost, MEMBERS_MAX, isText) ? { kind, lost } : undefined;
  if (kind === "wait") return isText(reason) ? { kind, reason } : isJoining === true ? { kind, isJoining } : { kind };
  if (kind === "redirect") return isText(address) ? { kind, address } : undefined;
  if (kind === "rejected") return isText(reason) ? { kind, reason } : undefined;
  const meta = parseSnapshotMeta(initialBase);
  if (kind !== "joined" || meta === undefined || !isMemberId(clusterId) || !isMemberId(id) || !Number.isSafeInteger(index))
    return undefined;
  return { kind, clusterId, id, index: index as number, initialBase: meta };
}

/** Returns whether the value is a string of 1 to 1,000 characters. */
export function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "" && value.length <= JOIN_TEXT_LENGTH_MAX;
}

/** Returns the fields of a JSON object, or none for any other input. */
export function decodeFields(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...decodeJson(bytes) };
}
