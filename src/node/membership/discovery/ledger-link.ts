/**
 * Connects Raft to discovery's ledger. The node sends no requests to a bucket: its status says what it needs, and the
 * replica (discovery/running/ledger-agent.ts) reports the outcome.
 *
 * A claim can take effect long after its request has failed, and would then lock out the other voter. So a pair replaces
 * any tiebreaker that one of them may have claimed, in this run or an earlier one, as soon as they are connected again.
 */
import { assert } from "../../../core/assert.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { LedgerReport, LedgerRequests, PromiseRequest } from "../../../protocol/ledger-messages.ts";
import { isSoleVoter } from "../../../core/raft/quorum.ts";
import { CLUSTER_LEASE_SHARE, SYNCHRONOUS_SILENCE_MS_MIN } from "../../../protocol/ledger-messages.ts";
import { afterHeartbeat, CATCH_UP_MS_MAX, ELECTED, stepCommitRule, type CommitRule } from "./commit-rule.ts";
import type { StatusWarning } from "../../../protocol/warning-codes.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { renewTiebreakerFrame } from "../../frames/member-frames.ts";
import type { BackupReport } from "../../../protocol/backup-messages.ts";
import { StoreLatency } from "./store-latency.ts";
import { TailWatch } from "./tail-watch.ts";
import type { TiebreakDetector } from "./tiebreak-detector.ts";

type Report<Kind extends LedgerReport["kind"]> = LedgerReport & { readonly kind: Kind };

/** No promise lets a successor start within this time of being written. */
const SHORTEST_LEASE_MS = CLUSTER_LEASE_SHARE * SYNCHRONOUS_SILENCE_MS_MIN;
const CATCH_UP_FAILED = "failed to bring the backup up to date; until that succeeds or a peer joins, writes are on one disk";
const TAIL_STALLED = "the backup is too slow or failing; while that lasts, losing all replicas and their disks needs an operator";

/** As in MembershipOptions. */
export interface BackupFacts {
  getBackupReport(): BackupReport | undefined;
  awaitsBackupBase(): boolean;
  isBackupLagging(): boolean;
}

export class LedgerLink implements PolledComponent {
  /** Replaced with a new object on every change. Undefined without a ledger. */
  requests: LedgerRequests | undefined;
  /** The replica's last report on the ledger as a whole. */
  state: Report<"state"> | undefined;
  unsafeRegions: readonly string[] | undefined;
  readonly #context: NodeContext;
  readonly #detector: TiebreakDetector;
  readonly #backup: BackupFacts;
  /** The commit rule, and the term in which it applies. */
  #commits = { term: 0, rule: ELECTED };
  #heartbeat: Report<"heartbeat"> | undefined;
  readonly #tailWatch = new TailWatch();
  readonly #latency = new StoreLatency();
  #hasLoggedLatency = false;
  /** While this leader is alone without a promise, when it warns of that. */
  #warnAt: number | undefined;
  /** The configuration's tiebreakers that may have been claimed. */
  #possiblyClaimed: readonly string[] = [];
  /** The term, leader and configuration of the last check, and when the next is due at the latest. */
  #checked = { term: 0, leader: "", index: 0, dueAt: 0 };

  constructor(context: NodeContext, detector: TiebreakDetector, backup: BackupFacts) {
    this.#backup = backup;
    this.#context = context;
    this.#detector = detector;
  }

  /** Whether a new pair of voters would survive the loss of either. */
  get canBreakTies(): boolean {
    return this.state !== undefined && this.state.problem === undefined;
  }

  /** Why the store cannot be reached, or could not be with a new connection. */
  get problem(): string | undefined {
    return this.state?.problem ?? this.state?.connectProblem;
  }

  /** Returns whether this leader's heartbeats reach the store, so that a replica which does not see them uses another one. */
  isRecording(raft: Raft): boolean {
    return this.#heartbeat?.term === raft.term && this.canBreakTies;
  }

  /** Returns a warning on the leader of a pair whose store is far away. */
  describeLatency({ role, voters }: Raft): StatusWarning | undefined {
    const isAffected = role === "leader" && voters.incoming.length === 2 && this.state?.allowsSynchronous === true;
    return isAffected ? this.#latency.warning : undefined;
  }

  /** Returns a sentence if the store keeps this leader from serving. Its callers would otherwise suspect only its peers. */
  describeWait(): string | undefined {
    const { raft } = this.#context;
    if (raft?.role !== "leader" || this.state === undefined) return undefined;
    const { backedUpIndex = Number.POSITIVE_INFINITY, commitIndex, lastIndex, lacksClusterLease } = raft;
    if (!lacksClusterLease && (backedUpIndex > commitIndex || backedUpIndex >= lastIndex)) return undefined;
    const awaited = lacksClusterLease ? "the discovery store to renew its lease" : "the backup to store its latest writes";
    return `This replica is waiting for ${awaited}${this.problem === undefined ? "" : ` (${this.problem})`}`;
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
    return raft.openTiebreaker === undefined ? this.canBreakTies : this.#possiblyClaimed.includes(tiebreaker!);
  }

  /** Returns whether this member's quorum depends on a tiebreaker that either voter may have claimed. */
  dependsOnPossibleClaim({ configuration: { tiebreaker, outgoingTiebreaker } }: Raft): boolean {
    return this.#possiblyClaimed.some((name) => name === tiebreaker || name === outgoingTiebreaker);
  }

  onRaftStarted(raft: Raft): void {
    this.#markPossiblyClaimed(raft, raft.configuration.tiebreaker);
  }

  onRenewalRequest(frame: Uint8Array, raft: Raft): void {
    this.#markPossiblyClaimed(raft, renewTiebreakerFrame.decode(frame)?.tiebreaker);
  }

  #markPossiblyClaimed({ configuration: { tiebreaker, outgoingTiebreaker } }: Raft, added: string | undefined): void {
    const isMarked = (name: string | undefined): name is string =>
      name !== undefined && (name === added || this.#possiblyClaimed.includes(name));
    this.#possiblyClaimed = [tiebreaker, outgoingTiebreaker].filter(isMarked);
  }

  onReport(report: Exclude<LedgerReport, { readonly kind: "lost" | "addresses" }>): void {
    const { raft, state } = this.#context;
    switch (report.kind) {
      case "state":
        this.state = report;
        break;
      case "regions":
        this.unsafeRegions = report.regions;
        break;
      case "closing":
        this.#detector.isClosing = true;
        break;
      case "tiebreak":
        raft?.onTiebreak(report, state.revision);
        break;
      case "heartbeat":
        if (raft?.role === "leader" && raft.term === report.term) this.#onHeartbeat(raft, report);
    }
    this.recheck();
  }

  #onHeartbeat(raft: Raft, report: Report<"heartbeat">): void {
    const rule = this.#ruleOf(raft);
    if (report.round !== rule.round) return;
    this.#heartbeat = report;
    this.#recordLatency(raft, report.writeMs);
    const now = this.#context.environment.clock.now();
    // A cluster that has no base yet does not start without its backup.
    const isTailStalled = this.#tailWatch.onHeartbeat(raft, report.leaseMs, now) && !this.#backup.awaitsBackupBase();
    this.#setRule(raft, afterHeartbeat(rule, { ...report, now, isTailStalled }));
    // Another attempt of an offer's round may still promise a shorter silence than this one has.
    const isOffer = rule.kind === "offered";
    raft.extendClusterLease(report.startedAt, isOffer ? Math.min(report.leaseMs, SHORTEST_LEASE_MS) : report.leaseMs);
    if (isOffer || this.state!.wantsLease) return;
    if (withdrawsLease(report)) raft.waiveClusterLease(report.term);
  }

  #recordLatency(raft: Raft, writeMs: number): void {
    this.#latency.record(writeMs);
    const warning = this.describeLatency(raft);
    if (warning === undefined || this.#hasLoggedLatency) return;
    this.#hasLoggedLatency = true;
    this.#context.log("warn", warning.message, {});
  }

  #ruleOf({ role, term }: Raft): CommitRule {
    return role === "leader" && term === this.#commits.term ? this.#commits.rule : ELECTED;
  }

  #stepRule(raft: Raft, now: number): void {
    const { lastIndex, commitIndex, backedUpIndex } = raft;
    const observed = { now, lastIndex, commitIndex, backedUpIndex, ledgerId: this.state!.ledgerId };
    const [clusterLease, isAlone] = [describeLease(raft), isSoleVoter(raft.voters, raft.id)];
    const shouldCatchUp = this.#needsPromise(raft) && this.#findObstacle(raft) === undefined;
    this.#setRule(raft, stepCommitRule(this.#ruleOf(raft), { ...observed, clusterLease, isAlone, shouldCatchUp }));
  }

  #needsPromise(raft: Raft): boolean {
    const { allowsSynchronous, wantsLease } = this.state!;
    if (!allowsSynchronous || !isSoleVoter(raft.voters, raft.id) || !raft.ready) return false;
    const { isSealed, needsClusterLease } = raft.configuration;
    return isSealed !== true && (!wantsLease || needsClusterLease === true);
  }

  /** Returns why an attempt to catch up would be unsafe, or would make writes wait in vain. */
  #findObstacle(raft: Raft): string | undefined {
    const { problem, ledgerId } = this.state!;
    const report = this.#backup.getBackupReport();
    if (problem !== undefined) return problem;
    if (this.#heartbeat?.isStoreSlow === true) return "the store is too slow";
    // The report may predate the end of an outage, so each death of a peer gets one attempt.
    if (report?.isBehind === true && this.#ruleOf(raft).backoffMs > 0) return "its uploads are failing or lagging";
    if (report?.ledgerId !== ledgerId) return "it has not been checked since this replica started or the store failed over";
    return this.#tailStart(raft) < raft.firstIndex ? "it needs a new snapshot first" : undefined;
  }

  #warnIfUnpromised(raft: Raft, now: number): void {
    const { kind } = this.#ruleOf(raft);
    const isUnpromised = (kind === "quorum" || kind === "catchingUp") && this.#needsPromise(raft);
    this.#warnAt = isUnpromised ? (this.#warnAt ?? now + CATCH_UP_MS_MAX) : undefined;
    if (this.#warnAt === undefined || now < this.#warnAt) return;
    this.#warnAt = Number.POSITIVE_INFINITY;
    this.#context.log("warn", CATCH_UP_FAILED, { reason: this.#findObstacle(raft) ?? "an upload took too long" });
  }

  /** The tail continues the chain, with at least one entry. That supersedes whatever an earlier leader has left there. */
  #tailStart(raft: Raft): number {
    return Math.min((this.#backup.getBackupReport()?.restorableIndex ?? Number.NEGATIVE_INFINITY) + 1, raft.lastIndex);
  }

  #setRule(raft: Raft, rule: CommitRule): void {
    if (rule === this.#ruleOf(raft)) return;
    if (rule.kind === "catchingUp") {
      if (raft.configuration.needsClusterLease !== true) {
        if (raft.proposeClusterLease(true) !== undefined) return;
        // Nothing is promised yet, so an outage of the store must not stop this leader.
        raft.waiveClusterLease(raft.term);
      }
      raft.backedUpIndex = this.#tailStart(raft) - 1;
    } else if (rule.kind === "offered") raft.limitClusterLease(SHORTEST_LEASE_MS);
    // Under an inherited promise, the backup has every committed entry.
    else if (rule.kind === "promised") raft.backedUpIndex ??= raft.commitIndex;
    else if (rule.kind === "quorum" && raft.backedUpIndex !== undefined) raft.backedUpIndex = undefined;
    if (rule.kind === "withdrawing") this.#context.log("warn", TAIL_STALLED, {});
    this.#commits = { term: raft.term, rule };
    this.recheck();
  }

  #requestPromise(raft: Raft): PromiseRequest {
    const rule = this.#ruleOf(raft);
    const { kind, round } = rule;
    if (kind === "offered") return { kind: "make", round, ledgerId: rule.ledgerId };
    if ((kind !== "elected" && kind !== "promised") || raft.role !== "leader") return { kind: "none", round };
    // A new peer counts once it could go on alone, and bring the backup up to date from its own log.
    const { incoming, outgoing } = raft.voters;
    const lacksPeer = incoming.length === 1 || outgoing.length === 1 || raft.commitIndex < raft.configurationIndex;
    const isNeeded = this.state!.allowsSynchronous && (lacksPeer || this.#backup.isBackupLagging());
    return { kind: isNeeded ? "keep" : "release", round };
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
    if (raft.role === "leader") this.#stepRule(raft, now);
    const { term, leader = "", configurationIndex: index } = raft;
    const last = this.#checked;
    if (now < last.dueAt && term === last.term && leader === last.leader && index === last.index) return;
    this.#checked = { term, leader, index, dueAt: now + this.#context.options.heartbeatMs };
    assert(this.state !== undefined, "a node without a ledger requests nothing from it");
    raft.setTiebreakStore(this.state.ledgerId);
    this.#reconcileLease(raft);
    this.#warnIfUnpromised(raft, now);
    const requests: LedgerRequests = {
      tiebreak: this.#detector.check(raft, now),
      wins: raft.wins,
      configurationIndex: index <= raft.commitIndex ? index : undefined,
      clusterLease: describeLease(raft),
      lacksClusterLease: raft.role === "leader" && raft.lacksClusterLease,
      isBackupSynchronous: ["promised", "withdrawing"].includes(this.#ruleOf(raft).kind),
      promise: this.#requestPromise(raft),
    };
    if (JSON.stringify(requests) !== JSON.stringify(this.requests)) this.requests = requests;
    const { tiebreaker } = raft.configuration;
    if (this.#detector.hasLostPeer) this.#markPossiblyClaimed(raft, tiebreaker);
    else if (leader !== "" && leader !== raft.id && tiebreaker !== undefined && this.#possiblyClaimed.includes(tiebreaker))
      this.#context.send(leader, "urgent", renewTiebreakerFrame.encode({ tiebreaker }));
  }

  /** The leader's option decides. The lease is dropped only after the bucket has stopped promising it to successors. */
  #reconcileLease(raft: Raft): void {
    if (this.#heartbeat?.term !== raft.term || !raft.ready) return;
    const [{ wantsLease }, { isLeased }] = [this.state!, this.#heartbeat];
    if (this.#ruleOf(raft).kind !== "quorum") return;
    if (wantsLease !== (raft.configuration.needsClusterLease === true) && (wantsLease || !isLeased))
      raft.proposeClusterLease(wantsLease);
  }
}

/** Such a record is reported with a lease only if it was confirmed as the newest. */
function withdrawsLease({ leaseMs, isLeased, isSynchronous }: Report<"heartbeat">): boolean {
  return leaseMs > 0 && !isLeased && !isSynchronous;
}

/** Until this leader has committed an entry, another may yet be elected with a log that drops the lease. */
function describeLease(raft: Raft): LedgerRequests["clusterLease"] {
  if (raft.configuration.needsClusterLease !== true) return "unneeded";
  const { commitIndex } = raft;
  return raft.termAt(commitIndex) === raft.term && raft.configurationAt(commitIndex).needsClusterLease === true
    ? "needed"
    : "unsettled";
}
