/**
 * Stands in for a replica whose thread is blocked in the exit listener (docs/decisions/198-leave-on-every-exit.md). It runs on
 * the backup thread, with a ledger agent of its own: a member that becomes the leader now may need a heartbeat to commit.
 */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import type { Uploader } from "../../backup/upload/uploader.ts";
import { Ledger } from "../ledger/ledger.ts";
import type { AgentSettings } from "./agent-messages.ts";
import { LedgerAgent } from "./ledger-agent.ts";
import { MemberDeparture } from "./member-departure.ts";
import type { NodeAccess } from "./node-access.ts";
import { describeUnsealedExit } from "./unsealed-exit.ts";

/** What the backup thread must know of the replica, as plain data. */
export interface DeparturePlan {
  /** Undefined without a ledger. */
  readonly agent: AgentSettings | undefined;
  readonly address: string;
  readonly electionTimeoutMs: number;
  readonly isStarted: boolean;
}

export interface ExitStores {
  readonly ledgerBucket: Bucket;
  readonly uploader: Uploader;
  /** Lets the uploader use this thread's connections. */
  redirectUploads(): void;
}

export class ExitDeparture {
  readonly #node: NodeAccess;
  readonly #plan: DeparturePlan;
  readonly #departure: MemberDeparture;
  readonly #storeProblem: string | undefined;
  #agent: LedgerAgent | undefined;
  #connecting: Promise<void> | undefined;
  #hasEnded = false;

  /** A string says why this thread has no stores. The member can then hand over its vote, but not seal. */
  constructor(node: NodeAccess, plan: DeparturePlan, stores: ExitStores | string) {
    this.#node = node;
    this.#plan = plan;
    const usable = typeof stores === "string" ? undefined : stores;
    this.#storeProblem = typeof stores === "string" ? stores : undefined;
    this.#departure = new MemberDeparture(node, {
      ...plan,
      ledger: usable && new Ledger(usable.ledgerBucket),
      getGeneration: () => plan.agent!.generation,
      flush: usable && (() => this.#connect(usable).then(() => usable.uploader.flush())),
      callTimeoutMs: plan.electionTimeoutMs,
      isStarted: () => plan.isStarted,
      isStopped: () => this.#isObsolete,
    });
    // A handover must not wait for a store that is down, and a seal tries again.
    if (usable !== undefined) this.#connect(usable).catch(() => {});
  }

  /** Resolves with a warning if the cluster still depends on this member. */
  async leave(timeoutMs: number): Promise<string | undefined> {
    const { status } = this.#node;
    const { clusterId, role, leader } = status.node;
    if (clusterId === "" || (role === "learner" && leader === undefined)) return undefined;
    if ((await this.#departure.leave(timeoutMs)) || this.#isObsolete) return undefined;
    const reason = this.#storeProblem ?? this.#departure.failure ?? "the store or the other replicas did not respond in time";
    return describeUnsealedExit(status.node, reason, { recoversAutomatically: this.#plan.agent?.recoversAutomatically === true });
  }

  /** Whether the cluster has gone on without this member. */
  get #isObsolete(): boolean {
    return this.#hasEnded;
  }

  #connect(stores: ExitStores): Promise<void> {
    return (this.#connecting ??= this.#startAgent(stores).catch((error: unknown) => {
      this.#connecting = undefined;
      throw error;
    }));
  }

  /** This thread's connection may lead to another database, so it first reads the cluster's claim in the replica's epoch. */
  async #startAgent({ ledgerBucket, redirectUploads }: ExitStores): Promise<void> {
    const state = this.#plan.agent!;
    const ledger = new Ledger(ledgerBucket, state.epoch);
    const { clusterId } = await ledger.readClaim(state.generation.number);
    if (clusterId !== state.generation.clusterId) throw new Error(`${ledger.url} lacks this cluster's claim`);
    if (this.#agent === undefined) {
      redirectUploads();
      this.#agent = new LedgerAgent(this.#node, ledgerBucket, state, ({ kind }) => (this.#hasEnded ||= kind !== "moved"));
    }
    if (!this.#plan.isStarted) await this.#agent.checkWins();
  }
}
