/** What a replica and its ledger agent exchange. It is plain data, because the agent may run on another thread. */
import type { Generation, MemberRun } from "../ledger/ledger.ts";

/** All that an agent needs in order to start, or to replace one whose thread has failed. */
export interface AgentSettings {
  readonly generation: Generation;
  /** The epoch in which the generation was read, if the bucket has epochs. */
  readonly epoch: string | undefined;
  readonly recoversAutomatically: boolean;
  /** As in BackupOptions, or 0 without a backup. */
  readonly synchronousForMs: number;
  /** As in HeartbeatRecord. */
  readonly author: string;
  /** Set once this run of the member is the one in the ledger. Until then it may be a copy, and writes nothing. */
  readonly run: MemberRun | undefined;
  /** Whether the application has the engine. */
  readonly isReady: boolean;
  /** Why the store has failed a probe. It then neither breaks a tie nor fences the cluster. */
  readonly storeFlaw: string | undefined;
}

export type AgentEvent =
  /** The cluster has been fenced or has a successor, unless there is another `reason`. It may be reported several times. */
  | { readonly kind: "ended"; readonly reason?: string }
  /** The node has been stopped, because a claim names another replica. */
  | { readonly kind: "lost" }
  /** The bucket has failed over, or an operator has recorded the cluster again in a bucket that was lost. */
  | ({ readonly kind: "moved" } & Pick<AgentSettings, "generation" | "epoch">);

export interface Agent {
  /** A running agent keeps its own generation and epoch. */
  update(settings: AgentSettings): void;
  /** Stops the node if the bucket names another winner of a tiebreak that its log relies on. Rejects as the ledger does. */
  checkWins(): Promise<void>;
  stop(): void;
}
