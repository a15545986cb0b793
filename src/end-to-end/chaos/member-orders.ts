/** The orders that a run of faults sends to a member, and what the member tells by itself. */
import type { Consistency, EngineOptions } from "d-engine";
import type { OperationBody } from "../../testing/checkers/history.ts";
import type { WatchedBatch } from "../../testing/checkers/watch-checker.ts";
import type { FaultySetup } from "../faulty/worker.ts";
import type { CommonOrder, NodeProcess } from "../process-cluster.ts";

/** The argument of member-process.ts, as JSON. */
export interface MemberOptions {
  readonly engine: Omit<EngineOptions, "log">;
  /** Where the member serves etcd's clients. */
  readonly listen: string;
  /** The file that gets the messages of the engine's log. */
  readonly logFile: string;
  readonly faulty: FaultySetup;
}

export interface MemberStatus {
  readonly isLeader: boolean;
  readonly isReady: boolean;
  readonly state: string;
  /** Why the node has stopped by itself. */
  readonly failure: { readonly code: string; readonly message: string } | undefined;
}

/** The members as the cluster names them. */
export interface SeenMembers {
  readonly members: readonly { readonly name: string; readonly role: "voter" | "learner" }[];
}

/** A change of the members, or of who leads. The member is given by its name. */
export interface ChangeOrder {
  readonly kind: "remove" | "promote" | "demote" | "moveLeader";
  readonly name: string;
}

export type MemberOrder =
  | { readonly kind: "perform"; readonly body: OperationBody; readonly consistency: Consistency }
  | { readonly kind: "status" }
  | { readonly kind: "members" }
  /** The answer is true. */
  | { readonly kind: "change"; readonly change: ChangeOrder }
  /** Asks for all changes of the data from one revision to another. */
  | { readonly kind: "changes"; readonly from: number; readonly through: number }
  /** Asks for the first revision that can be read. */
  | { readonly kind: "beginning" }
  | { readonly kind: "hash"; readonly revision: number }
  /** Makes a lease. The answer is its id. */
  | { readonly kind: "grant"; readonly ttlMs: number; readonly keepAlive: boolean }
  /** Asks whether the holder can still rely on a lease. */
  | { readonly kind: "isHeld"; readonly lease: string }
  | { readonly kind: "release"; readonly lease: string; readonly how: "revoke" | "abandon" }
  /** Begins a watch. The answer is the first revision that it gets. What it gets is told. */
  | { readonly kind: "follow"; readonly watch: number; readonly prefix: string; readonly fromRevision: number | undefined }
  | { readonly kind: "unfollow"; readonly watch: number }
  /** Leaves the cluster for good, and closes the engine. */
  | { readonly kind: "leave" }
  | CommonOrder;

/**
 * A member reports on its watches with these messages. `compactRevision` is set if one ended with
 * COMPACTED.
 */
export type Told =
  | { readonly watch: number; readonly batch: WatchedBatch }
  | { readonly watch: number; readonly ended: string; readonly compactRevision: number | undefined };

/** A member tells this of a snapshot that it receives. */
export interface ToldSnapshot {
  readonly snapshot: "begun" | "installed" | "givenUp";
}

export type MemberNode = NodeProcess<MemberOrder>;
