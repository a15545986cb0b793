/** What a node and its replica (src/discovery) exchange about the ledger, which only the replica can reach. */
import type { Win } from "../core/raft/configuration.ts";
import type { Tiebreak } from "../core/raft/tiebreak.ts";
import type { StatusWarning } from "./warning-codes.ts";

/** A cluster with a synchronous backup is fenced after this much silence. A slow store makes it longer. */
export const SYNCHRONOUS_SILENCE_MS_MIN = 5_000;
/** The cluster lease ends before a successor can have seen the silence, even if their clocks' rates differ by a tenth. */
export const CLUSTER_LEASE_SHARE = 0.9;

export const OWN_PREFIX_ADVICE = "give this deployment keys of its own, and add prefix=NAME to its discovery and backup URLs";
export const POSSIBLE_COPY_ADVICE: string = `If it is a copy or branch of another deployment's database, ${OWN_PREFIX_ADVICE}`;

/** The part of a node's status that asks the replica to act. */
export interface LedgerRequests {
  /** The next claim that restores the quorum. */
  readonly tiebreak: Tiebreak | undefined;
  /** The tiebreaks that this member's log relies on. The bucket must go on naming their winners. */
  readonly wins: readonly Win[];
  /** The index of the latest configuration, once it is committed. The leader records it at once. */
  readonly configurationIndex: number | undefined;
  /** Whether this leader and all later ones need the cluster lease. "unsettled" until that is committed in this term. */
  readonly clusterLease: "needed" | "unneeded" | "unsettled";
  /** Whether this leader cannot serve until its next heartbeat is recorded. */
  readonly lacksClusterLease: boolean;
  /** Whether this leader commits only what the backup has. */
  readonly isBackupSynchronous: boolean;
  readonly promise: PromiseRequest;
}

/** What the leader's next heartbeat is to say about a synchronous backup (commit-rule.ts). */
export type PromiseRequest = { readonly round: number } & (
  | { readonly kind: "make"; readonly ledgerId: string }
  /** "keep" repeats the promise of the newest heartbeat, and "release" does so only while the cluster is new. */
  | { readonly kind: "keep" | "release" | "none" }
);

/** How a cluster replaced one that had vanished. Times are in milliseconds since the Unix epoch. */
export interface Recovery {
  readonly lostCluster: string;
  /** Where the most recent copy was. */
  readonly source: "backup" | "replica" | "none";
  /** That copy's revision, and the time of its last write if known. Later writes are lost. */
  readonly revision: number;
  readonly lastWriteAtMs?: number | undefined;
  readonly recoveredAtMs: number;
  /** Set if the `restoreTo` option chose the copy. */
  readonly restoredToMs?: number | undefined;
  /** Set if that cluster was sealed, but the database has failed over since, and may have forgotten its successors. */
  readonly isAfterFailover?: boolean | undefined;
}

export type LedgerReport =
  /** `problem` is why the last check of the ledger failed. */
  | {
      readonly kind: "state";
      readonly ledgerId: string;
      readonly problem: string | undefined;
      /** Whether this replica's options ask for automatic recovery, and whether they allow a synchronous backup. */
      readonly wantsLease: boolean;
      readonly allowsSynchronous: boolean;
      readonly recovery: Recovery | undefined;
      /** As in DatabaseState. */
      readonly connectProblem?: string | undefined;
      readonly tableAdvice?: string | undefined;
    }
  /** The regions of the replicas, if there are several and the bucket may not be consistent across them. Otherwise empty. */
  | { readonly kind: "regions"; readonly regions: readonly string[] }
  | ({ readonly kind: "tiebreak" } & Tiebreak)
  | { readonly kind: "closing" }
  /** The published addresses, for a member that only dials and has no leader. */
  | { readonly kind: "addresses"; readonly addresses: readonly string[] }
  /** A claim that this member relies on names another. `revision` is the last that the two have in common, if it is known. */
  | {
      readonly kind: "lost";
      readonly reason: string;
      readonly revision: number | undefined;
      /** Whether the member must keep its place, because the other claim may be the mistake. */
      readonly needsOperator?: boolean;
    }
  | {
      readonly kind: "heartbeat";
      readonly term: number;
      /** The cluster lease lasts for `leaseMs` from this time on the monotonic clock. */
      readonly startedAt: number;
      readonly leaseMs: number;
      /** That of the PromiseRequest. */
      readonly round: number;
      /** How long the store took to write the record. */
      readonly writeMs: number;
      /** Whether the store is too slow to commit through. */
      readonly isStoreSlow: boolean;
      /** Whether the record allows automatic recovery. */
      readonly isLeased: boolean;
      /** Whether the record promises a synchronous backup, which needs the lease too. */
      readonly isSynchronous: boolean;
    };

/** How well the cluster is protected against failures, as one member sees it. */
export interface Redundancy {
  /** The number of disks that a write is on when it is acknowledged. */
  readonly copies: number;
  /** How many voters can fail without stopping the cluster. */
  readonly failuresTolerated: number;
  readonly isDiscovered: boolean;
  /** Learners that may not enlarge the quorum yet. */
  readonly probation: readonly { readonly name: string; readonly remainingMs: number }[];
  readonly ledgerProblem?: string | undefined;
  /** As in StoreLatency. */
  readonly latencyWarning?: StatusWarning | undefined;
  /** As in DatabaseState. */
  readonly tableAdvice?: string | undefined;
  /** As in the report of kind "regions". */
  readonly unsafeRegions?: readonly string[] | undefined;
  /** As in NodeOptions. */
  readonly unsafeSettings?: readonly StatusWarning[] | undefined;
  readonly needsClusterLease: boolean;
  readonly isBackupSynchronous?: boolean;
  readonly recovery?: (Recovery & { readonly ageMs: number }) | undefined;
}
