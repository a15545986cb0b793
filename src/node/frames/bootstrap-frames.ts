/**
 * The JSON request and responses that members exchange until their cluster is bootstrapped
 * (membership/formation/bootstrap.ts). Decoders never throw and return undefined for malformed input.
 */
import { isCount } from "../../core/count.ts";
import { isStartRevision } from "../../core/kv/snapshots/bootstrap-state.ts";
import { isFeatureLevel, isMemberId } from "../../core/raft/configuration-codec.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { encodeJson } from "../../host/text.ts";
import { decodeFields, decodeApplicantRecord, isText } from "./join-frames.ts";
import { parseSnapshotMeta } from "./peer-frames.ts";

export interface BootstrapRequest {
  /** The requester's record for the initial configuration. */
  readonly member: MemberRecord;
  /** Digest of its bootstrap list. Members with the same digest intend the same cluster. */
  readonly list: string;
  /** A digest of its bootstrap token, if it has one. */
  readonly token?: string | undefined;
  /** Digest of the backup that it is restoring, if any. */
  readonly backup?: string | undefined;
  /** The lowest revision at which its backup may start, if the members have to agree on one. */
  readonly startRevision?: number | undefined;
  /** Its version of the peer protocol, or 0 if it names none. */
  readonly protocol: number;
  /** The highest feature level that it supports (core/feature-levels.ts). */
  readonly featureLevel: number;
  /** Human-readable description of the cluster that it is waiting for. */
  readonly waitsFor: string;
  /** ID of the cluster whose initial configuration it has persisted, if any. */
  readonly holds?: string | undefined;
}

export type BootstrapResponse =
  /** The responder is also waiting and has nothing to report. */
  | { readonly kind: "wait" }
  /** The bootstrapping member proposes this cluster. */
  | {
      readonly kind: "propose";
      readonly clusterId: string;
      readonly initialBase: SnapshotMeta;
      readonly startRevision?: number | undefined;
    }
  /** The initial configuration that the requester holds is in effect. */
  | { readonly kind: "active"; readonly clusterId: string }
  /**
   * The responder's cluster knows the requester with a different data directory, or no longer knows
   * it. `hasLeader` means that the cluster has a leader, and thus a quorum of its current members.
   */
  | { readonly kind: "lost"; readonly reason: string; readonly hasLeader: boolean }
  /** The responder belongs to, or is waiting for, a different cluster. */
  | { readonly kind: "other"; readonly reason: string };

export function encodeBootstrapRequest(request: BootstrapRequest): Uint8Array {
  return encodeJson(request);
}

export function decodeBootstrapRequest(bytes: Uint8Array): BootstrapRequest | undefined {
  const { member, list, token, backup, startRevision, protocol = 0, featureLevel, waitsFor, holds } = decodeFields(bytes);
  const record = decodeApplicantRecord(member);
  if (record === undefined || !isMemberId(list) || !isFeatureLevel(featureLevel) || !isText(waitsFor)) return undefined;
  if ((backup !== undefined && !isText(backup)) || (holds !== undefined && !isMemberId(holds))) return undefined;
  if (!isCount(protocol) || (token !== undefined && !isMemberId(token))) return undefined;
  const start = decodeStart(startRevision);
  return (
    start && {
      member: record,
      list,
      ...(token === undefined ? {} : { token }),
      backup,
      ...start,
      protocol,
      featureLevel,
      waitsFor,
      holds,
    }
  );
}

function decodeStart(startRevision: unknown): { readonly startRevision?: number } | undefined {
  if (startRevision === undefined) return {};
  return typeof startRevision === "number" && Number.isInteger(startRevision) && isStartRevision(startRevision)
    ? { startRevision }
    : undefined;
}

export function encodeBootstrapResponse(response: BootstrapResponse): Uint8Array {
  return encodeJson(response);
}

export function decodeBootstrapResponse(bytes: Uint8Array): BootstrapResponse | undefined {
  const { kind, clusterId, initialBase, startRevision, reason, hasLeader } = decodeFields(bytes);
  if (kind === "wait") return { kind };
  if (kind === "lost") return isText(reason) ? { kind, reason, hasLeader: hasLeader === true } : undefined;
  if (kind === "other") return isText(reason) ? { kind, reason } : undefined;
  if (!isMemberId(clusterId)) return undefined;
  if (kind === "active") return { kind, clusterId };
  const meta = parseSnapshotMeta(initialBase);
  const start = decodeStart(startRevision);
  return kind === "propose" && meta !== undefined && start !== undefined
    ? { kind, clusterId, initialBase: meta, ...start }
    : undefined;
}
