/**
 * Everything that a node does as a member of a cluster: its identity, bootstrapping or joining,
 * admitting peers, membership changes, feature levels and divergence checks. This class
 * connects the subdirectories, and the part of discovery that runs on the node's thread.
 */
import { assert } from "../../core/assert.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { BackupReport } from "../../protocol/backup-messages.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { RecoveredLog } from "../../core/raft/ready.ts";
import { EngineError, incompatibleError } from "../../errors.ts";
import type { Hello, Lane, Transport, TransportEvents } from "../../transport/transport.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { LedgerReport, Redundancy } from "../../protocol/ledger-messages.ts";
import type { Identity, NodeContext } from "../context/node-context.ts";
import type { FrameHandlers, NodeComponent } from "../context/node-component.ts";
import { removedError, divergedError } from "../call-errors.ts";
import { FRAME_ANNOUNCE } from "../frames/cluster-frames.ts";
import {
  FRAME_CHANGE_MEMBER,
  FRAME_CHANGE_REJECTED,
  FRAME_DATA_HASH,
  FRAME_LINK_CHECK,
  FRAME_LOG_POSITION,
  FRAME_LOG_POSITION_REQUEST,
  FRAME_PLACEMENT,
  FRAME_RENEW_TIEBREAKER,
  FRAME_REPAIRED,
  FRAME_SILENT_PEERS,
  FRAME_STOP,
} from "../frames/member-frames.ts";
import { NEEDS_DISCOVERY } from "../../protocol/status-warnings.ts";
import { CopiedMember } from "./identity/copied-member.ts";
import { contradictionError } from "./identity/member-recovery.ts";
import { Admission } from "./connections/admission.ts";
import { ClientAddressAnnouncer } from "./changes/client-address-announcer.ts";
import type { Corruption } from "./identity/corrupt-member.ts";
import { CorruptionCheck } from "./integrity/corruption-check.ts";
import { ClusterFormation } from "./formation/cluster-formation.ts";
import { FeatureLevels } from "./changes/feature-levels.ts";
import { BootstrapLogger } from "./formation/bootstrap-logger.ts";
import { encodeIdentity } from "./identity/identity.ts";
import { JoinRequests } from "./formation/join-requests.ts";
import { LaggingLearners } from "./changes/lagging-learners.ts";
import { PeerProblems } from "./peer-problems.ts";
import { AckTimer } from "./liveness/ack-timer.ts";
import { LeaderProbe } from "./liveness/leader-probe.ts";
import { OneWayProbe } from "./liveness/one-way-probe.ts";
import { announcePeerAddress } from "./changes/peer-address.ts";
import { describeRedundancy } from "./redundancy.ts";
import { Readiness } from "./readiness.ts";
import { Relay } from "./connections/relay.ts";
import { PeerLiveness } from "./liveness/peer-liveness.ts";
import { ReportedLiveness } from "./liveness/reported-liveness.ts";
import { LostDisks } from "./formation/lost-disks.ts";
import { MemberChanges } from "./changes/member-changes.ts";
import { Autopilot } from "./changes/autopilot.ts";
import { ElectionTimeoutRecord } from "./identity/election-timeout-record.ts";
import { FailureDomains } from "./changes/failure-domains.ts";
import { VoteHandover } from "./changes/vote-handover.ts";
import { MembershipPolicy } from "./discovery/membership-policy.ts";
import { parseHandshakeRejection } from "../../transport/handshake-rejection.ts";

/** A run that may have a twin claims no tiebreaker for this long, unless it finds a leader. By then the twin has stopped. */
const TWIN_CLAIM_DELAY_MS = 15_000;

export interface MembershipOptions {
  readonly identity: Identity;
  /** Whether the directory is a copy, about which the member must ask its peers. */
  readonly isCopy: boolean;
  /** Why the data directory could not be recovered, if this node is replacing its member. */
  readonly corruption: Corruption | undefined;
  /** Called once, when a node that opened without a log has bootstrapped or joined its cluster. */
  onActive(log: RecoveredLog): void;
  /** Called when this member's data has diverged from the majority's. */
  onDiverged(): void;
  /** Returns whether a snapshot is arriving from the leader. */
  isReceivingSnapshot(): boolean;
  readonly sendSnapshot: (to: MemberId, raft: Raft, now: number) => void;
  /** Returns whether the backup needs entries that a snapshot has replaced on another member. */
  isBackupLagging(): boolean;
  /** As in BackupFeed. */
  awaitsBackupBase(): boolean;
  getBackupReport(): BackupReport | undefined;
  hasFullDisk(peer: MemberId): boolean;
}

export class Membership {
  /** The components that run before proposals, in iteration order. */
  readonly parts: readonly NodeComponent[];
  /** Announces this member's client addresses. Runs after applying. */
  readonly addresses: ClientAddressAnnouncer;
  readonly timeoutRecord: ElectionTimeoutRecord;
  readonly formation: ClusterFormation;
  readonly peerProblems: PeerProblems;
  readonly levels: FeatureLevels;
  readonly laggingLearners: LaggingLearners;
  readonly liveness: PeerLiveness;
  readonly reportedLiveness: ReportedLiveness;
  readonly ledger: MembershipPolicy["ledger"];
  readonly readiness: Readiness;
  readonly pairReadiness: MembershipPolicy["readiness"];
  readonly leaderProbe: LeaderProbe;
  readonly relay: Relay;
  readonly copiedMember: CopiedMember;
  readonly frameHandlers: FrameHandlers;
  readonly #context: NodeContext;
  readonly #options: MembershipOptions;
  #identity: Identity;
  readonly #admission: Admission;
  readonly #corruptionCheck: CorruptionCheck;
  readonly #changes: MemberChanges;
  readonly #joinRequests: JoinRequests;
  readonly #policy: MembershipPolicy;
  readonly domains: FailureDomains;
  readonly handover: VoteHandover;
  /** Until when a run that may be a copy waits for a peer to admit it, or to reject it as a twin. */
  #admissionUntil = 0;

  constructor(context: NodeContext, options: MembershipOptions) {
    this.#context = context;
    this.#options = options;
    this.#identity = options.identity;
    const logger = new BootstrapLogger(context);
    const lostDisks = new LostDisks(context);
    this.peerProblems = new PeerProblems(context, () => this.ledger.describeWait());
    const liveness = (this.liveness = new PeerLiveness(context, (peer) => options.hasFullDisk(peer)));
    this.reportedLiveness = new ReportedLiveness(context, liveness);
    this.levels = new FeatureLevels(context, liveness);
    this.formation = new ClusterFormation(context, {
      logger,
      lostDisks,
      corruption: options.corruption,
      peerProblems: this.peerProblems,
      onSaved: (saved) => (this.#identity = saved),
      onActive: (active, log) => {
        this.#identity = active;
        options.onActive(log);
        this.onConfiguration();
      },
    });
    const policy = (this.#policy = new MembershipPolicy(context, {
      liveness,
      backup: options,
      isJoining: options.identity.phase === "joining",
      placementOf: (id) => this.domains.placementOf(id),
      onMoved: (raft, id, peerAddress) => this.#changes.onMoved(raft, id, peerAddress),
      onLeaderFound: (leader) => this.#admission.onLeaderFound(leader),
    }));
    this.#admission = new Admission(context, logger, this.levels, policy.twins, (name) => this.formation.onDialed(name));
    this.#corruptionCheck = new CorruptionCheck(context, {
      onChecked: (isConsistent) => this.#onCorruptionChecked({ isConsistent }),
      isReceiving: () => options.isReceivingSnapshot(),
    });
    const oneWayProbe = new OneWayProbe(context, liveness);
    const ledger = (this.ledger = policy.ledger);
    const isBackupLagging = (): boolean => options.isBackupLagging();
    const isNew = options.identity.phase !== "active";
    const domains = (this.domains = new FailureDomains(context, { liveness, policy, isNew, isBackupLagging }));
    this.handover = new VoteHandover(context, liveness, domains);
    this.leaderProbe = new LeaderProbe(context);
    this.readiness = new Readiness(context, ledger, liveness, this.leaderProbe);
    this.pairReadiness = policy.readiness;
    this.#changes = new MemberChanges(context, {
      liveness,
      ledger,
      probation: policy.probation,
      departures: policy.departures,
      needsPair: (raft, now) => policy.releases.needsPair(raft, now),
      seeksVote: (id, now) => domains.seeksVote(id, now),
      isBackupLagging,
      levels: this.levels,
      repair: (raft) => this.#corruptionCheck.repair(raft),
      advertisedAddress: (id) => this.#admission.advertisedAddress(id),
    });
    const { awaitsBackupBase, sendSnapshot } = options;
    this.#joinRequests = new JoinRequests(context, { lostDisks, liveness, ledger, awaitsBackupBase, sendSnapshot });
    this.laggingLearners = new LaggingLearners(context);
    this.addresses = new ClientAddressAnnouncer(context);
    this.timeoutRecord = new ElectionTimeoutRecord(context, (identity) => this.#persist(identity));
    this.relay = new Relay(context);
    this.copiedMember = new CopiedMember(context, options);
    this.parts = [
      this.relay,
      this.copiedMember,
      this.timeoutRecord,
      this.formation,
      this.peerProblems,
      oneWayProbe,
      this.leaderProbe,
      new AckTimer(context, liveness),
      this.reportedLiveness,
      ledger,
      policy.probation,
      // A dead voter is replaced before any other change, which would count on its vote.
      new Autopilot(context, liveness, ledger),
      this.#changes,
      this.handover,
      this.#joinRequests,
      domains,
      policy.leaderSearch,
      this.laggingLearners,
      this.levels,
      this.#corruptionCheck,
      this.#admission,
      this.#admission.versions,
    ];
    this.frameHandlers = {
      [FRAME_ANNOUNCE]: (from, bytes, raft) => this.addresses.onAnnounce(from, bytes, raft),
      [FRAME_CHANGE_MEMBER]: (from, bytes, raft) => this.#changes.onChangeMember(from, bytes, raft),
      [FRAME_CHANGE_REJECTED]: (_from, bytes) => this.#changes.onRejected(bytes),
      [FRAME_PLACEMENT]: (from, bytes, _raft, now) => domains.onPlacement(from, bytes, now),
      [FRAME_RENEW_TIEBREAKER]: (_from, bytes, raft) => ledger.onRenewalRequest(bytes, raft),
      [FRAME_LINK_CHECK]: (from, bytes, _raft, now) => {
        oneWayProbe.onLinkCheck(from, bytes, now);
        ledger.recheck();
      },
      [FRAME_SILENT_PEERS]: (from, bytes, raft, now) => this.reportedLiveness.onSilentPeers(from, bytes, raft, now),
      [FRAME_LOG_POSITION_REQUEST]: (from, bytes, raft) => this.copiedMember.onRequest(from, bytes, raft),
      [FRAME_LOG_POSITION]: (from, bytes) => this.copiedMember.onResponse(from, bytes),
      [FRAME_STOP]: (from, bytes, _raft, now) => this.handover.onFrame(from, bytes, now),
      [FRAME_REPAIRED]: (_from, bytes) => this.#changes.onRepaired(bytes),
      [FRAME_DATA_HASH]: (from, bytes, raft) => this.#corruptionCheck.onDataHash(from, bytes, raft),
    };
  }

  get identity(): Identity {
    return this.#identity;
  }

  /** Peers whose data diverges from the majority's. Replaced with a new array on every change. */
  get divergedMembers(): readonly MemberId[] {
    return this.#corruptionCheck.divergedMembers;
  }

  /** Returns undefined before the node has joined its cluster. */
  redundancy(): Redundancy | undefined {
    const { raft } = this.#context;
    return raft && describeRedundancy(this.#context, raft, { ...this.#policy, liveness: this.liveness });
  }

  /** Opens the peer listener. `events` receives the input of the node's loop. */
  openTransport(events: Pick<TransportEvents, "onFrame" | "onUp" | "onDown" | "onRedialFailed">): Promise<Transport> {
    const { clock } = this.#context.environment;
    const { twins } = this.#policy;
    const guarded = this.#admission.versions.guard({
      onFrame: events.onFrame,
      admit: (hello) => this.#admit(hello),
      onUp: (peer, hello) => {
        this.peerProblems.onConnected(peer);
        this.liveness.onConnected(peer, clock.now());
        this.domains.onConnectionChanged(peer);
        twins.onConnected(hello);
        this.#admissionUntil = 0;
        events.onUp(peer, hello);
      },
      onDown: (peer, reason) => {
        this.liveness.onDisconnected(peer);
        this.domains.onConnectionChanged(peer);
        twins.onDisconnected(peer);
        events.onDown(peer, reason);
      },
      onRedialFailed: (peer, isRefused) => {
        this.liveness.onRedialFailed(peer, { isRefused });
        this.ledger.recheck();
        events.onRedialFailed?.(peer, isRefused);
      },
      onPong: (peer) => {
        this.liveness.onPong(peer, clock.now());
        twins.onPong(peer, clock.now());
      },
      onProblem: (peer, problem) => this.peerProblems.onProblem(peer, problem),
      onRejected: (peer, reason) => {
        const rejection = parseHandshakeRejection(reason);
        const error = twins.checkRejection(rejection);
        if (error === undefined) this.#admission.onRejected(peer, rejection);
        else this.#context.defer(() => this.#supersede(error));
      },
      onRejectedConnection: (caller) => this.peerProblems.onRejectedConnection(caller),
      mayHaveLevel1Peers: () => {
        const { raft, identity } = this.#context;
        // A new cluster has none, and a joining node cannot know yet.
        return raft === undefined ? identity.bootstrap === undefined : raft.configuration.featureLevel < 2;
      },
      onRequest: (request, isTrusted) =>
        this.formation.handleRequest(request) ??
        twins.handleRequest(request) ??
        this.#policy.leaderSearch.handleRequest(request, isTrusted) ??
        this.#joinRequests.handleRequest(request, isTrusted),
    });
    return this.#context.environment.createTransport(() => this.#admission.hello(), guarded);
  }

  /** Returns false if the frame was dropped here. */
  send(to: MemberId, lane: Lane, frame: readonly Uint8Array[]): boolean {
    return this.#admission.versions.canSend(to) && this.relay.send(to, lane, frame);
  }

  /** Dials the peers. A node without a log starts to bootstrap or join instead. */
  start({ hasLog }: { readonly hasLog: boolean }): void {
    this.#admission.setPeers();
    if (!hasLog) this.formation.start();
  }

  /** Called if the data directory's former address did not respond (twins.ts). */
  onPossibleTwin(): void {
    const { environment, options } = this.#context;
    this.#policy.tiebreak.twinUntil = environment.clock.now() + TWIN_CLAIM_DELAY_MS;
    this.#admissionUntil = environment.clock.now() + options.electionTimeoutMs;
  }

  /** Whether this may be a copy, and its peers have not had the time to say so. */
  get awaitsAdmission(): boolean {
    const { environment, raft } = this.#context;
    return environment.clock.now() < this.#admissionUntil && raft !== undefined && raft.configuration.members.length > 1;
  }

  onRaftStarted(raft: Raft): void {
    assert(this.#identity.phase === "active", "only an active member runs Raft");
    this.#admission.limitLeaderLease();
    this.ledger.onRaftStarted(raft);
    this.#warnIfDiscoveryNeeded(raft);
    if (this.#identity.isDiverged === true) this.#context.state.setTrusted(false, divergedError);
    announcePeerAddress(this.#context, raft.configuration, this.#changes, (identity) => this.#save(identity));
  }

  /** Called when an entry or snapshot has changed the configuration. */
  onConfiguration(): void {
    this.#admission.setPeers();
    this.peerProblems.refresh();
    const { raft } = this.#context;
    if (raft === undefined) return;
    this.liveness.prune(raft);
    this.#warnIfDiscoveryNeeded(raft);
  }

  /** Only discovery renews the cluster lease. */
  #warnIfDiscoveryNeeded({ configuration }: Raft): void {
    const { options, log } = this.#context;
    if (configuration.needsClusterLease === true && options.discovered === undefined)
      log("error", NEEDS_DISCOVERY, { name: this.#identity.name });
  }

  /** Called when a snapshot has replaced the state, which also repairs diverged data. */
  onStateReplaced(): void {
    const { raft } = this.#context;
    if (raft !== undefined) this.#corruptionCheck.onStateReplaced(raft);
    this.#onCorruptionChecked({ isConsistent: true });
  }

  /** Requests a change for a local caller. An upgrade without a level means the newest that a member supports. */
  change(call: Call<"changeMember">, now: number): void {
    const { change } = call;
    const isUpgrade = change.what === "finishUpgrade" && change.featureLevel === 0;
    this.#changes.add(isUpgrade ? { ...call, change: { ...change, featureLevel: this.levels.state().newest } } : call, now);
  }

  /** Returns whether the other members no longer recognize this one. */
  wasRemoved(raft: Raft): boolean {
    return this.#policy.leaderSearch.isRemoved || this.#admission.isRemoved(raft);
  }

  /** Persists that this member was removed, and whom it can contact to rejoin. Stops the node. */
  onRemoved({ configuration }: Raft): void {
    const others = configuration.members.filter(({ id }) => id !== this.#identity.memberId);
    const removedFrom = others.flatMap(({ peerAddress }) => (peerAddress === "" ? [] : [peerAddress]));
    this.#save({ ...this.#identity, removedFrom });
    this.#context.fail(removedError());
  }

  /** Persists that the log is not the cluster's, because after a restart this member might not notice. Stops the node. */
  onContradicted(contradiction: string): void {
    this.#save({ ...this.#identity, contradiction });
    this.#context.fail(contradictionError(contradiction));
  }

  /** A member of the former cluster shows that this copy is from before that cluster grew. */
  #admit(hello: Hello): string | undefined {
    const problem = `${hello.name} still runs the cluster from which this directory was copied before that had other members`;
    if (hello.clusterId === this.#identity.formerClusterId) this.#context.defer(() => this.onContradicted(problem));
    return this.#admission.admit(hello);
  }

  onLedgerReport(report: LedgerReport): void {
    // The node cannot stop in the middle of an iteration.
    if (report.kind === "lost") this.#context.defer(() => this.#onClaimLost(report));
    else if (report.kind === "addresses") this.#policy.leaderSearch.publishedAddresses = report.addresses;
    else this.ledger.onReport(report);
  }

  #onClaimLost({ reason, revision, needsOperator }: LedgerReport & { readonly kind: "lost" }): void {
    const { state } = this.#context;
    const message = `${reason}. ${describeUnsharedWrites(revision, state.revision)}`;
    const next =
      needsOperator === true ? "Restart it to see the choices" : "After a restart, it keeps its files and joins as a new member";
    if (needsOperator !== true) this.#save({ ...this.#identity, superseded: message });
    this.#context.fail(incompatibleError(`${message}. ${next}`, "claim", "another replica's", "this replica's"));
  }

  /** Stops the node for good. Discovery sets its files aside at the next start, when the evidence may be gone. */
  #supersede(error: EngineError): void {
    if (this.#context.options.discovered !== undefined) this.#save({ ...this.#identity, superseded: error.message });
    this.#context.fail(error);
  }

  saveAuthEnabled(isEnabled: boolean): void {
    const { hasAuth = false, ...rest } = this.#identity;
    if (isEnabled !== hasAuth) this.#save(isEnabled ? { ...rest, hasAuth: true } : rest);
  }

  /** Persists whether the data has diverged, because a restart does not fix it. */
  #onCorruptionChecked({ isConsistent }: { readonly isConsistent: boolean }): void {
    const { isDiverged, ...identity } = this.#identity;
    if (isConsistent === (isDiverged !== true)) return;
    this.#save(isConsistent ? identity : { ...identity, isDiverged: true });
    const { state, log } = this.#context;
    state.setTrusted(isConsistent, divergedError);
    if (!isConsistent) return this.#options.onDiverged();
    log("info", "this member's data is consistent with the majority's again", { name: identity.name });
  }

  #save(identity: Identity): void {
    this.#persist(identity).catch(() => {}); // Storage reports its own failures.
  }

  #persist(identity: Identity): Promise<void> {
    assert(identity.incarnation === this.#identity.incarnation, "a data directory keeps its incarnation");
    assert(identity.clusterId === this.#identity.clusterId, "a running member keeps its cluster");
    assert(identity.superseded !== undefined || this.#identity.superseded === undefined, "a superseded member stays superseded");
    assert(identity.removedFrom !== undefined || this.#identity.removedFrom === undefined, "a removal is permanent");
    this.#identity = identity;
    return this.#context.storage.saveIdentity(encodeIdentity(identity));
  }
}

/** `common` is the last revision that this member shares with the winner of a claim, if that is known. */
function describeUnsharedWrites(common: number | undefined, last: number): string {
  if (common === undefined) return `It alone may have its writes since the two parted, such as revision ${last}`;
  // A node that has just restarted may not have applied all of its log.
  if (last <= common) return `It alone has whatever it has written since revision ${common}`;
  return `It alone has revisions ${common + 1} to ${last}, and whatever else it has written since revision ${common}`;
}
