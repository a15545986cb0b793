/** Types for `d-engine/raft`: a node that runs a custom state machine. */
import type { OpenStateMachine } from "../../node/context/state-machine.ts";
import type { ModuleRef } from "../../storage/records/record-store.ts";
import type { Bytes, CallOptions, ClusterId, ReadOptions } from "../../client/kv.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Members, EngineState, LeaderInfo } from "../../client/cluster.ts";
import type { EngineOptions, LimitOptions } from "../options/engine-options.ts";

/** Options for `read()`, with the same meaning as for an engine's reads. */
export type QueryOptions = Omit<ReadOptions, "revision" | "minRevision">;

/** The result of a command. */
export interface ProposeResult {
  /** The log index of the command's entry, which other commands may share. */
  readonly index: number;
  /** The local state machine's result. The caller owns the bytes. */
  readonly result: Bytes;
}

/**
 * A running node. Like a server, it keeps the process alive unless unref() is called. It installs
 * no signal handlers.
 */
export interface RaftNode {
  readonly name: string;
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly state: EngineState;
  watchState(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<EngineState>;
  /**
   * Resolves with the state machine's result once the command is durable on a quorum and applied on
   * this node. Can be called on any node. Commands from the same event-loop tick are batched, but
   * each gets its own result. A command is limited to `limits.maxRequestBytes`.
   */
  propose(command: Uint8Array, options?: CallOptions): Promise<ProposeResult>;
  /**
   * Runs a query against the state machine. With "linearizable" (the default), the state reflects
   * every command that completed before this call. "lease" gives the same guarantee without a round
   * trip while the leader's lease is valid. "eventual" uses whatever this node has applied. Rejects
   * with INVALID_ARGUMENT if the state machine throws.
   */
  read(query: Uint8Array, options?: QueryOptions): Promise<Bytes>;
  /**
   * Resolves once a leader has committed an entry in the current term. Other calls wait for this
   * automatically, so it is meant for health checks.
   */
  waitReady(options?: CallOptions): Promise<LeaderInfo>;
  /** Returns whether this node last knew itself to be the Raft leader. Never use it for mutual exclusion. */
  isLeader(): boolean;
  leader(): LeaderInfo | undefined;
  watchLeader(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<LeaderInfo | undefined>;
  listMembers(options?: CallOptions): Promise<Members>;
  /** Returns liveness and readiness, for the application's /livez and /readyz endpoints. */
  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] };
  ref(): this;
  unref(): this;
  /** Transfers leadership, then closes the node. Settles within `closeTimeoutMs`. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

type RaftNodeLimits = Pick<LimitOptions, "maxRequestBytes" | "maxPendingCalls">;

/** The options of Engine.open, minus those specific to the key-value store. */
export type RaftNodeOptions = Omit<
  EngineOptions,
  | "limits"
  | "recordStore"
  | "history"
  | "thread"
  | "audit"
  | "backup"
  | "exclusive"
  | "leaseTtlMs"
  | "releaseOnExit"
  | "buildStep"
  | "discovery"
  | "abandonCluster"
  | "restoreTo"
  | "ifQuorumLost"
  | "signal"
> & {
  readonly limits?: RaftNodeLimits | undefined;
} & (
    | {
        /**
         * By default the state machine runs on the node's own thread ("worker"), without access to
         * the application's loaders, environment or objects.
         */
        readonly thread?: "worker" | undefined;
        /**
         * A module, given as a file: URL or absolute path, whose default export opens the state
         * machine (OpenStateMachine).
         */
        readonly stateMachine: ModuleRef;
      }
    | { readonly thread: "inline"; readonly stateMachine: ModuleRef | OpenStateMachine<void> }
  );
