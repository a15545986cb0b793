/**
 * The question that members ask each other until their cluster is founded, and its answers
 * (members/founding.ts). They are JSON. Decoding never throws, and returns undefined for anything
 * malformed.
 */
import { isFeatureLevel, isMemberId } from "../../core/raft/configuration-codec.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { encodeJson } from "../../host/text.ts";
import { decodeFields, decodeRecord, isText } from "./join-frames.ts";
import { checkMeta } from "./peer-frames.ts";

export interface FoundingQuestion {
  /** The founding configuration is to have this record of the member that asks. */
  readonly member: MemberRecord;
  /** A digest of its founding list. Members with the same digest mean the same cluster. */
  readonly list: string;
  /** A digest of its bootstrap token, if it has one. */
  readonly token?: string | undefined;
  /** The digest of the backup that it begins with, if there is one. */
  readonly backup?: string | undefined;
  /** The highest feature level that it knows (core/levels.ts). */
  readonly featureLevel: number;
  /** The cluster that it waits for, as a text for people. */
  readonly waitsFor: string;
  /** The id of the cluster whose founding it has on its disk, if there is one. */
  readonly holds?: string | undefined;
}

export type FoundingAnswer =
  /** The member waits too, and has nothing to say. */
  | { readonly kind: "wait" }
  /** The founder proposes to found this cluster. */
  | { readonly kind: "propose"; readonly clusterId: string; readonly founding: SnapshotMeta }
  /** The founding that the asker holds is in force. */
  | { readonly kind: "active"; readonly clusterId: string }
  /**
   * The member has a cluster that knows the asker with another data directory, or knows it no more.
   * `isLed` says that the cluster has a leader, and so a majority of its present members.
   */
  | { readonly kind: "lost"; readonly reason: string; readonly isLed: boolean }
  /** The member has another cluster, or waits for another one. */
  | { readonly kind: "other"; readonly reason: string };

export function encodeFoundingQuestion(question: FoundingQuestion): Uint8Array {
  return encodeJson(question);
}

export function decodeFoundingQuestion(bytes: Uint8Array): FoundingQuestion | undefined {
  const { member, list, token, backup, featureLevel, waitsFor, holds } = decodeFields(bytes);
  const record = decodeRecord(member);
  if (record === undefined || !isMemberId(list) || !isFeatureLevel(featureLevel) || !isText(waitsFor)) return undefined;
  if ((backup !== undefined && !isText(backup)) || (holds !== undefined && !isMemberId(holds))) return undefined;
  if (token !== undefined && !isMemberId(token)) return undefined;
  return { member: record, list, ...(token === undefined ? {} : { token }), backup, featureLevel, waitsFor, holds };
}

export function encodeFoundingAnswer(answer: FoundingAnswer): Uint8Array {
  return encodeJson(answer);
}

export function decodeFoundingAnswer(bytes: Uint8Array): FoundingAnswer | undefined {
  const { kind, clusterId, founding, reason, isLed } = decodeFields(bytes);
  if (kind === "wait") return { kind };
  if (kind === "lost") return isText(reason) ? { kind, reason, isLed: isLed === true } : undefined;
  if (kind === "other") return isText(reason) ? { kind, reason } : undefined;
  if (!isMemberId(clusterId)) return undefined;
  if (kind === "active") return { kind, clusterId };
  const meta = checkMeta(founding);
  return kind === "propose" && meta !== undefined ? { kind, clusterId, founding: meta } : undefined;
}
