/**
 * Connects Raft to discovery's ledger. The node sends no requests to a bucket: its status says what it needs, and the
 * replica (discovery/running/ledger-agent.ts) reports the outcome.
 *
 * A claim can take effect long after its request has failed, and would then lock out the other voter. So a pair replaces
 * any tiebreaker that one of them may have claimed, in this run or an earlier one, as soon as they are connected again.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { LedgerReport, LedgerRequests } from "../ledger-messages.ts";
import type { PolledComponent } from "../../node/context/node-component.ts";
import type { NodeContext } from "../../node/context/node-context.ts";
import { renewTiebreakerFrame } from "../../node/frames/member-frames.ts";
import { hasTiebreaker, type TiebreakDetector } from "./tiebreak-detector.ts";

type Report<Kind extends LedgerReport["kind"]> = LedgerReport & { readonly kind: Kind };

export class LedgerLink implements PolledComponent {
  /** Replaced with a new object on every change. Undefined without a ledger. */
  requests: LedgerRequests | undefined;
  /** The replica's last report on the ledger as a whole. */
  state: Report<"state"> | undefined;
  unsafeRegions: readonly string[] | undefined;
  readonly #context: NodeContext;
  readonly #detector: TiebreakDetector;
  #heartbeat: Report<"heartbeat"> | undefined;
  /** The configuration's tiebreakers that may have been claimed. */
  #suspect: readonly string[] = [];
  /** The term, leader and configuration of the last check, and when the next is due at the latest. */
  #checked = { term: 0, leader: "", index: 0, dueAt: 0 };

  constructor(context: NodeContext, detector: TiebreakDetector) {
    this.#context = context;
    this.#detector = detector;
  }

  /** Whether a new pair of voters would survive the loss of either. */
  get canBreakTies(): boolean {
    return this.state !== undefined && this.state.problem === undefined;
  }

  get wasPeerStalled(): boolean {
    return this.#detector.wasPeerStalled;
  }

  get hasLostPeer(): boolean {
    return this.#detector.hasLostPeer;
  }

  /** Returns whether the pair has no tiebreaker that either voter is sure to win. */
  needsRenewal(raft: Raft): boolean {
    const { incoming, tiebreaker } = raft.configuration;
    if (incoming.length !== 2 || this.state === undefined || this.#detector.hasLostPeer) return false;
    return raft.openTiebreaker === undefined ? this.canBreakTies : this.#suspect.includes(tiebreaker!);
  }

  /** Returns whether this member's quorum depends on a tiebreaker that the other voter may have claimed, or this one. */
  dependsOnSuspect({ configuration: { tiebreaker, outgoingTiebreaker } }: Raft): boolean {
    return this.#suspect.some((name) => name === tiebreaker || name === outgoingTiebreaker);
  }

  onRaftStarted(raft: Raft): void {
    this.#addSuspect(raft, raft.configuration.tiebreaker);
  }

  onRenewalRequest(frame: Uint8Array, raft: Raft): void {
    this.#addSuspect(raft, renewTiebreakerFrame.decode(frame)?.tiebreaker);
  }

  #addSuspect({ configuration: { tiebreaker, outgoingTiebreaker } }: Raft, added: string | undefined): void {
    const isSuspect = (name: string | undefined): name is string =>
      name !== undefined && (name === added || this.#suspect.includes(name));
    this.#suspect = [tiebreaker, outgoingTiebreaker].filter(isSuspect);
  }

  onReport(report: Exclude<LedgerReport, { readonly kind: "lost" | "addresses" }>): void {
    const { raft, state } = this.#context;
    if (report.kind === "state") this.state = report;
    else if (report.kind === "regions") this.unsafeRegions = report.regions;
    else if (report.kind === "closing") this.#detector.isClosing = true;
    else if (report.kind === "tiebreak") raft?.onTiebreak(report, state.revision);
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
    const { term, leader = "", configurationIndex: index } = raft;
    const last = this.#checked;
    if (now < last.dueAt && term === last.term && leader === last.leader && index === last.index) return;
    this.#checked = { term, leader, index, dueAt: now + this.#context.options.heartbeatMs };
    raft.setTiebreakStore(this.state!.ledgerId);
    this.#reconcileLease(raft);
    const requests: LedgerRequests = {
      tiebreak: this.#detector.check(raft, now),
      wins: raft.wins,
      configurationIndex: index <= raft.commitIndex ? index : undefined,
      clusterLease: describeLease(raft),
      lacksClusterLease: raft.role === "leader" && raft.lacksClusterLease,
    };
    if (JSON.stringify(requests) !== JSON.stringify(this.requests)) this.requests = requests;
    if (this.#detector.hasLostPeer) this.#addSuspect(raft, raft.configuration.tiebreaker);
    else if (leader !== "" && leader !== raft.id && this.#suspect.includes(raft.configuration.tiebreaker!))
      this.#context.send(leader, "urgent", renewTiebreakerFrame.encode({ tiebreaker: raft.configuration.tiebreaker! }));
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
