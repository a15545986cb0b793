/** The public interface of the embedded engine: a running node that is also a client of its cluster. */
import type { CallOptions, ClusterId } from "../client/kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Client } from "../client/client.ts";
import type { LeaderInfo, EngineState } from "../client/cluster.ts";

export interface CloseOptions {
  readonly leave?: boolean | undefined;
}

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
   * directory cannot be reused after leaving. Of several processes that share the directory, only
   * the last to close leaves.
   *
   * With `discovery`, `leave` defaults to true, the directory can be reused, and the last replica seals the backup.
   */
  close(options?: CloseOptions): Promise<void>;
  ref(): this;
  unref(): this;
}
