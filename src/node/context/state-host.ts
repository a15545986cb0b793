/** What the key-value state (data/kv-state.ts) and the node's other components exchange. */
import type { ReadCall, AuthStaleness, FromNode } from "../../protocol/messages.ts";
import type { CallHandlers, CallKind } from "../../protocol/call-table.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";

/** A batch that the state itself wants proposed. Its header is not yet written. */
export interface StateBatch {
  readonly record: Uint8Array;
  readonly commands: number;
  /** Minimum number of bytes that applying it frees. */
  readonly bytes: number;
}

/** The calls that the node serves itself. */
export type NodeCall =
  | "write"
  | "members"
  | "announce"
  | "reloadPeerTls"
  | "certificates"
  | "moveLeader"
  | "changeMember"
  | "inspect"
  | "diagnostics"
  | "threadReport"
  | "backupPosition"
  | "backupEntries"
  | "backupTail"
  | "backupReport"
  | "ledgerReport"
  | "seekVote"
  | "prepareToStop"
  | "attach"
  | "cancel"
  | "close";

/** Handlers for the calls that a state serves. Calls without a handler are rejected. */
export type StateHandlers = Partial<CallHandlers<Exclude<CallKind, NodeCall>>>;

/** The interface through which a state calls its node. */
export interface StateHost {
  post(message: FromNode): void;
  log(level: "info" | "warn" | "error", message: string, fields: Readonly<Record<string, string | number | boolean>>): void;
  /**
   * Calls `serve` once this node has applied everything that the call's consistency requires, or
   * else fails the call.
   */
  read(call: ReadCall, now: number, serve: () => void): void;
  /** Proposes an internal write, now or as soon as there is a leader. */
  write(write: InternalWrite): void;
  /**
   * Returns this member's reading of the lease clock, which a leader stamps on the entries that it
   * proposes.
   */
  leaseClock(): number;
  /** Returns the cluster's feature level according to this member's log. */
  featureLevel(): number;
  /** Empty until the cluster has been bootstrapped. */
  clusterId(): string;
  /** Returns how stale this member's auth store may have been at startup. */
  authStaleness(): AuthStaleness;
  saveAuthEnabled(isEnabled: boolean): void;
}

export interface SnapshotSource {
  /**
   * Returns up to `maxBytes` bytes, possibly none for now, or undefined at the end. They are valid until
   * the next call.
   */
  read(maxBytes: number): Uint8Array | undefined;
  /** Stops reading, so that the pinned revision can be freed. */
  cancel(): void;
}

/** How a batch's results are delivered. The fields are documented on the "write" call in protocol/messages.ts. */
export interface ResultDelivery {
  readonly isWide: boolean;
  readonly isRelayed: boolean;
}

/** Allows local reads of leased records once `index` is applied, while both clocks are before their limits (read-leases.ts). */
export interface ReadLease {
  readonly index: number;
  readonly until: number;
  readonly wallUntil: number;
}

/** The entries that no read under a lease can miss: those up to `index`, except a few that wait for a client. */
export interface Coverage {
  readonly index: number;
  readonly except: readonly number[];
}
