/** The embedded engine as its users see it: a running node, and a client of its cluster. */
import type { AnyEngineError, EngineError } from "../errors.ts";
import type { CallOptions, ClusterId } from "./kv.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Client } from "./client.ts";
/** Raft's leader, as this node last heard. */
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
  /** No leader is known that a majority answers. Eventual reads still work. */
  | { readonly kind: "noQuorum" }
  | { readonly kind: "full"; readonly error: EngineError<"NO_SPACE"> }
  /**
   * A majority has other data than this member. Its calls reject with UNAVAILABLE until it is
   * repaired (`cluster.repair`). The others go on.
   */
  | { readonly kind: "corrupt" }
  /**
   * The disk has failed or a file is corrupt. The application can go on. When the cause is mended,
   * close the engine and open it again.
   */
  | { readonly kind: "failed"; readonly error: AnyEngineError }
  | { readonly kind: "removed" }
  | { readonly kind: "closed" };

/**
 * A running node, and a client of its cluster. It keeps the process alive, as a server does;
 * unref() ends that. It installs no signal handlers.
 */
export interface Engine extends Client {
  readonly name: string;
  readonly memberId: MemberId;
  /** A random id. It is empty until the cluster is founded, or until a node that joins is a member. */
  readonly clusterId: ClusterId;
  readonly state: EngineState;
  stateChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<EngineState>;
  /**
   * Resolves when a leader of the current term has committed an entry. Other calls wait for that
   * by themselves, so this is for health checks.
   */
  waitReady(options?: CallOptions): Promise<LeaderInfo>;
  /**
   * Says whether this node is Raft's leader, as it last heard. Use it for load balancers and
   * dashboards. Never use it to decide "I am the only one".
   */
  isLeader(): boolean;
  leader(): LeaderInfo | undefined;
  leaderChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<LeaderInfo | undefined>;
  /** Returns what the application can answer at /livez and /readyz. */
  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] };
  /**
   * Returns the metrics of this member in the text format of Prometheus. None of them is about the
   * process, so you can append the text to that of your own registry. It never rejects.
   */
  metrics(): Promise<string>;
  /**
   * Returns a client that has only the rights of this user, whether auth is on or off. Hand it to a
   * plugin or a request. It guards against mistakes, not against hostile code in the process. A user
   * that does not exist has no role. Closing the client ends only what it made.
   */
  as(user: string): Client;
  /**
   * With `leave`, the member first leaves its cluster for good, if the others keep a majority. That
   * may take `closeTimeoutMs` more. Otherwise the log says why it stays a member. Its directory
   * cannot be used again after it has left.
   */
  close(options?: CloseOptions): Promise<void>;
  ref(): this;
  unref(): this;
}
