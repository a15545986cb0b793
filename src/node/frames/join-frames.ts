/**
 * The question of a node that wants to join a cluster, and its answers. They are JSON. Decoding
 * never throws, and returns undefined for anything malformed.
 */
import { decodeJson, encodeJson } from "../../host/text.ts";
import { isFeatureLevel, isMemberId, isMemberName, isMemberRecord, MEMBERS_MAX } from "../../core/raft/configuration-codec.ts";
import type { MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { parseMemberPlaces } from "../../host/address.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { checkMeta } from "./peer-frames.ts";

export interface JoinQuestion {
  /** The configuration is to have this record of the node. */
  readonly record: MemberRecord;
  /** Says which kind of state the node wants to replicate, as in Identity. */
  readonly state: "user" | undefined;
  /** The node may take the place of a member of its name whose disk is gone. */
  readonly replaces: boolean;
  /**
   * The incarnations of the members of its name, as the leader has told them. They are the disks
   * that the node takes the place of.
   */
  readonly lost: readonly string[];
  /** The highest feature level that the node knows. */
  readonly featureLevel: number;
}

export type JoinAnswer =
  /**
   * The node is a member since the configuration at `index`. Its log begins with `founding`. `id` is
   * another one than the node has drawn if an operator had added the member before.
   */
  | {
      readonly kind: "joined";
      readonly clusterId: string;
      readonly id: MemberId;
      readonly index: number;
      readonly founding: SnapshotMeta;
    }
  /**
   * The members of the node's name have these incarnations. If it is to take their place, it must
   * name them.
   */
  | { readonly kind: "lost"; readonly lost: readonly string[] }
  /** The leader is at this address. */
  | { readonly kind: "ask"; readonly address: string }
  /** Nothing is decided yet, for example because there is no leader. */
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

/** Reads what a node that is no member yet says of itself. It has no addresses for clients. */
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

/** Tells whether the value is a text of 1 to 1,000 characters. */
export function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "" && value.length <= TEXT_LENGTH_MAX;
}

/** Returns the fields of a JSON object. Anything else has none. */
export function decodeFields(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...decodeJson(bytes) };
}
