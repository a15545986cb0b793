/**
 * The options of a node. They are checked, complete and plain data, so that they can go to another
 * thread.
 */
import type { Consistency } from "./boundary.ts";
import type { ModuleRef } from "../../storage/records/record-store.ts";
import type { LinkSecurity } from "../../transport/peer-tls.ts";

export interface PeerListener {
  readonly listen: string;
  readonly advertise: string;
  /** It is false if nobody has said where others reach this node. Then it is where it listens. */
  readonly isAdvertised: boolean;
  readonly tls: LinkSecurity | undefined;
}

export interface NodeOptions {
  /** An absolute path, or undefined for a node that keeps everything in memory. */
  readonly directory: string | undefined;
  /**
   * An empty name stands for the one that the directory has already, or for defaultName in a new
   * directory.
   */
  readonly name: string;
  readonly defaultName: string;
  readonly peer: PeerListener | undefined;
  /**
   * The names and peer addresses of all founding members, this one included. Undefined for a
   * cluster of this node alone.
   */
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  readonly bootstrapToken?: string | undefined;
  /**
   * The addresses of members whose cluster this node joins. It is empty for a node that founds one.
   */
  readonly join: readonly string[];
  /** It is true if a node that joins does not want to become a voter. */
  readonly staysLearner: boolean;
  /** It is true if this node may take the place of a member of its name whose disk is gone. */
  readonly replacesLostDisk: boolean;
  /** A leader acts when it has missed a voter, or a learner, for so long (upkeep.ts). */
  readonly replaceAfterMs: number;
  readonly removeAfterMs: number;
  /** The voter with the highest priority leads (leading/priorities.ts). */
  readonly priority: number;
  /** How long all members must have known a higher feature level before it rises by itself. */
  readonly finishUpgradeAfterMs: number;
  readonly unsafeNoFsync: boolean;
  /** How long to wait for another process that has the directory open. */
  readonly waitForDirMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly consistency: Consistency;
  /** How much history this node keeps while it leads: see HistoryRules. */
  readonly historyMs: number;
  readonly historyRevisionsMin: number;
  readonly historyRevisionsMax: number;
  readonly historyBytesMax: number;
  /**
   * The quota by which this node judges what it proposes: logical bytes, history included, and the
   * number of keys.
   */
  readonly dataBytesMax: number;
  readonly keysMax: number;
  /**
   * Bounds two things: the log entries that stay in memory, and the entries of a leader that are
   * not settled yet (see RaftLimits).
   */
  readonly logMemoryBytesMax: number;
  /**
   * How many bytes of log may follow while the record store is written. Beyond that, a leader
   * proposes nothing until the store is written.
   */
  readonly storeLagBytesMax: number;
  /** Bytes of all writes that wait or are under way. */
  readonly pendingBytesMax: number;
  readonly requestBytesMax: number;
  readonly watchersMax: number;
  /** Bytes that the results of one entry may have. Default: ANSWER_BYTES_MAX. */
  readonly answerBytesMax?: number;
  /**
   * A new snapshot is made when the log behind the last one is longer than this, and longer than
   * that snapshot.
   */
  readonly snapshotLogBytesMin: number;
  readonly logSegmentBytes: number;
  /**
   * The most records that one turn applies, and reads, whatever time is left. Simulations need it,
   * because no virtual time passes within a turn.
   */
  readonly turnRecordsMax?: number;
  /** How often members compare their data. Simulations have no ten minutes. */
  readonly dataCheckMs?: number;
  /**
   * Watches are told a revision as a whole up to this many events. Simulations lower it, because
   * their revisions are small.
   */
  readonly watchPartEvents?: number;
  /**
   * Where the key-value data are kept: in this package's own record store, in that of a module, or
   * in memory with snapshots.
   */
  readonly store: "segments" | "memory" | (ModuleRef & { readonly module: string });
  /**
   * A user's own state machine instead of the key-value data. Its module is "" if the environment
   * brings a function.
   */
  readonly stateMachine: StateMachineModule | undefined;
  /** The domains that are tried behind a peer's name that has no dot. */
  readonly searchDomains: readonly string[];
}

/** A module, and the options with which its default export is called. */
export interface StateMachineModule {
  /** A URL that import() accepts. */
  readonly module: string;
  readonly options: unknown;
}
