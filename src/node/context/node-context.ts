/**
 * The view that a node's components have of the node. Its values change between iterations, so
 * components read them on demand and never cache them.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { Storage } from "../../storage/storage.ts";
import type { Lane, Transport } from "../../transport/transport.ts";
import type { Recovery } from "../../protocol/ledger-messages.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type { Environment } from "./environment.ts";

import type { NodeOptions } from "./node-options.ts";
import type { ReplicatedState, StateHost } from "./replicated-state.ts";

export type LifecyclePhase = "open" | "closing" | "failed" | "closed";

export interface NodeContext {
  readonly environment: Environment;
  readonly options: NodeOptions;
  readonly storage: Storage;
  readonly state: ReplicatedState;
  readonly bootId: number;
  readonly identity: Identity;
  readonly phase: LifecyclePhase;
  /** The cause of the "failed" phase. */
  readonly failure: EngineError | undefined;
  /** Undefined before bootstrap and after the node has stopped. */
  readonly raft: Raft | undefined;
  /** Undefined if the node has no peer connections, and after it has stopped. */
  readonly transport: Transport | undefined;
  /** Sends a message to the caller, batched with the rest of this iteration's output. */
  readonly post: (message: FromNode) => void;
  readonly log: StateHost["log"];
  /** Sends a frame to a member. Returns false if the connection is down or its send buffer is full. */
  readonly send: (to: MemberId, lane: Lane, frame: readonly Uint8Array[]) => boolean;
  /** Schedules an iteration in which every component runs. */
  readonly wake: () => void;
  /** Runs a function in the next iteration. For events that occur between iterations. */
  readonly defer: (callback: () => void) => void;
  /** Stops the node, but not the process, and reports the error. */
  readonly fail: (error: EngineError) => void;
}

export interface Identity {
  /** A random ID. A member that loses its disk gets a new one. */
  readonly memberId: string;
  readonly name: string;
  /**
   * A random ID chosen at bootstrap, or empty until this member learns it. While the member is
   * "pending", another bootstrap may still replace it.
   */
  readonly clusterId: string;
  /** A random ID generated with the data directory. */
  readonly incarnation: string;
  /** The bootstrap list. Undefined if the cluster started with this node alone. */
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  /**
   * A "bootstrapping" member has no configuration yet. A "pending" member has persisted the initial
   * configuration but does not know whether all others have. A "joining" node is not yet a member
   * and does not know its cluster. An "active" member participates normally.
   */
  readonly phase: "bootstrapping" | "pending" | "joining" | "active";
  /** The initial configuration, once known. */
  readonly initialBase: SnapshotMeta | undefined;
  /**
   * For a member that joined, the index of a configuration that includes it. Its absence from
   * earlier configurations does not mean that it was removed.
   */
  readonly joinedIndex?: number | undefined;
  /**
   * The peer address that this member last advertised. `isConfigured` is whether it came from the
   * options, and `isLocal` whether it was a local IP address. The configuration may list a different
   * one, such as a name from the bootstrap list or an address set by an operator.
   */
  readonly advertised?: { readonly address: string; readonly isConfigured: boolean; readonly isLocal: boolean } | undefined;
  /**
   * If this member was removed, the addresses of the remaining members, which it contacts to
   * rejoin. Otherwise undefined.
   */
  readonly removedFrom?: readonly string[] | undefined;
  /**
   * Why this member must never run again: its directory is a copy, or a claim in the bucket that it relied on
   * names another member.
   */
  readonly superseded?: string | undefined;
  /** Why the log is known not to be its cluster's. The directory then counts as corrupt. */
  readonly contradiction?: string | undefined;
  /** The cluster ID that a lone member had before its directory was copied (copied-directory.ts). */
  readonly formerClusterId?: string | undefined;
  /** This member has diverged from the majority, and serves nothing until it is repaired. */
  readonly isDiverged?: true | undefined;
  /**
   * Set if auth was enabled in this member's last known state. After a restart, it then serves no
   * clients until it has caught up.
   */
  readonly hasAuth?: true | undefined;
  /** The election timeout on which this member based its promises not to vote (election-timeout-record.ts). */
  readonly electionTimeoutMs?: number | undefined;
  /** The backup that the cluster was restored from. Undefined if it started empty. */
  readonly restored?: RestoredBackup | undefined;
  /**
   * The generation for which discovery prepared this directory. Its cluster may start only after this member has claimed the
   * generation in the ledger.
   */
  readonly generation?: number | undefined;
  /** Set if that generation replaces a cluster that had vanished. */
  readonly recovery?: Recovery | undefined;
  /** The epoch of the discovery bucket in which that generation was prepared. */
  readonly epoch?: string | undefined;
}

/** A backup, as known to all members restored from it. */
export interface RestoredBackup {
  /** Digest of the backup's bytes and of the modifications made to them. */
  readonly digest: string;
  /**
   * The log starts at the backup's last entry. Lease and session IDs derive from entries, so this
   * keeps them unique.
   */
  readonly index: number;
  /**
   * Set if the revision derives from the time (start-revision.ts). It is not part of the digest, and rises,
   * together with `index`, until the members have agreed on it.
   */
  readonly startRevision?: number | undefined;
  /** The reading from which the lease clock resumes. */
  readonly clockMs: number;
  /** The backup's feature level, at which the cluster starts. */
  readonly featureLevel: number;
  /**
   * Set if the state came from a surviving member of a cluster that lost its quorum, and not from a backup: that cluster's ID.
   */
  readonly lostCluster?: string | undefined;
}
