/** Types for cluster status, membership changes and maintenance. */
import type { BackupStatus, CertificateStatus } from "../protocol/diagnostics.ts";
export type { BackupStatus, CertificateStatus };
import type { Bytes, Revision, ClusterId, CallOptions } from "./kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { FeatureLevelState } from "../protocol/public-types.ts";
import type { Diagnostics, DiagnosticsOptions } from "./diagnostics.ts";
import type { LimitStatus } from "./auth.ts";
import type { AnyEngineError, EngineError } from "../errors.ts";

export type { FeatureLevelState } from "../protocol/public-types.ts";

export interface Member {
  readonly id: MemberId;
  /** Empty for a member that was added but has not started yet. */
  readonly name: string;
  /** The address that peers connect to. Empty for a single-member cluster with no peer listener. */
  readonly peerAddress: string;
  /**
   * The client URLs last advertised by the member's servers, retained while the member is down.
   * Empty if it has never served clients.
   */
  readonly clientAddresses: readonly string[];
  readonly role: "voter" | "learner";
  /** Whether this learner will be promoted to voter once it has caught up. */
  readonly promotable: boolean;
  /**
   * Whether the member responds to the leader or, while there is none, to the member that reports this. It turns
   * false two election timeouts after a failure, and true again after two of steady responses, or up to 32 if the member keeps
   * failing. It describes the member's node, which runs even while its application is blocked. Undefined against etcd.
   */
  readonly isAlive: boolean | undefined;
  /** Whether this member is the Raft leader. */
  readonly isLeader: boolean;
}

export interface Members {
  readonly members: readonly Member[];
  readonly leader: MemberId | undefined;
  /** The log index of this configuration. Increases with every change, but not with one of liveness or leadership. */
  readonly index: number;
}

/** A member to be added before it starts. */
export interface NewMember {
  /** The address that peers will connect to, as "host:port". */
  readonly peerAddress: string;
  /** Defaults to "voter". */
  readonly role?: "voter" | "learner" | undefined;
}

/**
 * Leadership and membership operations. They can be called on any member, and reject with OVERLOADED if 64 others
 * are pending. A member is too far behind to lead or be promoted if it lacks more than 1,000 entries. See
 * docs/cluster.md.
 */
export interface Cluster {
  /**
   * Transfers leadership to `to`, or by default to the most up-to-date voter. Can be called on any
   * member. Resolves once this node follows the new leader and that leader has committed an entry,
   * or immediately if `to` is already the leader.
   *
   * For an hour, the old leader then leads only if no other member can, whatever its priority. Moving the leadership back to it
   * ends that.
   *
   * Writes stall during the transfer: for a few milliseconds, or for an election timeout if the
   * target does not respond.
   *
   * Rejects with REJECTED, having changed nothing, if the target is not a voter, is unresponsive or
   * is too far behind; with TIMEOUT (`mayHaveApplied`) if it did not take over in time; and with
   * OVERLOADED if 64 other calls are waiting.
   */
  moveLeader(to?: MemberId, options?: CallOptions): Promise<void>;
  /**
   * Adds a member that has not started yet, and resolves with it once the change is committed. It
   * is an unnamed learner until the first node that joins from `peerAddress` claims it. A "voter"
   * is promoted as soon as it has caught up, even if that makes the number of voters even.
   *
   * Nodes can also join without this call. It is required when peer connections use no certificates
   * and the new member runs on another machine.
   *
   * Safe to retry. Rejects with REJECTED if another member has the address. Without certificates or a join key,
   * anyone who can reach the peer port and knows the address can claim it.
   */
  add(member: NewMember, options?: CallOptions): Promise<Member>;
  /**
   * Permanently removes a member; its ID is never reused. Resolves with the new membership once the
   * change is committed. Can be called on any member, and is safe to retry if the outcome is
   * unknown.
   *
   * REJECTED means that nothing changed. The cluster rejects a removal that risks quorum loss: more
   * than half of the remaining voters must be responsive. TIMEOUT has `mayHaveApplied` if the
   * request was sent to a leader.
   */
  remove(id: MemberId, options?: CallOptions): Promise<Members>;
  /** Promotes a learner to voter. Also rejects with REJECTED if it has not caught up. */
  promote(id: MemberId, options?: CallOptions): Promise<Members>;
  /** Demotes a voter to learner. It is not promoted again automatically. */
  demote(id: MemberId, options?: CallOptions): Promise<Members>;
  /** Replaces member `id` with the learner `replacementId` in a single step, so the number of voters never drops. */
  replace(id: MemberId, replacementId: MemberId, options?: CallOptions): Promise<Members>;
  /**
   * Resynchronizes a diverged member (state `corrupt`) from the leader. Resolves once its data is
   * correct, or immediately if it already is. On timeout the repair continues, and you can call
   * this again to keep waiting.
   */
  repair(id: MemberId, options?: CallOptions): Promise<Members>;
  /**
   * Updates the peer address of member `id` on all members: "host:port", or a comma-separated list.
   * A member that starts with a different `peer.advertise` does this automatically. Also rejects
   * with REJECTED if another member has the address.
   */
  updateAddress(id: MemberId, peerAddress: string, options?: CallOptions): Promise<Members>;
  /**
   * Finalizes a rolling upgrade: the cluster starts using the new features of the version that all
   * members run, and no member can be downgraded afterward. Resolves with the cluster's feature
   * level. Can be called on any member, and is a no-op if there is nothing to finalize.
   *
   * Rejects with REJECTED, having changed nothing, if a member runs an older version or is
   * unreachable. Without this call, the upgrade is finalized automatically
   * (`finishUpgradeAfterMs`).
   */
  finishUpgrade(options?: CallOptions): Promise<number>;
}

/** The local status of the responding node. It requires no quorum and says nothing about other members. */
export interface Status {
  /** The version of this package. */
  readonly version: string;
  readonly clusterId: ClusterId;
  readonly memberId: MemberId;
  readonly role: "leader" | "follower" | "candidate" | "learner";
  /** The last leader known to this node. */
  readonly leader: MemberId | undefined;
  readonly term: number;
  /** The highest committed log index. */
  readonly commitIndex: number;
  /** The highest log index that this node has applied. */
  readonly appliedIndex: number;
  /** The latest revision applied by this node. */
  readonly revision: Revision;
  /** The oldest readable revision. */
  readonly compactRevision: Revision;
  /**
   * An estimate of that revision's age at the time of the latest write, which is how far back watches
   * can resume. At most the time since the member started. Undefined against etcd.
   */
  readonly oldestRevisionAgeMs: number | undefined;
  readonly keys: number;
  /** Logical size of keys, values and history, as limited by `limits.maxDataBytes`. */
  readonly dataBytes: number;
  readonly maxDataBytes: number;
  /** Logical size of all caches, which `dataBytes` does not include. */
  readonly cacheBytes: number;
  /** Size of this node's files: WAL, record store and snapshots. 0 if it has no files. */
  readonly diskBytes: number;
  /**
   * The storage backend that holds this node's log and state: "segments", "sqlite", or a module's `name`, which defaults to its
   * URL. Undefined if the node has no files, and for etcd.
   */
  readonly recordStore: string | undefined;
  /** False if a power failure can lose acknowledged writes, as with `unsafeNoFsync` or "memory:". */
  readonly durable: boolean;
  /**
   * Contains "NOSPACE" while writes that grow the data are rejected, and "CORRUPT" while this
   * member's data diverges from the majority's. Alarms clear automatically.
   */
  readonly alarms: readonly string[];
  /**
   * One message for each peer that this node cannot connect to, for example "n2 at 10.0.0.2:2380:
   * connection refused (ECONNREFUSED)".
   */
  readonly peerProblems: readonly string[];
  /** Human-readable warnings about the membership, for example that durability depends on a single disk. */
  readonly warnings: readonly string[];
  /** Progress of a version upgrade. */
  readonly featureLevels: FeatureLevelState;
  /** The cluster's continuous backup. Absent if it has none. */
  readonly backup?: BackupStatus;
  /** The certificates that this process presents to peers and clients. */
  readonly certificates: readonly CertificateStatus[];
  /** Per-user and per-prefix limits with their usage. A user without the "root" role sees only their own. */
  readonly limits: readonly LimitStatus[];
}

/** Maintenance operations. Except for `compact`, they run on the responding node and need no quorum. */
export interface Maintenance {
  /** Rejects with UNAVAILABLE if the node has failed. */
  status(options?: CallOptions): Promise<Status>;
  /**
   * Returns the state and the last hour of every member: activity, events and slow requests. The responding member asks the
   * others directly, so it needs no quorum, and waits for them for less than a second. A member that does not respond has an
   * `error` instead of a `report`. When polling, pass `startAt` to leave out what you already have.
   *
   * With auth enabled, it requires the "root" role. Rejects with UNSUPPORTED against etcd, and with OVERLOADED if 32 other
   * calls are waiting for reports.
   *
   * @experimental
   */
  getDiagnostics(options?: DiagnosticsOptions): Promise<Diagnostics>;
  /**
   * Discards history before `revision`, which itself remains readable. Rejects with COMPACTED if
   * history already starts at or after it, and with FUTURE_REVISION if it does not exist yet.
   * History is also compacted automatically; see the `history` option.
   */
  compact(revision: Revision, options?: CallOptions): Promise<void>;
  /**
   * Streams a checksummed, point-in-time snapshot file in etcd's format, which Engine.restore and etcdutl
   * can read. For example: `await
   * pipeline(engine.maintenance.snapshot(), createWriteStream(file))`.
   *
   * The snapshot contains everything this node has applied at the time of the call, including every
   * write it has acknowledged. It requires no quorum and does not block writes. To include every
   * write acknowledged by any member, do a linearizable read first.
   *
   * The result can be iterated once. Breaking out of the loop or aborting the signal cancels the
   * snapshot. `timeoutMs` covers the whole snapshot and is unlimited by default. The node buffers a few
   * 128 KiB chunks and about 30 bytes per key, plus any data overwritten in the meantime. Fails with OVERLOADED if four other
   * snapshots are running, and with TIMEOUT if nothing is read for five minutes.
   */
  snapshot(options?: CallOptions): AsyncIterable<Bytes>;
  /**
   * Returns a hash of all keys with their values, revisions, versions and leases at `revision`,
   * which defaults to the latest one applied by this node. It is computed locally and is the same
   * on all members, however much history each retains. Rejects with FUTURE_REVISION if the node has
   * not applied the revision yet, and with COMPACTED if it was compacted. The hash detects
   * divergence but does not protect against tampering.
   */
  hash(options?: CallOptions & { readonly revision?: Revision | undefined }): Promise<HashResult>;
  /** Resolves if the alarm is not active, and rejects with REJECTED if it is. Alarms clear automatically. */
  disarm(alarm: string, options?: CallOptions): Promise<void>;
}

export interface HashResult {
  /** A 32-bit integer. */
  readonly hash: number;
  readonly revision: Revision;
  /** The oldest readable revision. */
  readonly compactRevision: Revision;
}

/** The Raft leader, as last known to this node. */
export interface LeaderInfo {
  readonly id: MemberId;
  readonly name: string;
  readonly term: number;
  readonly clientAddresses: readonly string[];
}

/** The state of a node. */
export type EngineState =
  /** Not ready yet. While "catchingUp", the node lacks data that was written while it was down. */
  | {
      readonly kind: "starting";
      readonly phase: "locking" | "replaying" | "loading" | "joining" | "catchingUp";
      readonly progress: number;
    }
  /** Serving all calls. */
  | { readonly kind: "ready" }
  /** No leader with a quorum is known. Eventual reads still work, if the node has caught up since it was opened. */
  | { readonly kind: "noQuorum" }
  /** Out of space. Only writes that grow the data are rejected, and the state clears automatically. */
  | { readonly kind: "full"; readonly error: EngineError<"NO_SPACE"> }
  /**
   * This member's data has diverged from the majority's. Its calls reject with UNAVAILABLE until it
   * is repaired (`cluster.repair`). Other members are unaffected.
   */
  | { readonly kind: "corrupt" }
  /**
   * The disk has failed or a file is corrupt. The application can keep running; once the cause is
   * fixed, close and reopen the engine.
   */
  | { readonly kind: "failed"; readonly error: AnyEngineError }
  /** Removed from the cluster, so every call rejects with UNAVAILABLE. Delete the directory, or rejoin with `ifWiped`. */
  | { readonly kind: "removed" }
  | { readonly kind: "closed" };
