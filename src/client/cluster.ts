/** Defines what a client can learn about its cluster, and what an operator can do with it. */
import type { Bytes, Revision, ClusterId, CallOptions } from "./kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { CertificateStatus, FeatureLevelState } from "../node/context/boundary.ts";
import type { LimitStatus } from "./auth.ts";

export type { CertificateStatus, FeatureLevelState } from "../node/context/boundary.ts";

export interface Member {
  readonly id: MemberId;
  /** It is empty for a member that was added and has not started yet. */
  readonly name: string;
  /** The address for other members. It is empty for a cluster of one that listens nowhere. */
  readonly peerAddress: string;
  /**
   * The URLs for clients, as the member's front ends last told them. They stay while the member is
   * down. The list is empty if the member has never served clients.
   */
  readonly clientAddresses: readonly string[];
  readonly role: "voter" | "learner";
  /** Says that this learner will become a voter when it has caught up. */
  readonly promotable: boolean;
}

export interface Members {
  readonly members: readonly Member[];
  readonly leader: MemberId | undefined;
  /** The place of the configuration in the log. It rises with each change. */
  readonly index: number;
}

/** A member that an operator adds before it starts. */
export interface NewMember {
  /** Where others will reach it: "host:port". */
  readonly peerAddress: string;
  /** The default is "voter". */
  readonly role?: "voter" | "learner" | undefined;
}

/** The calls that change who leads and who takes part. */
export interface Cluster {
  /**
   * Makes the member `to` the leader, or the voter that has most of the log. You can call it on
   * any member. Resolves when this node follows the new leader and that leader has committed an
   * entry. If `to` leads already, it resolves at once.
   *
   * Writes wait meanwhile. That takes a few milliseconds, or an election timeout if the target
   * does not answer.
   *
   * REFUSED means that nothing was changed: there is no such voter, it does not answer, or it is
   * too far behind. TIMEOUT means that it did not take over in time, and has `mayHaveApplied`.
   * OVERLOADED means that 64 others are waiting.
   */
  moveLeader(to?: MemberId, options?: CallOptions): Promise<void>;
  /**
   * Adds a member that has not started yet. Resolves with it when that is committed. The first node
   * that joins from `peerAddress` becomes this member. Until then it is a learner without a name. A
   * "voter" votes as soon as it has caught up, also if the number of voters is even then.
   *
   * Nodes can also join without this call. It is needed where links have no certificates, and the
   * new member runs on another machine.
   *
   * You can make the same call again. REFUSED means that another member has the address.
   */
  add(member: NewMember, options?: CallOptions): Promise<Member>;
  /**
   * Removes a member for good. Its id is never used again. Resolves with the members when that is
   * committed. You can call it on any member, and again if you do not know whether it has worked.
   *
   * REFUSED means that nothing was changed. The cluster refuses what could cost it its majority:
   * more than half of the voters that remain must answer. TIMEOUT has `mayHaveApplied` if a leader
   * was asked.
   */
  remove(id: MemberId, options?: CallOptions): Promise<Members>;
  /** Makes a learner a voter. REFUSED also means that it has not caught up. */
  promote(id: MemberId, options?: CallOptions): Promise<Members>;
  /** Makes a voter a learner. It is not promoted again by itself. */
  demote(id: MemberId, options?: CallOptions): Promise<Members>;
  /**
   * Lets the learner `by` take the place of the member `id`, which is removed in the same step. So
   * there are never fewer voters than before.
   */
  replace(id: MemberId, by: MemberId, options?: CallOptions): Promise<Members>;
  /**
   * Lets a member whose data are wrong (state `corrupt`) fetch everything from the leader. Resolves
   * when its data are right, or at once if they are. If that takes longer than the timeout, it goes
   * on, and you can call it again to wait.
   */
  repair(id: MemberId, options?: CallOptions): Promise<Members>;
  /**
   * Tells all members at which address they reach the member `id`: "host:port", or several with
   * commas between them. A member that starts with another `peer.advertise` does this by itself.
   * REFUSED also means that another member has the address.
   */
  updateAddress(id: MemberId, peerAddress: string, options?: CallOptions): Promise<Members>;
  /**
   * Finishes an upgrade: from now on the cluster uses what is new in the version that all members
   * run, and no member can go back to an older one. Resolves with the feature level of the cluster.
   * You can call it on any member, and again. If there is nothing to finish, it changes nothing.
   *
   * REFUSED means that nothing was changed: a member runs an older version, or cannot be reached.
   * Without this call, the upgrade finishes by itself (`finishUpgradeAfterMs`).
   */
  finishUpgrade(options?: CallOptions): Promise<number>;
}

/**
 * The state of the node that was asked. It needs no majority, and says nothing about the other
 * members.
 */
export interface Status {
  /** The version of this package. */
  readonly version: string;
  readonly clusterId: ClusterId;
  readonly memberId: MemberId;
  readonly role: "leader" | "follower" | "candidate" | "learner";
  /** The leader as this node last heard. */
  readonly leader: MemberId | undefined;
  readonly term: number;
  readonly commitIndex: number;
  readonly lastApplied: number;
  /** The newest revision that this node has applied. */
  readonly revision: Revision;
  /** The first revision that can be read. */
  readonly compactRevision: Revision;
  readonly keys: number;
  /** The logical bytes of keys, values and history, which `limits.dataBytesMax` limits. */
  readonly dataBytes: number;
  readonly dataBytesMax: number;
  /**
   * The bytes of this node's files: log, record store and snapshots. It is 0 if the node has no
   * files.
   */
  readonly diskBytes: number;
  /**
   * It is false if a power cut can lose acknowledged writes, as with `unsafeNoFsync` and
   * "memory:".
   */
  readonly durable: boolean;
  /**
   * Contains "NOSPACE" while writes that make the data grow are refused, and "CORRUPT" while the data
   * of this member differ from those of the majority. Alarms end by themselves.
   */
  readonly alarms: readonly string[];
  /**
   * Why this node has no connection to other members, one text for each. For example "n2 at
   * 10.0.0.2:2380: nobody listens there (ECONNREFUSED)".
   */
  readonly linkProblems: readonly string[];
  /** Texts for people about the members, for example that only one disk counts. */
  readonly warnings: readonly string[];
  /** How far an upgrade to a newer version is. */
  readonly featureLevels: FeatureLevelState;
  /** The certificates that this process shows to other members and to clients. */
  readonly certificates: readonly CertificateStatus[];
  /** The limits of users and prefixes, with their use. A user without the role "root" sees only its own. */
  readonly limits: readonly LimitStatus[];
}

/** The calls for operators. */
export interface Maintenance {
  /** Rejects with UNAVAILABLE if the node has failed. */
  status(options?: CallOptions): Promise<Status>;
  /**
   * Deletes the history before `revision`, which itself stays readable. Rejects with COMPACTED if
   * history already begins there or later, and with FUTURE_REVISION if the revision does not exist
   * yet. History is also compacted automatically: see the option `history`.
   */
  compact(revision: Revision, options?: CallOptions): Promise<void>;
  /**
   * Yields everything at one revision as bytes with checksums. Engine.restore reads them. For
   * example: `await pipeline(engine.maintenance.backup(), createWriteStream(file))`.
   *
   * The backup has what this node has applied when you call it, and so every write that this node
   * has acknowledged. It needs no majority. To have every write that any member has acknowledged,
   * make a linearizable read first. Writes go on meanwhile.
   *
   * You can iterate it once. Leaving the loop ends it, and so does the signal. `timeoutMs` covers
   * the whole backup, and by default there is no limit. The node holds a few pieces of 128 KiB in
   * memory, and whatever is overwritten meanwhile. Errors: OVERLOADED beside four other backups,
   * and TIMEOUT if nothing was read for five minutes.
   */
  backup(options?: CallOptions): AsyncIterable<Bytes>;
  /**
   * Returns a hash of all keys with their values, revisions, versions and leases as of `revision`.
   * The default is the newest revision that this node has applied. The hash is equal on all
   * members, whatever history each holds. Only the node that is asked computes it. Rejects with
   * FUTURE_REVISION if the node has not applied the revision yet, and with COMPACTED if it is
   * gone. The hash finds members whose data differ. It does not protect against forgery.
   */
  hash(options?: CallOptions & { readonly revision?: Revision | undefined }): Promise<HashResult>;
  /**
   * Resolves if the alarm does not stand, and rejects with REFUSED if it does. Alarms end by
   * themselves.
   */
  disarm(alarm: string, options?: CallOptions): Promise<void>;
}

export interface HashResult {
  /** A number of 32 bits. */
  readonly hash: number;
  readonly revision: Revision;
  /** The first revision that can be read. */
  readonly compactRevision: Revision;
}
