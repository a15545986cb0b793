/** The public interface of the embedded engine: a running node that is also a client of its cluster. */
import type { AnyEngineError, EngineError } from "../errors.ts";
import type { CallOptions, ClusterId } from "./kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Client } from "./client.ts";
/** The Raft leader, as last known to this node. */
export interface LeaderInfo {
  readonly id: MemberId;
  readonly term: number;
  readonly clientAddresses: readonly string[];
}

export interface CloseOptions {
  readonly leave?: boolean | undefined;
}

/** The state of a node. */
export type EngineState =
  | {
      readonly kind: "starting";
      readonly phase: "locking" | "replaying" | "loading" | "joining" | "catchingUp";
      readonly progress: number;
    }
  | { readonly kind: "ready" }
  /** No leader with a quorum is known. Eventual reads still work. */
  | { readonly kind: "noQuorum" }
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
  | { readonly kind: "removed" }
  | { readonly kind: "closed" };

/**
 * A running node that is also a client of its cluster. Like a server, it keeps the process alive
 * unless unref() is called. It installs no signal handlers.
 */
export interface Engine extends Client {
  readonly name: string;
  readonly memberId: MemberId;
  /** A random ID. Empty until the cluster is bootstrapped or a joining node has become a member. */
  readonly clusterId: ClusterId;
  readonly state: EngineState;
  stateChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<EngineState>;
  /**
   * Resolves once a leader has committed an entry in the current term. Other calls wait for this
   * automatically, so it is meant for health checks.
   */
  waitReady(options?: CallOptions): Promise<LeaderInfo>;
  /**
   * Returns whether this node last knew itself to be the Raft leader. Suitable for load balancers
   * and dashboards, but never for mutual exclusion.
   */
  isLeader(): boolean;
  leader(): LeaderInfo | undefined;
  leaderChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<LeaderInfo | undefined>;
  /** Returns liveness and readiness, for the application's /livez and /readyz endpoints. */
  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] };
  /**
   * Returns this member's metrics in the Prometheus text format. They include no process metrics,
   * so you can append them to your own registry's output. Never rejects.
   */
  metrics(): Promise<string>;
  /**
   * Returns a client restricted to this user's permissions, whether or not auth is enabled, for use
   * by a plugin or request handler. It guards against mistakes, not against malicious code in the
   * process. A nonexistent user has no roles. Closing the client closes only what it created.
   */
  as(user: string): Client;
  /**
   * With `leave`, the member first leaves the cluster permanently, which may take an additional
   * `closeTimeoutMs`. If the others would lose quorum, it stays a member and logs why. The data
   * directory cannot be reused after leaving.
   */
  close(options?: CloseOptions): Promise<void>;
  ref(): this;
  unref(): this;
}
