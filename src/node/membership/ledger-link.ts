/**
 * Connects Raft to discovery's ledger. The node sends no requests to a bucket: its status says what it needs, and the
 * replica (engine/discovery/ledger-agent.ts) reports the outcome.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { LedgerReport, LedgerRequests } from "../../protocol/ledger-messages.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PeerLiveness } from "./peer-liveness.ts";
import { hasTiebreaker, TiebreakDetector } from "./tiebreak-detector.ts";

type Report<Kind extends LedgerReport["kind"]> = LedgerReport & { readonly kind: Kind };

/** One per node. */
export class LedgerLink implements PolledComponent {
  /** Replaced with a new object on every change. Undefined without a ledger. */
  requests: LedgerRequests | undefined;
  /** The replica's last report on the ledger as a whole. */
  state: Report<"state"> | undefined;
  readonly #context: NodeContext;
  readonly #detector: TiebreakDetector;
  #heartbeat: Report<"heartbeat"> | undefined;
  /** The term and configuration of the last check, and when the next is due at the latest. */
  #checked = { term: 0, index: 0, dueAt: 0 };

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#detector = new TiebreakDetector(context, liveness);
  }

  /** Whether a new pair of voters would survive the loss of either. */
  get canBreakTies(): boolean {
    return this.state !== undefined && this.state.problem === undefined;
  }

  get wasPeerStalled(): boolean {
    return this.#detector.wasPeerStalled;
  }

  onReport(report: LedgerReport): void {
    const { raft } = this.#context;
    if (report.kind === "state") this.state = report;
    else if (report.kind === "tiebreak") raft?.onTiebreak(report);
    else {
      this.#heartbeat = report;
      raft?.extendClusterLease(report.startedAt, report.leaseMs);
    }
    this.recheck();
  }

  onMessage(from: MemberId, raft: Raft, now: number): void {
    if (hasTiebreaker(raft)) this.#detector.onMessage(from, raft, now);
  }

  /** Makes this iteration check again. */
  recheck(): void {
    this.#checked.dueAt = 0;
  }

  isIdle(): boolean {
    return this.state === undefined;
  }

  deadline(): number {
    return this.#checked.dueAt;
  }

  poll(raft: Raft, now: number): void {
    const { term, index, dueAt } = this.#checked;
    if (now < dueAt && term === raft.term && index === raft.configurationIndex) return;
    this.#checked = { term: raft.term, index: raft.configurationIndex, dueAt: now + this.#context.options.heartbeatMs };
    raft.setTiebreakStore(this.state!.ledgerId);
    this.#reconcileLease(raft);
    const requests: LedgerRequests = {
      tiebreak: this.#detector.check(raft, now),
      openTiebreaker: raft.openTiebreaker,
      clusterLease: describeLease(raft),
      lacksClusterLease: raft.role === "leader" && raft.lacksClusterLease,
    };
    if (JSON.stringify(requests) !== JSON.stringify(this.requests)) this.requests = requests;
  }

  /** The leader's option decides. The lease is dropped only after the bucket has stopped promising it to successors. */
  #reconcileLease(raft: Raft): void {
    if (this.#heartbeat?.term !== raft.term || !raft.ready) return;
    const { wantsLease, isLeased } = this.#heartbeat;
    if (wantsLease !== (raft.configuration.needsClusterLease === true) && (wantsLease || !isLeased))
      raft.proposeClusterLease(wantsLease);
  }
}

/** Until this leader has committed an entry, another may yet be elected with a log that drops the lease. */
function describeLease(raft: Raft): LedgerRequests["clusterLease"] {
  if (raft.configuration.needsClusterLease !== true) return "unneeded";
  const { commitIndex } = raft;
  return raft.termAt(commitIndex) === raft.term && raft.configurationAt(commitIndex).needsClusterLease === true
    ? "needed"
    : "unsettled";
}
