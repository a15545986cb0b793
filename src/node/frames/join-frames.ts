/**
 * The JSON request and responses for joining a cluster. Decoders never throw and return undefined
 * for malformed input.
 */
import { decodeJson, encodeJson } from "../../host/text.ts";
import { isFeatureLevel, isMemberId, isMemberName, isMemberRecord, MEMBERS_MAX } from "../../core/raft/configuration-codec.ts";
import type { MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { parseMemberPlaces } from "../../host/address.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { checkMeta } from "./peer-frames.ts";

export interface JoinQuestion {
  /** The node's record for the configuration. */
  readonly record: MemberRecord;
  /** The kind of state that the node wants to replicate, as in Identity. */
  readonly state: "user" | undefined;
  /** Whether the node may replace a member of the same name that has lost its disk. */
  readonly replaces: boolean;
  /**
   * Incarnations of the members with the same name, as reported by the leader. These are the disks
   * that the node replaces.
   */
  readonly lost: readonly string[];
  /** The highest feature level that the node supports. */
  readonly featureLevel: number;
}

export type JoinAnswer =
  /**
   * The node is a member as of the configuration at `index`, and its log starts from `founding`.
   * `id` differs from the one that the node generated if an operator added the member beforehand.
   */
  | {
      readonly kind: "joined";
      readonly clusterId: string;
      readonly id: MemberId;
      readonly index: number;
      readonly founding: SnapshotMeta;
    }
  /** Members with the node's name have these incarnations, which it must list to replace them. */
  | { readonly kind: "lost"; readonly lost: readonly string[] }
  /** Redirect to the leader at this address. */
  | { readonly kind: "ask"; readonly address: string }
  /** No decision yet, for example because there is no leader. */
  | { readonly kind: "wait"; readonly reason?: string }
  | { readonly kind: "refused"; readonly reason: string };

const TEXT_LENGTH_MAX = 1_000;

export function encodeJoinQuestion(question: JoinQuestion): Uint8Array {
  return encodeJson(question);
}

export function decodeJoinQuestion(bytes: Uint8Array): JoinQuestion | undefined {
  const { record, state, replaces, lost, featureLevel } = decodeFields(bytes);
  const known = decodeRecord(record);
  if (known === undefined || !isFeatureLevel(featureLevel) || !isLost(lost) || (state !== undefined && state !== "user"))
    return undefined;
  return { record: known, state, replaces: replaces === true, lost, featureLevel };
}

/** Decodes the record that a non-member sends about itself, which has no client addresses. */
export function decodeRecord(record: unknown): MemberRecord | undefined {
  if (typeof record !== "object" || record === null) return undefined;
  const { id, name, peerAddress, incarnation, promotable } = record as Readonly<Record<string, unknown>>;
  if (!isMemberName(name) || !isText(peerAddress) || parseMemberPlaces(peerAddress) === undefined) return undefined;
  if (!isMemberId(id) || !isMemberId(incarnation) || typeof promotable !== "boolean") return undefined;
  const known: MemberRecord = { id, name, peerAddress, clientAddresses: [], incarnation, promotable };
  return isMemberRecord(known) ? known : undefined;
}

export function encodeJoinAnswer(answer: JoinAnswer): Uint8Array {
  return encodeJson(answer);
}

export function decodeJoinAnswer(bytes: Uint8Array): JoinAnswer | undefined {
  const { kind, clusterId, id, index, founding, address, reason, lost } = decodeFields(bytes);
  if (kind === "lost") return isLost(lost) ? { kind, lost } : undefined;
  if (kind === "wait") return isText(reason) ? { kind, reason } : { kind };
  if (kind === "ask") return isText(address) ? { kind, address } : undefined;
  if (kind === "refused") return isText(reason) ? { kind, reason } : undefined;
  const meta = checkMeta(founding);
  if (kind !== "joined" || meta === undefined || !isMemberId(clusterId) || !isMemberId(id) || !Number.isSafeInteger(index))
    return undefined;
  return { kind, clusterId, id, index: index as number, founding: meta };
}

function isLost(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.length <= MEMBERS_MAX && value.every(isText);
}

/** Returns whether the value is a string of 1 to 1,000 characters. */
export function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "" && value.length <= TEXT_LENGTH_MAX;
}

/** Returns the fields of a JSON object, or none for any other input. */
export function decodeFields(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...decodeJson(bytes) };
}
