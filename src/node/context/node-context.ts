/**
 * The context is what the parts of a node see of the whole. Its values change from turn to turn,
 * so parts read them when they need them and keep no copies.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { Storage } from "../../storage/storage.ts";
import type { Lane, Transport } from "../../transport/transport.ts";
import type { FromNode } from "./boundary.ts";
import type { Environment } from "./environment.ts";

import type { NodeOptions } from "./node-options.ts";
import type { ReplicatedState } from "./replicated-state.ts";

export type LifePhase = "open" | "closing" | "failed" | "closed";

export interface NodeContext {
  readonly environment: Environment;
  readonly options: NodeOptions;
  readonly storage: Storage;
  readonly state: ReplicatedState;
  readonly bootId: number;
  readonly identity: Identity;
  readonly phase: LifePhase;
  /** Why the phase is "failed". */
  readonly failure: EngineError | undefined;
  /** It is undefined before the founding, and after the node has stopped. */
  readonly raft: Raft | undefined;
  /** It is undefined if this node has no links to others, and after it has stopped. */
  readonly transport: Transport | undefined;
  /** Sends a message to the caller, with the rest of this turn. */
  readonly post: (message: FromNode) => void;
  /**
   * Sends a frame to a member. Returns false if it was not taken, because there is no link or the
   * link is full.
   */
  readonly send: (to: MemberId, lane: Lane, frame: readonly Uint8Array[]) => boolean;
  /** Asks for a turn. */
  readonly wake: () => void;
  /** Runs a function as part of the next turn. It is for events from outside of a turn. */
  readonly later: (run: () => void) => void;
  /** Stops the node and reports the error. The process goes on. */
  readonly fail: (error: EngineError) => void;
}

export interface Identity {
  /** A random id. A member that has lost its disk gets another one. */
  readonly memberId: string;
  readonly name: string;
  /**
   * A random id, drawn when the cluster is founded. It is empty until this member knows it. While
   * the member is "pending", another founding may still replace it.
   */
  readonly clusterId: string;
  /** A random id, made together with the data directory. */
  readonly incarnation: string;
  /** The founding list. Undefined for a cluster that began with this node alone. */
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  /**
   * A member that is "founding" knows no configuration yet. One that is "pending" has the founding
   * configuration on its disk, but does not know whether all others have it. A node that is
   * "joining" is no member yet, and does not know its cluster. An "active" member takes part.
   */
  readonly phase: "founding" | "pending" | "joining" | "active";
  /** The founding configuration, as soon as it is known. */
  readonly founding: SnapshotMeta | undefined;
  /**
   * Says what the log replicates: a user's own state machine, or the key-value data if this is
   * undefined.
   */
  readonly state?: "user" | undefined;
  /**
   * For a member that has joined: the place of a configuration that names it. Earlier ones do not,
   * and that does not mean that it was removed.
   */
  readonly joinedIndex?: number | undefined;
  /**
   * The peer address that this member has told the others last. `isGiven` says whether its options
   * had named it, and `isOwn` whether its machine had that IP address.
   * The configuration may have another one for it, such as a name from the founding list, or what an
   * operator has set.
   */
  readonly advertised?: { readonly address: string; readonly isGiven: boolean; readonly isOwn: boolean } | undefined;
  /**
   * The addresses of the other members of the cluster that has removed this one. A node that joins
   * again asks them. Undefined for all others.
   */
  readonly removedFrom?: readonly string[] | undefined;
  /** A majority has other data than this member, which serves nothing until it is repaired. */
  readonly hasWrongData?: true | undefined;
  /** Auth was on when this member last knew. After a restart it serves nobody until it has caught up. */
  readonly hasAuth?: true | undefined;
  /** The backup that the cluster begins with. Undefined for a cluster that begins empty. */
  readonly restored?: RestoredBackup | undefined;
}

/** A backup, as all members know it that begin with it. */
export interface RestoredBackup {
  /** A digest of the backup's bytes, and of the changes that were made to them. */
  readonly digest: string;
  /**
   * The log begins at the last entry that the backup holds. Leases and sessions are named by
   * entries, so no name comes twice.
   */
  readonly index: number;
  /** The reading at which the lease clock goes on. */
  readonly clockMs: number;
  /** The feature level at which the backup was made. The cluster begins at it. */
  readonly featureLevel: number;
  /**
   * The id of a cluster whose majority was lost, if this is no backup but the state of one of its
   * members.
   */
  readonly lostCluster?: string | undefined;
}
