/** The commands that a chaos run sends to a member, and the member's notifications. */
import type { Consistency, EngineOptions } from "d-engine";
import type { OperationBody } from "../simulation/checkers/history.ts";
import type { WatchedBatch } from "../simulation/checkers/watch-checker.ts";
import type { FaultySetup } from "../support/faulty/worker.ts";
import type { CommonCommand, NodeProcess } from "../support/process-cluster.ts";
import type { QueueLoadCommand } from "./queue-load.ts";

/** The JSON argument of member-process.ts. */
export interface MemberOptions {
  readonly engine: Omit<EngineOptions, "log">;
  /** Listen address for etcd clients. */
  readonly listen: string;
  /** File that receives the engine's log messages. */
  readonly logFile: string;
  readonly faulty: FaultySetup;
}

export interface MemberStatus {
  readonly memberId: string;
  readonly isLeader: boolean;
  readonly isReady: boolean;
  readonly state: string;
  /** The error that stopped the node, if any. */
  readonly failure: { readonly code: string; readonly message: string } | undefined;
}

/** The membership as reported by the cluster. */
export interface MembershipReport {
  readonly members: readonly { readonly name: string; readonly role: "voter" | "learner" }[];
}

/** A membership change or leadership transfer. The member is identified by name. */
export interface ChangeCommand {
  readonly kind: "remove" | "promote" | "demote" | "moveLeader";
  readonly name: string;
}

export type MemberCommand =
  | { readonly kind: "perform"; readonly body: OperationBody; readonly consistency: Consistency }
  | { readonly kind: "status" }
  | { readonly kind: "members" }
  /** Replies with true. */
  | { readonly kind: "change"; readonly change: ChangeCommand }
  /** Requests all data changes in a range of revisions. */
  | { readonly kind: "changes"; readonly from: number; readonly through: number }
  /** Requests the oldest readable revision. */
  | { readonly kind: "beginning" }
  | { readonly kind: "hash"; readonly revision: number }
  /** Grants a lease and replies with its ID. */
  | { readonly kind: "grant"; readonly ttlMs: number; readonly keepAlive: boolean }
  /** Checks whether the holder can still rely on a lease. */
  | { readonly kind: "isHeld"; readonly lease: string }
  | { readonly kind: "release"; readonly lease: string; readonly mode: "revoke" | "abandon" }
  /** Starts a watch and replies with its start revision. Events arrive as notifications. */
  | { readonly kind: "follow"; readonly watch: number; readonly prefix: string; readonly fromRevision: number | undefined }
  | { readonly kind: "unfollow"; readonly watch: number }
  /** Leaves the cluster permanently and closes the engine. */
  | { readonly kind: "leave" }
  | QueueLoadCommand
  | CommonCommand;

/** A member's watch notifications. `compactRevision` is set if the watch ended with COMPACTED. */
export type WatchNotification =
  | { readonly watch: number; readonly batch: WatchedBatch }
  | { readonly watch: number; readonly ended: string; readonly compactRevision: number | undefined };

/** A member's notification about an incoming snapshot. */
export interface SnapshotNotification {
  readonly snapshot: "begun" | "installed" | "givenUp";
}

export type MemberNode = NodeProcess<MemberCommand>;

/** Reports that a starting member is moving its data to another record store, or has moved it. */
export interface MoveNotification {
  readonly move: "begun" | "done";
}
