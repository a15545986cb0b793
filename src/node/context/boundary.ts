/**
 * The messages between a caller's thread and the node's thread. They are plain data. Frequent calls
 * are packed into one buffer for each tick of the caller's event loop; rare calls are objects. Both
 * directions are bounded: calls by `pendingCallsMax`, and the events of watches by credit in bytes.
 */
// oxlint-disable-next-line no-restricted-imports -- a type alone
import type { MessagePort } from "node:worker_threads";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import type { UserQuota } from "../../core/kv/accounts/user-quota.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import type { LeaseIds } from "../../core/kv/reads/lease-reads.ts";
import type { KeyInterval } from "../../core/bytes.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { SharedTableGrowth, SharedTableHandle } from "../../core/kv/table/shared-reader.ts";
import type { WireError } from "../../errors.ts";
import type { BackupDescription } from "../../storage/backup/format.ts";
import type { CallTimes } from "../../core/time-histogram.ts";
import type { TlsConfig } from "../../transport/peer-tls.ts";
import type { PeerTraffic } from "../../transport/transport.ts";
import type { AccountLimit } from "../../core/kv/accounts/account-limits.ts";

export type Consistency = "linearizable" | "lease" | "eventual";

/** As `stalenessMsMax`, this accepts any local state, even before a restarted node has caught up. */
export const ANY_STALENESS: number = Number.MAX_SAFE_INTEGER;

/**
 * Names one call, or one batch of calls that are answered together. An id is never used twice while
 * the node is open.
 */
export type CallId = number;

export type ToNode =
  /**
   * `record` is a command batch with free space for its headers. The node may write to it from now
   * on. `inSessions` says that the caller has numbered the commands itself, in a session of its
   * own. Then it may send the same batch again, here or to another member, and it is applied once.
   * An urgent batch, such as the renewal of a lease, leaves before all that is not urgent.
   */
  | {
      readonly kind: "write";
      readonly call: CallId;
      readonly record: Uint8Array;
      readonly commands: number;
      readonly timeoutMs: number;
      readonly inSessions?: boolean | undefined;
      readonly isUrgent?: boolean | undefined;
      /** An administrator changes accounts. Such a batch keeps its place, but has reserved capacity. */
      readonly isOfAccounts?: boolean | undefined;
      /** The batch has a wide command (core/kv/commands/wide-commands.ts). */
      readonly isWide?: boolean | undefined;
      /** The results go to a remote client, which reads their omitted values at its own pace. */
      readonly isRelayed?: boolean | undefined;
    }
  | {
      readonly kind: "read";
      readonly call: CallId;
      readonly reads: Uint8Array;
      readonly count: number;
      /** The revision to read at. 0 means the present one. */
      readonly revision: number;
      /** Reads the values that a write's result has omitted: for each key, the version with this modRevision. */
      readonly modRevisions?: readonly number[] | undefined;
      readonly consistency: Consistency;
      readonly minRevision: number;
      /**
       * Only with "eventual". The answer contains every write that was acknowledged at least this
       * many milliseconds before the call.
       */
      readonly stalenessMsMax?: number | undefined;
      readonly timeoutMs: number;
    }
  /**
   * A packed transaction that only reads. It is answered by "written", because its results are
   * packed like those of a transaction that writes.
   */
  | {
      readonly kind: "readTxn";
      readonly call: CallId;
      readonly txn: Uint8Array;
      /** A longer answer is refused. 0 means that only the node's own bound counts. */
      readonly bytesMax: number;
      readonly consistency: Consistency;
      readonly minRevision: number;
      readonly stalenessMsMax?: number | undefined;
      readonly timeoutMs: number;
    }
  | {
      readonly kind: "range";
      readonly call: CallId;
      readonly request: RangeRequest;
      /**
       * The answer ends behind this many bytes and says `more`. 0 means that only the node's own
       * bound counts.
       */
      readonly bytesMax: number;
      /** Both describe a page of a longer range: see RangeOptions. */
      readonly isCounted?: boolean | undefined;
      readonly skip?: number | undefined;
      readonly consistency: Consistency;
      readonly minRevision: number;
      readonly stalenessMsMax?: number | undefined;
      /**
       * Keeps the revision readable if the answer is cut, until this call is cancelled. The call's
       * id names the pin.
       */
      readonly pin: boolean;
      /** The call whose pin the range is read at. 0 means that there is none. */
      readonly pinned: CallId;
      /** Limits the pins of the user who asks. */
      readonly quota?: UserQuota | undefined;
      readonly timeoutMs: number;
    }
  /** Packed queries for a user's own state machine (user-machine/opaque-commands.ts). */
  | {
      readonly kind: "query";
      readonly call: CallId;
      readonly queries: Uint8Array;
      readonly count: number;
      readonly consistency: Consistency;
      readonly stalenessMsMax?: number | undefined;
      readonly minRevision: number;
      readonly timeoutMs: number;
    }
  | {
      readonly kind: "watch";
      readonly call: CallId;
      readonly interval: KeyInterval;
      readonly fromRevision: number | undefined;
      readonly initial: boolean;
      readonly prevKv: boolean;
      readonly only: "puts" | "deletes" | undefined;
      readonly onGap: "throw" | "reset";
      readonly progressMs: number;
      readonly creditBytes: number;
    }
  /** Allows each of these watches to be sent so many more bytes. */
  | { readonly kind: "watchCredit"; readonly watches: ArrayLike<number>; readonly bytes: ArrayLike<number> }
  | { readonly kind: "watchProgress"; readonly watch: CallId }
  /**
   * The thread that `reader` belongs to has looked at so many bytes of answers to its reads and
   * writes. It is not answered.
   */
  | { readonly kind: "taken"; readonly reader: CallId; readonly bytes: number }
  /**
   * The caller has no more use for what it began under this id. A call is not answered, and a write
   * that was not proposed yet is dropped. A watch, a backup, the renewal of a lease and the pin of
   * a range end.
   */
  | { readonly kind: "cancel"; readonly call: CallId }
  | { readonly kind: "members"; readonly call: CallId; readonly timeoutMs: number }
  /** Tells where clients reach this member from now on. It is not answered. */
  | { readonly kind: "announce"; readonly clientAddresses: readonly string[] }
  /**
   * Gives the certificates that links between members show from their next connection on. It is not
   * answered.
   */
  | { readonly kind: "renewLinks"; readonly tls: TlsConfig }
  /**
   * Tells how the certificates of this process stand, for everybody who inspects the node. It is
   * not answered.
   */
  | {
      readonly kind: "certificates";
      readonly certificates: readonly CertificateStatus[];
      readonly peerPortWarning?: string | undefined;
    }
  /** Asks for another leader. If `to` is undefined, the member whose log is furthest is to lead. */
  | { readonly kind: "moveLeader"; readonly call: CallId; readonly to: string | undefined; readonly timeoutMs: number }
  /**
   * Asks the leader to remove, promote or demote a member, or to raise the feature level. If that
   * level is 0, the node puts the newest in its place that any member knows.
   */
  | { readonly kind: "changeMember"; readonly call: CallId; readonly change: ClusterChange; readonly timeoutMs: number }
  /** Asks for the ids of all leases. */
  | {
      readonly kind: "leases";
      readonly call: CallId;
      readonly consistency: Consistency;
      readonly minRevision: number;
      readonly timeoutMs: number;
    }
  | {
      readonly kind: "lease";
      readonly call: CallId;
      /** The lease's id: 16 lower-case hex digits. */
      readonly lease: string;
      readonly keys: boolean;
      readonly consistency: Consistency;
      readonly minRevision: number;
      readonly timeoutMs: number;
    }
  /**
   * Renews this lease from now on, until the call is cancelled. data/lease-deadline.ts explains
   * `slot`, and data/application-pulse.ts explains `pulse`.
   */
  | {
      readonly kind: "keep";
      readonly call: CallId;
      readonly lease: string;
      readonly ttlMs: number;
      /**
       * When the request left whose answer came last: the grant, or a renewal. In the node's clock.
       */
      readonly sentAt: number;
      readonly appLagMsMax: number;
      readonly slot: SharedArrayBuffer;
      readonly pulse: SharedArrayBuffer;
      /** The renewals are judged as this caller's. Without it, they are the application's. */
      readonly caller?: Caller | undefined;
    }
  /** Asks for a copy of the accounts, and then for each change, until the call is cancelled. */
  | { readonly kind: "followAccounts"; readonly call: CallId }
  /** Asks whether auth is on, and for a list without passwords. It is a linearizable read. */
  | { readonly kind: "accounts"; readonly call: CallId; readonly list: "none" | "users" | "roles"; readonly timeoutMs: number }
  /** Asks who has written these revisions, as far as this node has applied them. */
  | { readonly kind: "authors"; readonly call: CallId; readonly revisions: readonly number[]; readonly timeoutMs: number }
  /** Asks how this node stands. Without `limitsOf`, the answer has no limits of users and prefixes. */
  | {
      readonly kind: "inspect";
      readonly call: CallId;
      readonly timeoutMs: number;
      readonly limitsOf?: "all" | { readonly user: string } | undefined;
    }
  /**
   * Asks for a hash over the key-value data at `revision`. 0 means the newest revision that this
   * node has applied.
   */
  | { readonly kind: "hash"; readonly call: CallId; readonly revision: number; readonly timeoutMs: number }
  /**
   * Asks for the next piece of a backup. `backup` 0 begins a new one, which this call's id names
   * from then on. Pieces come in the order in which they were asked for.
   */
  | { readonly kind: "backup"; readonly call: CallId; readonly backup: CallId; readonly timeoutMs: number }
  /**
   * Attaches a further thread, whose first id is `call`. The node answers with "opened" or
   * "failed".
   */
  | { readonly kind: "attach"; readonly call: CallId }
  /**
   * Closes the node if it comes from the thread that opened it. From another thread it ends that
   * thread's attachment.
   */
  | { readonly kind: "close"; readonly timeoutMs: number };

/**
 * A node that has just been opened applies its log again, and passes through earlier accounts on the
 * way. Until it has caught up, nobody may conclude from them that auth is off. "all": auth was on
 * when this member last knew. "data": the member is new, and knows nothing yet.
 */
export type AccountsDoubt = "all" | "data" | "none";

/** The node sends this news to each thread that follows the accounts. */
export type AccountsNews =
  /** `texts` are those of Accounts.copy(). They replace all that the thread had. */
  | { readonly kind: "copy"; readonly texts: readonly string[]; readonly doubt: AccountsDoubt }
  /** `ageMs` says how long ago the change was proposed. */
  | { readonly kind: "change"; readonly change: AccountChange; readonly caller: Caller | undefined; readonly ageMs: number }
  | { readonly kind: "caughtUp" };

export interface MembersState {
  readonly members: readonly (MemberRecord & { readonly role: "voter" | "learner" })[];
  readonly leader: string | undefined;
  readonly index: number;
  /** The feature level of the cluster (core/levels.ts). */
  readonly featureLevel: number;
}

/** The events of watches, as the node sends them. */
export type Watched = FromNode & { readonly kind: "watched" };

export type NodePhase = "locking" | "replaying" | "loading" | "joining" | "catchingUp";

export type NodeState =
  | { readonly kind: "starting"; readonly phase: NodePhase; readonly progress: number }
  | { readonly kind: "ready" }
  | { readonly kind: "noQuorum" }
  | { readonly kind: "full"; readonly error: WireError }
  | { readonly kind: "corrupt" }
  | { readonly kind: "failed"; readonly error: WireError }
  | { readonly kind: "removed" }
  | { readonly kind: "closed" };

/** A node reports this status whenever a part of it changes. */
export interface NodeStatus {
  readonly state: NodeState;
  readonly name: string;
  readonly memberId: string;
  readonly clusterId: string;
  readonly role: "leader" | "follower" | "candidate" | "learner";
  readonly term: number;
  readonly leader: string | undefined;
  /** It is true once the leader of this term has committed an entry, and this node knows it. */
  readonly ready: boolean;
  /** Whether the state is at least as new as any that this member served before it started. */
  readonly hasCaughtUp?: boolean;
  readonly members: MembersState;
  readonly durable: boolean;
  readonly listening: string | undefined;
  /** The address at which this member asks the others to find it. */
  readonly peerAddress: string | undefined;
  /** The other members that refuse what makes the data grow, as they have told this one. */
  readonly fullMembers: readonly string[];
  /** The other members whose data differ from those of the majority. */
  readonly corruptMembers: readonly string[];
  /**
   * Why there is no connection to other members, one text for each. For example "n2 at
   * 10.0.0.2:2380: nobody listens there (ECONNREFUSED)".
   */
  readonly linkProblems: readonly string[];
  /** The members that `linkProblems` describes. */
  readonly unreachableMembers?: readonly string[];
  /** Auth is on, as far as this member has applied the log. Calls are not judged by this. */
  readonly isAuthEnabled?: boolean;
}

/**
 * How a node stands, in more detail than its status. All values are from the turn in which it was
 * asked.
 */
export interface NodeInspection {
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly revision: number;
  /** The first revision that can be read. */
  readonly compactRevision: number;
  readonly keys: number;
  /** Logical bytes, history included. This is what the quota counts. */
  readonly dataBytes: number;
  readonly dataBytesMax: number;
  /** Bytes of the files of the log and of the state. */
  readonly diskBytes: number;
  readonly isFull: boolean;
  /** How many times a new leader was found since the node was opened. */
  readonly leaderChanges: number;
  /**
   * Batches of this node's callers: how many are under way, and how many were given up since the
   * node was opened.
   */
  readonly proposalsPending: number;
  readonly proposalsFailed: number;
  readonly watches: number;
  /** One for each member to which this one keeps a link. */
  readonly peers: readonly PeerTraffic[];
  /** It is undefined where there is no disk. */
  readonly diskTimes: { readonly sync: CallTimes; readonly commit: CallTimes } | undefined;
  readonly certificates: readonly CertificateStatus[];
  /** Says, while auth is on, that the port for members lets others in too. */
  readonly peerPortWarning: string | undefined;
  readonly featureLevels: FeatureLevelState;
  /** The names of the learners that do not catch up. Only a leader knows them. */
  readonly laggingLearners: readonly string[];
  /** The limits that the call has asked for. */
  readonly limits: readonly LimitInspection[];
}

/**
 * Holds what a member has counted for a limit. Operations count from when the limit was set, or
 * the member started.
 */
export interface LimitUse {
  readonly watches: number;
  readonly operations: number;
  readonly refusedOperations: number;
}

export interface LimitInspection extends AccountLimit {
  /** Both are undefined if the limit bounds neither, or while they are counted. */
  readonly keys: number | undefined;
  readonly bytes: number | undefined;
  /** Each is present only if its limit is set. */
  readonly held?: { readonly leases?: number; readonly sessions?: number };
  /** The node does not know this. The caller's thread adds it. */
  readonly use?: LimitUse;
}

/** How the feature level of the cluster stands, as one member knows it. */
export interface FeatureLevelState {
  /** The level of the cluster. */
  readonly cluster: number;
  /** The highest level that any member knows, as far as this one has heard. */
  readonly newest: number;
  /** The names of the members that do not know the newest level, or have not said so yet. */
  readonly heldBackBy: readonly string[];
}

/** A certificate that this member shows, and how it stands. */
export interface CertificateStatus {
  /** Says who is shown the certificate: the other members, or the clients of a server. */
  readonly use: "members" | "clients";
  /**
   * When the certificate expires, or the first authority that it rests on, in milliseconds since
   * 1970.
   */
  readonly expiresAtMs: number;
  /**
   * Why somebody should look after it. For example, it expires soon, or its new files are not
   * valid.
   */
  readonly warning: string | undefined;
}

export type FromNode =
  /**
   * `shared` is the memory from which callers' threads read without asking the node. A user's own
   * state machine has none.
   */
  | {
      readonly kind: "opened";
      readonly status: NodeStatus;
      readonly shared: SharedTableHandle | undefined;
      /** The first id of a further thread. */
      readonly firstCall?: CallId;
    }
  | { readonly kind: "openFailed"; readonly error: WireError }
  | { readonly kind: "status"; readonly status: NodeStatus }
  | { readonly kind: "shared"; readonly shared: SharedTableHandle }
  | { readonly kind: "sharedGrowth"; readonly growth: SharedTableGrowth }
  /** A line for the application's log. */
  | {
      readonly kind: "log";
      readonly level: "info" | "warn" | "error";
      readonly message: string;
      readonly fields: Readonly<Record<string, string | number | boolean>>;
    }
  | { readonly kind: "written"; readonly call: CallId; readonly results: Uint8Array }
  | { readonly kind: "answers"; readonly call: CallId; readonly answers: Uint8Array }
  /** `leftOut`: the reads that were not answered, packed, to be asked for again. */
  | { readonly kind: "read"; readonly call: CallId; readonly answers: Uint8Array; readonly leftOut?: Uint8Array }
  | {
      readonly kind: "range";
      readonly call: CallId;
      readonly kvs: Uint8Array;
      readonly returned: number;
      readonly count: number;
      readonly more: boolean;
      readonly revision: number;
    }
  | { readonly kind: "members"; readonly call: CallId; readonly members: MembersState }
  | { readonly kind: "accountsNews"; readonly call: CallId; readonly news: AccountsNews }
  | {
      readonly kind: "accounts";
      readonly call: CallId;
      readonly isEnabled: boolean;
      readonly revision: number;
      /** The listed users, as `{ user, roles }`, or roles, as `{ role, grants }`. Each is JSON. */
      readonly texts: readonly string[];
    }
  /** The name is empty where the author is no user, or is forgotten. */
  | { readonly kind: "authors"; readonly call: CallId; readonly authors: readonly string[] }
  /** Another member leads, as "moveLeader" has asked. */
  | { readonly kind: "moved"; readonly call: CallId }
  /** The members are as "changeMember" has asked. */
  | { readonly kind: "memberChanged"; readonly call: CallId }
  /** The leases that fall due first stand first. */
  | ({ readonly kind: "leases"; readonly call: CallId } & LeaseIds)
  | {
      readonly kind: "lease";
      readonly call: CallId;
      /**
       * The keys are packed as reads/lease-reads.ts says. There are none unless they were asked
       * for.
       */
      readonly found:
        | { readonly ttlMs: number; readonly remainingMs: number; readonly keys: Uint8Array; readonly count: number }
        | undefined;
    }
  | { readonly kind: "inspect"; readonly call: CallId; readonly inspection: NodeInspection }
  | {
      readonly kind: "hash";
      readonly call: CallId;
      readonly hash: number;
      readonly revision: number;
      /** The first revision that can be read. */
      readonly compactRevision: number;
    }
  /** `description` comes with the first piece, which has no bytes. `last` marks the end. */
  | {
      readonly kind: "backup";
      readonly call: CallId;
      readonly description: Omit<BackupDescription, "clusterId"> | undefined;
      readonly bytes: Uint8Array;
      readonly last: boolean;
    }
  /** The lease that this call keeps is gone, or can no longer be relied on. */
  | { readonly kind: "lost"; readonly call: CallId }
  | { readonly kind: "failed"; readonly call: CallId; readonly error: WireError }
  | { readonly kind: "watching"; readonly call: CallId; readonly revision: number }
  | {
      readonly kind: "watched";
      readonly call: CallId;
      readonly what: "events" | "progress" | "reset" | "ended";
      readonly revision: number;
      readonly bytes: Uint8Array;
      readonly count: number;
      readonly reason: "initial" | "compacted" | "restored" | undefined;
      /** Only with "ended": the first revision that can still be watched. */
      readonly compactRevision: number;
      /**
       * The next message of this watch continues this one (WatchOutput): a reset, or a revision,
       * comes in parts.
       */
      readonly more: boolean;
    }
  | { readonly kind: "closed" };

/**
 * Slots of shared memory. The node writes them, and callers' threads read them
 * (SharedTableReader.shared).
 */
export const SHARED_LEASE_UNTIL = 0;
export const SHARED_COMMIT_INDEX = 1;
export const SHARED_APPLIED_INDEX = 2;
/**
 * The wall clock minus the monotonic clock at the last turn. If the difference has changed, the
 * machine was suspended.
 */
export const SHARED_WALL_OFFSET = 3;
/** 1 while eventual reads may be served from shared memory. */
export const SHARED_OPEN = 4;
/** The version of the node's accounts. It rises before any later revision can be read. */
export const SHARED_ACCOUNTS_VERSION = 5;
/** 1 while the node leads a cluster that has no other member. It becomes 0 before another one hears anything. */
export const SHARED_ALONE = 6;

/** The caller's end of a boundary. Messages arrive in order, several at a time. */
export interface NodePort {
  post(messages: readonly ToNode[]): void;
  onMessages(receive: (messages: readonly FromNode[]) => void): void;
  /** Calls back once when the node's thread is gone, also after an orderly close. */
  onGone(gone: (reason: string | undefined) => void): void;
  ref(): void;
  unref(): void;
  /** Ends the thread, whatever it is doing. */
  terminate(): Promise<void>;
  /**
   * Returns a port for one more thread of this process (attached-port.ts). It is absent where the
   * node has no thread of its own.
   */
  attach?(): MessagePort;
  /** Returns the newest revision that was heard of. Only a port without shared memory has it. */
  revision?(): number;
}
