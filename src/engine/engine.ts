/** The public interface of the embedded engine: a running node that is also a client of its cluster. */
import type { CallOptions, ClusterId } from "../client/kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { CloseOptions, ShutdownHandler, ShutdownServer } from "../client/background-work.ts";
import type { Client, MemberFeatures } from "../client/client.ts";
import type { LeaderInfo, EngineState } from "../client/cluster.ts";

export interface EngineCloseOptions extends CloseOptions {
  /** Leaves the cluster permanently, for scaling down. Defaults to true only with `discovery`. */
  readonly leave?: boolean | undefined;
}

/**
 * A running node that is also a client of its cluster. Its pending calls, background work, held locks, watches and
 * subscriptions keep the process alive. An idle engine does so only if it was given `bootstrap`, `join` or `peer`, and no
 * `discovery`, because its peers depend on it. It installs signal handlers only with `handleSignals`.
 *
 * It has all methods of `Client`, such as `Client.put`, `Client.withLock` and `Client.schedule`.
 */
export interface Engine extends Client, MemberFeatures {
  /** This member's name. */
  readonly name: string;
  /** This member's ID, which is stored in its data directory. */
  readonly memberId: MemberId;
  /** A random ID. Empty until the cluster is bootstrapped or a joining node has become a member. */
  readonly clusterId: ClusterId;
  /** The node's current state. Disk failures appear here. */
  readonly state: EngineState;
  /**
   * Yields the current state, then each change, until the engine closes. A slow consumer sees only the latest.
   * Like every stream, it throws ABORTED when the signal aborts.
   */
  watchState(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<EngineState>;
  /**
   * Resolves with the leader once this member serves. It waits without limit unless `timeoutMs` is set, as register(), view()
   * and background work do. A read or a write waits only until its own timeout, so call this first if the other members may
   * start later. Rejects with TIMEOUT, ABORTED, CLOSED, or UNAVAILABLE if the node has failed or was removed.
   */
  waitReady(options?: CallOptions): Promise<LeaderInfo>;
  /**
   * Returns whether leader() is this member. Suitable for load balancers and dashboards, but never for mutual exclusion,
   * because a deposed leader learns of that late. Use whileLeader() for work.
   */
  isLeader(): boolean;
  /** Returns the last Raft leader known to this member. A member names itself only once it serves. */
  leader(): LeaderInfo | undefined;
  /** Yields the result of leader(), first the current one and then each change. A slow consumer sees only the latest. */
  watchLeader(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<LeaderInfo | undefined>;
  /**
   * Returns liveness and readiness, for the application's /livez and /readyz endpoints. `live` is false if the node
   * has failed or is closed. `ready` means that a call would succeed: the node and its leader hear each other, and it applies
   * writes without a stall. It stays true for up to a second of a leadership transfer, or of a takeover from a pair's replica
   * that has exited, and for up to five while another process takes over a shared directory.
   * It is false from the start of a shutdown, while calls still work. So it is for a moment while a new
   * replica with `discovery` waits for its vote, or for ten seconds if it is the first of a new release.
   * `reasons` explains why it is not ready, and lists unreachable members and a failing discovery store, which leave it ready.
   *
   * A full store is listed too, but leaves the node ready, because reads and deletes still work. Only a follower whose
   * disk is full while the cluster accepts writes is not ready.
   */
  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] };
  /**
   * Returns this member's metrics in the Prometheus text format. They include no process metrics,
   * so you can append them to your own registry's output. Never rejects.
   */
  metrics(): Promise<string>;
  /**
   * Returns a client restricted to this user's permissions, whether or not auth is enabled, for use by a plugin or
   * request handler. It guards against mistakes, not against malicious code in the process. A nonexistent user has
   * no roles. Closing the client closes only what it created. Even its eventual reads go through the node.
   */
  as(user: string): Client;
  /**
   * Registers what to stop when a signal stops the process, but not on close(). A server stops accepting connections at once.
   * Functions run after its requests and the running jobs have finished, or the grace period has ended. They run one at a time,
   * the last registered first, while the engine still serves. Their errors are printed, and do not prevent closing.
   *
   * If the application handles the signal itself, the functions run only if its handler lets the event loop empty, or sends the
   * signal again. Throws INVALID_ARGUMENT unless the engine was opened with `handleSignals`.
   *
   * @example
   * engine.onShutdown(app.listen(8080));
   * engine.onShutdown(() => pool.end());
   */
  onShutdown(target: ShutdownServer | ShutdownHandler): void;
  /**
   * Shuts down gracefully, within `closeTimeoutMs`. Idempotent. Rejects only with INVALID_ARGUMENT, or if leaving or
   * sealing fails.
   *
   * First it closes background work and locks, as `Client.close` describes. Then it transfers leadership,
   * ends watches, and rejects pending calls with CLOSED, so await or handle those.
   *
   * With `leave: true`, the member first leaves the cluster permanently. If it cannot, for example because it is the only voter
   * or the others would lose quorum, the engine still closes, and close() rejects with UNAVAILABLE (`notLeft`).
   * A member that has left can rejoin with the same directory only with `ifWiped: "replace"`.
   * Of several processes that share the directory, only the last to close leaves.
   *
   * With `discovery`, a replica leaves by default, and then only logs a failure. Its directory can be reused.
   * The last replica seals the backup.
   * If it fails to, the engine still closes, and close() rejects with UNAVAILABLE (`unsealed`).
   * The next start then needs this directory.
   */
  close(options?: EngineCloseOptions): Promise<void>;
  /** Keeps the process alive even while the engine is idle. That is the default with `bootstrap`, `join` or `peer`. */
  ref(): this;
  /** Lets the process exit despite idle background work, watches and subscriptions. Pending calls still keep it alive. */
  unref(): this;
}
