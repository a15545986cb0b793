/** The types of `d-engine/raft`: a node that runs a state machine of its user. */
import type { OpenStateMachine } from "../node/context/state-machine.ts";
import type { ModuleRef } from "../storage/records/record-store.ts";
import type { Bytes, CallOptions, ClusterId, ReadOptions } from "./kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Members } from "./cluster.ts";
import type { EngineState, LeaderInfo } from "./engine.ts";
import type { EngineOptions, LimitOptions } from "./options/engine-options.ts";

/** The options of `read()`. They mean the same as for an engine's reads. */
export type QueryOptions = Omit<ReadOptions, "revision" | "minRevision">;

/** The answer to a command. */
export interface Proposed {
  /** The index of its entry in the log. Other commands may share the entry. */
  readonly index: number;
  /** The answer of the state machine on this node. It belongs to the caller. */
  readonly answer: Bytes;
}

/**
 * A running node. It keeps the process alive, as a server does; unref() ends that. It installs no
 * signal handlers.
 */
export interface RaftNode {
  readonly name: string;
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly state: EngineState;
  stateChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<EngineState>;
  /**
   * Resolves with the state machine's answer, when a majority has the command on disk and this
   * node has applied it. You can call it on any node. Commands of one tick travel together, and
   * each gets its own answer. A command has at most `limits.requestBytesMax`.
   */
  propose(command: Uint8Array, options?: CallOptions): Promise<Proposed>;
  /**
   * Returns the state machine's answer to a query. With "linearizable", the default, the state has
   * every command that was answered before this call. "lease" promises the same while the leader's
   * lease holds, and needs no round. "eventual" uses what this node has applied. Rejects with
   * INVALID_ARGUMENT if the machine throws.
   */
  read(query: Uint8Array, options?: QueryOptions): Promise<Bytes>;
  /**
   * Resolves when a leader of the current term has committed an entry. Other calls wait for that
   * by themselves, so this is for health checks.
   */
  waitReady(options?: CallOptions): Promise<LeaderInfo>;
  /**
   * Says whether this node is Raft's leader, as it last heard. Never use it to decide "I am the
   * only one".
   */
  isLeader(): boolean;
  leader(): LeaderInfo | undefined;
  leaderChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<LeaderInfo | undefined>;
  members(options?: CallOptions): Promise<Members>;
  /** Returns what the application can answer at /livez and /readyz. */
  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] };
  ref(): this;
  unref(): this;
  /** Hands leadership over first. Settles within `closeTimeoutMs`. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

type LimitsOfRaftNode = Pick<LimitOptions, "requestBytesMax" | "pendingCallsMax">;

/** The options of Engine.open, without those that only key-value data have. */
export type RaftNodeOptions = Omit<EngineOptions, "limits" | "store" | "history" | "thread" | "audit"> & {
  readonly limits?: LimitsOfRaftNode | undefined;
} & (
    | {
        /**
         * By default the machine runs in the node's own thread ("worker"). The application's
         * loaders, environment and objects are not there.
         */
        readonly thread?: "worker" | undefined;
        /**
         * A module whose default export opens the machine (OpenStateMachine). It is a file: URL or
         * an absolute path.
         */
        readonly stateMachine: ModuleRef;
      }
    | { readonly thread: "inline"; readonly stateMachine: ModuleRef | OpenStateMachine<void> }
  );
