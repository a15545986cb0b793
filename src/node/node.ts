/**
 * A running member: the I/O loop around the pure Raft core. Each iteration gathers input, reads the
 * clock and steps Raft once, then writes the log and sends messages in parallel. Committed entries
 * are applied and their results returned to the callers.
 *
 *   caller -> write -> propose -> { log + fdatasync } in parallel with { same bytes to followers }
 *          -> durable on a quorum -> commit -> apply -> respond
 *
 * The order within an iteration is safety-critical. The clock is read after gathering input,
 * because otherwise a pause between the two could let a read that arrived after the lease expired
 * be served under it. Each component then runs in the order given by #listParts().
 */
import type { MemberId } from "../core/raft/configuration.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import type { ClockMark } from "../core/raft/lease-clock.ts";
import { Raft } from "../core/raft/raft.ts";
import type { RecoveredLog } from "../core/raft/ready.ts";
import { asEngineError, type EngineError, toWire } from "../errors.ts";
import type { Storage } from "../storage/storage.ts";
import type { DiskProgress } from "../storage/thread/disk-protocol.ts";
import { decodeRaftMessage } from "../transport/message-codec.ts";
import type { TlsConfig } from "../transport/peer-tls.ts";
import type { Transport } from "../transport/transport.ts";
import { Applier } from "./consensus/applier.ts";
import type { CallId, CertificateStatus, FromNode, ToNode } from "./context/boundary.ts";
import { closeWithin, endError, removedError, wrongDataError } from "./ending.ts";
import { answeredCall, type CallHandlers } from "./context/call-table.ts";
import type { Environment } from "./context/environment.ts";
import { Enrolment } from "./members/enrolment.ts";
import { tellOwnAddress } from "./members/own-address.ts";
import { encodeIdentity } from "./members/identity.ts";
import type { Identity, NodeContext, LifePhase } from "./context/node-context.ts";
import { Inbox, type PeerFrame } from "./context/inbox.ts";
import { inspect } from "./inspection.ts";
import { FeatureLevels, levelOfEntries } from "./members/feature-levels.ts";
import { FoundingReport } from "./members/founding-report.ts";
import { JoinRequests } from "./members/joining.ts";
import { LinkProblems } from "./members/link-problems.ts";
import { LeaderProposals } from "./leading/leader-proposals.ts";
import {
  FRAME_ANNOUNCE,
  FRAME_FULL_DISK,
  FRAME_PRIORITY,
  FRAME_MOVE_LEADER,
  FRAME_MOVE_LEADER_ANSWER,
} from "./frames/cluster-frames.ts";
import { LeadershipTransfers } from "./leading/leadership-transfers.ts";
import {
  decodeStateWanted,
  FRAME_CHANGE_MEMBER,
  FRAME_CHANGE_REFUSED,
  FRAME_DATA_HASH,
  FRAME_REPAIRED,
  FRAME_STATE_WANTED,
} from "./frames/member-frames.ts";
import { MemberAddresses } from "./members/client-addresses.ts";
import { isReplacing, MemberChanges } from "./members/member-changes.ts";
import { Admission } from "./members/admission.ts";
import { DataCheck } from "./members/data-check.ts";
import { LaggingLearners } from "./members/lagging-learners.ts";
import { LostDisks } from "./members/lost-disks.ts";
import { Upkeep } from "./members/upkeep.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { hasTurn, type NodePart, type TurnPart } from "./context/node-part.ts";
import { openState, type OpenedState } from "./open-state.ts";
import { createOpeningReport } from "./context/opening-report.ts";
import { Outage } from "./consensus/outage.ts";
import { StatusReport } from "./state-reports.ts";
import {
  FRAME_FORWARD,
  FRAME_FORWARD_ACK,
  FRAME_SNAPSHOT_ACK,
  FRAME_SNAPSHOT_BEGIN,
  FRAME_SNAPSHOT_CHUNK,
} from "./frames/peer-frames.ts";
import { NodeSession } from "./consensus/node-session.ts";
import { OwnWrites } from "./consensus/own-writes.ts";
import type {
  NodeCall,
  ReadCall,
  ReplicatedState,
  StateHandlers,
  StateHost,
  StateRestoring,
} from "./context/replicated-state.ts";
import type { OwnWrite } from "./context/internal-write.ts";
import { Proposals } from "./consensus/proposals.ts";
import { RaftOutput } from "./consensus/raft-output.ts";
import { Reads } from "./consensus/reads.ts";
import { isReplaceable, replacementIdentity, withRepairAdvice, type Corruption } from "./members/corrupt-member.ts";
import { readClockMark, recoverMember, withAdvertised } from "./members/recovery.ts";
import { FullDisk } from "./stored/full-disk.ts";
import { FullMembers } from "./members/full-members.ts";
import { Priorities } from "./leading/priorities.ts";
import { SlowDiskHandover } from "./leading/slow-disk-handover.ts";
import { Quota } from "./stored/quota.ts";
import { Snapshots } from "./stored/snapshots.ts";
import { TurnTimer } from "./context/turn-timer.ts";

/** Under sustained writes, a member that the quorum does not need lags by this much. */
const BATCH_DELAY_MS = 8;

/** Handles a frame from a peer. `now` is the node's clock in this iteration. */
type FrameHandler = (from: MemberId, bytes: Uint8Array, raft: Raft, now: number) => void;

/** A node, independent of any thread. The worker, the inline engine and the simulator all run it. */
export class Node {
  readonly #environment: Environment;
  readonly #options: NodeOptions;
  readonly #storage: Storage;
  readonly #deliver: (messages: readonly FromNode[]) => void;
  readonly #context: NodeContext;
  readonly #state: ReplicatedState;
  #identity: Identity;
  #transport: Transport | undefined;
  #raft: Raft | undefined;
  #applier: Applier | undefined;
  readonly #proposals: Proposals;
  readonly #ownWrites = new OwnWrites();
  readonly #reads: Reads;
  readonly #snapshots: Snapshots;
  readonly #output: RaftOutput;
  readonly #admission: Admission;
  readonly #addresses: MemberAddresses;
  readonly #transfers: LeadershipTransfers;
  readonly #changes: MemberChanges;
  readonly #joinRequests: JoinRequests;
  readonly #upkeep: Upkeep;
  readonly #lagging: LaggingLearners;
  readonly #levels: FeatureLevels;
  readonly #dataCheck: DataCheck;
  readonly #enrolment: Enrolment;
  readonly #links: LinkProblems;
  readonly #leaderProposals: LeaderProposals;
  readonly #status: StatusReport;
  readonly #outage = new Outage();
  readonly #quota: Quota;
  readonly #fullMembers: FullMembers;
  readonly #fullDisk: FullDisk;
  readonly #slowDisk: SlowDiskHandover;
  readonly #priorities: Priorities;
  #parts: readonly NodePart[];
  /** The components that run in every iteration. Empty until Raft starts. */
  #turnParts: readonly TurnPart[] = [];
  readonly #handlers: CallHandlers<NodeCall> & StateHandlers;
  /** Frame handlers, keyed by first byte. Unknown frames are ignored because a newer member may send them. */
  readonly #frameHandlers: Readonly<Record<number, FrameHandler>> = {
    [FRAME_FORWARD]: (from, bytes, raft) => this.#proposals.onForward(from, bytes, raft),
    [FRAME_FORWARD_ACK]: (_from, bytes) => this.#proposals.onForwardAck(bytes),
    [FRAME_SNAPSHOT_BEGIN]: (from, bytes, raft) => this.#snapshots.onBegin(from, bytes, raft),
    [FRAME_SNAPSHOT_CHUNK]: (from, bytes) => this.#snapshots.onChunk(from, bytes),
    [FRAME_SNAPSHOT_ACK]: (from, bytes, _raft, now) => this.#snapshots.onAck(from, bytes, now),
    [FRAME_ANNOUNCE]: (from, bytes, raft) => this.#addresses.onAnnounce(from, bytes, raft),
    [FRAME_MOVE_LEADER]: (from, bytes, raft) => this.#transfers.onMoveLeader(from, bytes, raft),
    [FRAME_MOVE_LEADER_ANSWER]: (from, bytes, raft, now) => this.#transfers.onAnswer(from, bytes, raft, now),
    [FRAME_CHANGE_MEMBER]: (from, bytes, raft) => this.#changes.onChangeMember(from, bytes, raft),
    [FRAME_CHANGE_REFUSED]: (_from, bytes) => this.#changes.onRefused(bytes),
    [FRAME_REPAIRED]: (_from, bytes) => this.#changes.onRepaired(bytes),
    [FRAME_DATA_HASH]: (from, bytes, raft) => this.#dataCheck.onDataHash(from, bytes, raft),
    [FRAME_STATE_WANTED]: (from, bytes, raft, now) => {
      const index = decodeStateWanted(bytes) ?? Number.POSITIVE_INFINITY;
      if (raft.progress().some(({ id }) => id === from) && this.#state.appliedIndex >= index)
        this.#snapshots.send(from, raft, now);
    },
    [FRAME_PRIORITY]: (from, bytes, raft, now) => this.#priorities.onPriority(from, bytes, raft, now),
    [FRAME_FULL_DISK]: (from, bytes, _raft, now) => this.#fullMembers.onFullDisk(from, bytes, now),
  };

  #certificates: readonly CertificateStatus[] = [];
  #peerPortWarning: string | undefined;
  readonly #inbox = new Inbox();
  #unreachable: MemberId[] = [];
  #reachable: MemberId[] = [];
  #outbox: FromNode[] = [];
  #scheduled = false;
  readonly #timer: TurnTimer;
  #expireAt = Number.POSITIVE_INFINITY;
  #phase: LifePhase = "open";
  #failure: EngineError | undefined;
  #closeBy = 0;
  /**
   * How long a closing node waits for a member that is replacing a lost one. `timeoutMs` is the
   * time left for the rest of the shutdown.
   */
  #waitsFor: { readonly by: number; readonly timeoutMs: number } | undefined;
  #turnNow = 0;

  private constructor(parts: {
    readonly environment: Environment;
    readonly options: NodeOptions;
    readonly storage: Storage;
    readonly identity: Identity;
    readonly corruption: Corruption | undefined;
    readonly createState: (host: StateHost) => OpenedState;
    readonly deliver: (messages: readonly FromNode[]) => void;
  }) {
    const { environment, options, storage, identity } = parts;
    this.#environment = environment;
    this.#options = options;
    this.#storage = storage;
    this.#identity = identity;
    this.#deliver = parts.deliver;
    this.#timer = new TurnTimer(environment.clock, () => this.#wake());
    this.#context = this.#createContext(environment.random.uint32());
    this.#links = new LinkProblems(this.#context);
    const { bootId, post, send } = this.#context;
    const fail = (call: CallId, error: EngineError): void => {
      if (!this.#ownWrites.failed(call, error)) post({ kind: "failed", call, error: toWire(error) });
    };
    const opened = parts.createState({
      post,
      read: (call, now, serve) => this.#addRead(call, now, serve),
      write: (write) => this.#writeOwn(write),
      leaseClock: () => this.#raft?.leaseClock() ?? this.#state.clockMs,
      featureLevel: () => this.#raft?.configuration.featureLevel ?? 1,
      clusterId: () => this.#identity.clusterId,
      accountsDoubt: () => (identity.hasAuth === true ? "all" : storage.recovered.log === undefined ? "data" : "none"),
      noteAuth: (isEnabled) => {
        const { hasAuth = false, ...rest } = this.#identity;
        if (isEnabled !== hasAuth) this.#saveIdentity(isEnabled ? { ...rest, hasAuth: true } : rest);
      },
      log: (level, message, fields) => post({ kind: "log", level, message, fields }),
      wake: () => this.#wake(),
      fail: (error) => this.#fail(error),
    });
    this.#state = opened.state;
    this.#fullMembers = new FullMembers(this.#context);
    this.#quota = new Quota(this.#context, this.#fullMembers);
    this.#proposals = new Proposals({
      memberId: () => this.#identity.memberId,
      bootId,
      resendMs: options.electionTimeoutMs / 2,
      pendingBytesMax: options.pendingBytesMax,
      space: this.#quota,
      isHeld: () => this.#state.holdsCalls,
      isCopyBehind: () => this.#snapshots.lag?.isLong === true,
      isLed: () => this.#raft?.leader !== undefined,
      isBehind: (call) => this.#state.isBehind?.(call) === true,
      session:
        this.#state.kv === undefined
          ? undefined
          : new NodeSession({ now: () => this.#turnNow, write: (write) => this.#writeOwn(write) }),
      send,
      fail,
    });
    this.#reads = new Reads({
      applied: () => ({ index: this.#state.appliedIndex, revision: this.#state.revision }),
      fail,
      isHeld: () => this.#state.holdsCalls,
      retryMs: Math.max(1, options.heartbeatMs / 2),
      wallNow: () => environment.clock.wallNow(),
    });
    this.#snapshots = new Snapshots({
      context: this.#context,
      stored: opened.stored,
      isBetweenEntries: () => this.#applier!.isBetweenEntries,
      install: (restored, meta) => this.#install(restored, meta),
      isTooNew: (from, level) => this.#levels.isTooNew(from, level),
      hasFullDisk: (id) => this.#fullMembers.hasFullDisk(id),
    });
    this.#output = new RaftOutput({ context: this.#context, reads: this.#reads, snapshots: this.#snapshots });
    const report = new FoundingReport(this.#context);
    this.#levels = new FeatureLevels(this.#context);
    const lostDisks = new LostDisks(this.#context);
    this.#enrolment = new Enrolment(this.#context, {
      report,
      lostDisks,
      corruption: parts.corruption,
      links: this.#links,
      onSaved: (saved) => {
        this.#identity = saved;
      },
      onActive: (active, log) => this.#onActive(active, log),
    });
    this.#admission = new Admission(this.#context, {
      foundingReport: report,
      levels: this.#levels,
      onCalled: (name) => this.#enrolment.onCalled(name),
    });
    this.#addresses = new MemberAddresses(this.#context);
    this.#transfers = new LeadershipTransfers(this.#context, (call, timeoutMs, done) =>
      this.#addRead({ call, timeoutMs, consistency: "linearizable", minRevision: 0 }, this.#turnNow, done),
    );
    this.#dataCheck = new DataCheck(this.#context, {
      onJudged: (isRight) => this.#onDataJudged(isRight),
      isReceiving: () => this.#snapshots.isReceiving,
    });
    this.#changes = new MemberChanges(this.#context, {
      levels: this.#levels,
      repair: (raft) => this.#dataCheck.repair(raft),
      placeOf: (id) => this.#admission.placeOf(id),
    });
    this.#joinRequests = new JoinRequests(this.#context, lostDisks);
    this.#lagging = new LaggingLearners(this.#context);
    this.#upkeep = new Upkeep(this.#context);
    this.#leaderProposals = new LeaderProposals(this.#context);
    this.#status = new StatusReport(this.#context, {
      space: this.#quota,
      links: this.#links,
      dataCheck: this.#dataCheck,
      reads: this.#reads,
      wasRemoved: (raft) => this.#admission.isRemoved(raft),
    });
    this.#fullDisk = new FullDisk({
      context: this.#context,
      snapshots: this.#snapshots,
      write: (write) => this.#writeOwn(write),
    });
    this.#priorities = new Priorities(this.#context);
    this.#slowDisk = new SlowDiskHandover(this.#context, this.#output, this.#fullMembers);
    this.#parts = this.#listParts();
    this.#handlers = { ...this.#state.handlers, ...this.#createHandlers() };
  }

  /** Creates the components' live view of this node. */
  #createContext(bootId: number): NodeContext {
    // oxlint-disable-next-line no-this-alias, typescript/no-this-alias -- the getters below have a `this` of their own
    const node = this;
    const later = (run: () => void): void => this.#later(run);
    // V8 would put an object literal with getters in dictionary mode, and this object is on the hot
    // path.
    return new (class implements NodeContext {
      readonly environment = node.#environment;
      readonly options = node.#options;
      readonly storage = node.#storage;
      readonly bootId = bootId;
      readonly post: NodeContext["post"] = (message) => void node.#outbox.push(node.#links.explain(message));
      readonly send: NodeContext["send"] = (to, lane, frame) => node.#transport?.send(to, lane, frame) ?? false;
      readonly wake = () => node.#wake();
      readonly later = later;
      readonly fail = (error: EngineError) => node.#fail(error);
      get state() {
        return node.#state;
      }
      get identity() {
        return node.#identity;
      }
      get phase() {
        return node.#phase;
      }
      get failure() {
        return node.#failure;
      }
      get raft() {
        return node.#raft;
      }
      get transport() {
        return node.#transport;
      }
    })();
  }

  /**
   * Recovers the data directory and starts participating in the cluster. Rejects with the errors
   * that docs/api.md lists for Engine.open.
   */
  static open(environment: Environment, options: NodeOptions, deliver: (messages: readonly FromNode[]) => void): Promise<Node> {
    return Node.#open(environment, options, deliver, undefined)
      .catch((error: unknown) => {
        if (!isReplaceable(error, options)) throw error;
        return Node.#open(environment, options, deliver, error);
      })
      .catch((error: unknown) => {
        throw withRepairAdvice(error, options);
      });
  }

  /** Given `corruption`, the error from a first attempt, the node replaces the directory's member. */
  static async #open(
    environment: Environment,
    options: NodeOptions,
    deliver: (messages: readonly FromNode[]) => void,
    corruption: Corruption | undefined,
  ): Promise<Node> {
    const report = createOpeningReport(environment.clock, deliver);
    const onProgress = ({ bytes, bytesMax }: DiskProgress): void => report("replaying", bytesMax === 0 ? 1 : bytes / bytesMax);
    const isCorrupt = corruption !== undefined;
    const storage = await environment.openStorage({ unsafeNoFsync: options.unsafeNoFsync, isCorrupt, onProgress });
    let opened: OpenedState | undefined;
    try {
      const { identity, log } = isCorrupt
        ? {
            identity: replacementIdentity({ stored: storage.recovered.identity, corruption }, options, environment),
            log: undefined,
          }
        : await recoverMember(storage, options, environment);
      const open = await openState({
        environment,
        options,
        storage,
        log: log ?? storage.recovered.log,
        onProgress: (done) => report("loading", done),
      });
      const createState = (host: StateHost): OpenedState => (opened = open(host));
      const node = new Node({
        environment,
        options: withAdvertised(options, identity),
        storage,
        identity,
        corruption,
        createState,
        deliver,
      });
      environment.observe?.(() => ({ raft: node.#raft, machine: opened?.kv?.kv, appliedIndex: node.#state.appliedIndex }));
      if (storage.recovered.identity === undefined && log !== undefined) node.#enrolment.reportAlone();
      await node.#start(log);
      return node;
    } catch (error) {
      // Report the original error, which cleanup errors would mask.
      await opened?.state.close().catch(() => {});
      await storage.close().catch(() => {});
      throw error;
    }
  }

  async #start(log: RecoveredLog | undefined): Promise<void> {
    const { clock } = this.#environment;
    this.#turnNow = clock.now();
    for (const { of, ...fields } of this.#storage.recovered.discarded ?? []) {
      const message = `discarded a torn write at the end of the ${of}; no acknowledged write depends on it`;
      this.#outbox.push({ kind: "log", level: "warn", message, fields });
    }
    // Raft must exist before the first frame can arrive.
    if (log !== undefined) this.#startRaft(log, await readClockMark(this.#storage, log));
    if (this.#options.peer !== undefined) {
      this.#transport = await this.#environment.createTransport(() => this.#admission.hello(), {
        judge: (hello) => this.#admission.judge(hello),
        onFrame: (from, lane, bytes) => {
          this.#inbox.addFrame({ from, lane, bytes });
          this.#wake();
        },
        onUp: (peer) => {
          this.#links.onConnected(peer);
          this.#reachable.push(peer);
          this.#wake();
        },
        onDown: (peer) => {
          this.#unreachable.push(peer);
          this.#wake();
        },
        onProblem: (peer, problem) => this.#links.onProblem(peer, problem),
        onRefused: (peer, reason) => this.#admission.onRefused(peer, reason),
        onRefusedCaller: (caller) => this.#links.onRefusedCaller(caller),
        onQuestion: (question, isTrusted) => this.#enrolment.answer(question) ?? this.#joinRequests.answer(question, isTrusted),
      });
      this.#admission.setPeers();
    }
    if (log === undefined) this.#enrolment.start();
    this.#storage.failed.then(
      (error) => this.#fail(error),
      () => {},
    );
    this.#publish();
    this.#status.refresh();
    this.#deliver([{ kind: "opened", status: this.#status.status, shared: this.#state.shared() }]);
    this.#wake();
  }

  #startRaft(recovered: RecoveredLog, clockMark?: ClockMark): void {
    const { clock, random } = this.#environment;
    const { electionTimeoutMs, heartbeatMs, logMemoryBytesMax } = this.#options;
    const now = clock.now();
    const raft = new Raft({
      id: this.#identity.memberId,
      recovered,
      timing: { electionTimeoutMs, heartbeatMs, batchDelayMs: Math.min(BATCH_DELAY_MS, heartbeatMs / 2) },
      limits: { entriesInMemoryBytesMax: logMemoryBytesMax, uncommittedBytesMax: logMemoryBytesMax },
      random: () => random.uint32(),
      now,
      clockOrigin: this.#environment.clockOrigin,
      clockMark,
      wallNow: clock.wallNow(),
    });
    this.#raft = raft;
    this.#admission.boundLease();
    this.#applier = new Applier({
      raft,
      storage: this.#storage,
      state: this.#state,
      copyLag: this.#snapshots.lag,
      now: () => clock.now(),
      isHeld: () => raft.wantsState,
      hasCaughtUp: () => this.#reads.hasCaughtUp,
      turnRecordsMax: this.#options.turnRecordsMax,
      onTerm: (term) => this.#proposals.onTermApplied(term),
      callOf: (header) => this.#proposals.callOf(header),
      deliveryOf: (header) => this.#proposals.deliveryOf(header),
      onResults: (header, results) => {
        if (this.#proposals.hasHeldBack) this.#wake();
        const call = this.#proposals.callOf(header);
        if (this.#proposals.onApplied(header, results)) return;
        if (call === undefined || this.#ownWrites.done(call, results)) return;
        this.#outbox.push({ kind: "written", call, results });
        this.#state.onAnswered?.(call, results.length);
      },
      onConfiguration: () => this.#onConfiguration(),
      onApplied: () => this.#reads.onApplied(),
      wake: () => this.#wake(),
    });
    this.#snapshots.start(raft, recovered.base.lastIncludedIndex);
    if (this.#identity.hasWrongData === true) this.#state.trust?.(false, wrongDataError);
    tellOwnAddress(this.#context, raft.configuration, this.#changes, (identity) => this.#saveIdentity(identity));
    this.#parts = this.#listParts();
    this.#turnParts = this.#parts.filter(hasTurn);
  }

  /** Returns all components in iteration order. The applier is absent until Raft starts. */
  #listParts(): readonly NodePart[] {
    return [
      this.#enrolment,
      this.#links,
      this.#transfers,
      this.#changes,
      this.#joinRequests,
      this.#upkeep,
      this.#lagging,
      this.#levels,
      this.#dataCheck,
      this.#admission,
      // Must determine whether a quorum has space before anything is proposed.
      this.#fullMembers,
      this.#proposals,
      this.#reads,
      // Start the disk write and replication first, so that they overlap with applying.
      this.#output,
      this.#applier,
      this.#leaderProposals,
      this.#addresses,
      this.#quota,
      this.#fullDisk,
      this.#slowDisk,
      this.#priorities,
      // Flush whatever the components above have proposed or requested since.
      this.#output,
      this.#snapshots,
      this.#state,
    ].filter((part) => part !== undefined);
  }

  /** Called when the node has bootstrapped or joined its cluster. */
  #onActive(identity: Identity, log: RecoveredLog): void {
    this.#identity = identity;
    this.#turnNow = this.#environment.clock.now();
    this.#startRaft(log);
    this.#links.refresh();
    this.#admission.setPeers();
    this.#wake();
  }

  #saveIdentity(identity: Identity): void {
    this.#identity = identity;
    this.#storage.saveIdentity(encodeIdentity(identity)).catch(() => {}); // Storage reports its own failures.
  }

  /** Persists that this member was removed, and whom it can contact to rejoin. */
  #onRemoved({ configuration }: Raft): void {
    const others = configuration.members.filter(({ id }) => id !== this.#identity.memberId);
    const removedFrom = others.flatMap(({ peerAddress }) => (peerAddress === "" ? [] : [peerAddress]));
    this.#saveIdentity({ ...this.#identity, removedFrom });
    this.#fail(removedError());
  }

  receive(messages: readonly ToNode[]): void {
    this.#inbox.addCalls(messages);
    this.#wake();
  }

  /**
   * Accepts calls and runs an iteration immediately unless one is already scheduled, which saves a
   * lone write one event-loop round. Must not be called from within an iteration.
   */
  receiveAtOnce(messages: readonly ToNode[]): void {
    this.#inbox.addCalls(messages);
    if (!this.#scheduled) this.#runTurn();
  }

  #wake(): void {
    if (this.#scheduled || this.#phase === "closed") return;
    this.#scheduled = true;
    this.#environment.clock.defer(this.#runTurn);
  }

  readonly #runTurn = (): void => {
    this.#scheduled = false;
    try {
      this.#turn();
    } catch (error) {
      this.#fail(asEngineError(error));
    }
  };

  #turn(): void {
    if (this.#phase === "closed") return;
    // The clock must be read after gathering input.
    const frames = this.#inbox.gather();
    const now = this.#environment.clock.now();
    this.#turnNow = now;
    const raft = this.#raft;
    if (this.#phase === "failed") {
      this.#refuseTurn();
      this.#flush();
      if (this.#inbox.hasMore) this.#wake();
      return;
    }
    raft?.advance(now, this.#environment.clock.wallNow());
    if (raft !== undefined) this.#takeEvents(raft, now);
    else this.#reachable.length = this.#unreachable.length = 0;
    for (const frame of frames) this.#onFrame(frame, now);
    for (let call = this.#inbox.nextCall(); call !== undefined; call = this.#inbox.nextCall()) this.#onCall(call, now);
    for (const part of this.#turnParts) {
      // A component may have stopped the node.
      if (this.#raft === undefined) break;
      if (!part.isIdle(this.#raft)) part.poll(this.#raft, now);
    }
    if (this.#raft !== undefined) this.#publish();
    if (this.#state.pump(now) || this.#inbox.hasMore) this.#wake();
    this.#expire(now);
    this.#stepClosing(now);
    this.#status.refresh();
    this.#outage.observe(this.#status.status, now);
    if (this.#status.isRemoved && raft !== undefined) this.#onRemoved(raft);
    this.#flush();
    this.#arm(now);
    this.#environment.onTurn?.();
  }

  #takeEvents(raft: Raft, now: number): void {
    if (this.#unreachable.length + this.#reachable.length > 0) this.#takeLinkEvents(raft, now);
    this.#output.settle(raft);
  }

  #takeLinkEvents(raft: Raft, now: number): void {
    for (const peer of this.#unreachable.splice(0)) raft.onLinkBroken(peer);
    for (const peer of this.#reachable.splice(0)) {
      raft.onUnreachable(peer); // Messages on the old connection may be lost, so Raft probes the peer.
      this.#proposals.onLinkUp(peer, now);
    }
  }

  #onFrame({ from, bytes }: PeerFrame, now: number): void {
    const type = bytes[0];
    if (type === undefined) return;
    const raft = this.#raft;
    if (raft === undefined) return;
    if (type < FRAME_FORWARD) {
      const message = decodeRaftMessage(bytes, { from, to: this.#identity.memberId });
      if (message === undefined || this.#levels.isTooNew(from, levelOfEntries(message))) return;
      if (this.#fullDisk.takes(message)) raft.step(message);
      return;
    }
    this.#frameHandlers[type]?.(from, bytes, raft, now);
  }

  #onCall(call: ToNode, now: number): void {
    if (this.#phase !== "open" && call.kind !== "close" && call.kind !== "cancel") return this.#refuse(call);
    // A leader may have emerged in this very iteration.
    const refusal = this.#raft?.leader === undefined ? this.#outage.refusal(call, now) : undefined;
    if (refusal !== undefined && call.kind === "write") this.#proposals.failed += call.commands;
    if (refusal !== undefined) return this.#context.post({ kind: "failed", call: answeredCall(call)!, error: toWire(refusal) });
    const handler = this.#handlers[call.kind] as ((call: ToNode, now: number) => void) | undefined;
    if (handler === undefined) this.#refuse(call);
    else handler(call, now);
  }

  #createHandlers(): CallHandlers<NodeCall> {
    return {
      write: (call, now) => {
        // Write results depend on the data too.
        if (this.#identity.hasWrongData !== true) this.#addWrite(call, now);
        else this.#outbox.push({ kind: "failed", call: call.call, error: toWire(wrongDataError(false)) });
      },
      cancel: ({ call }) => {
        for (const part of this.#parts) part.cancel?.(call);
      },
      members: (call, now) =>
        this.#addRead({ ...call, consistency: "linearizable", minRevision: 0 }, now, () =>
          this.#outbox.push({ kind: "members", call: call.call, members: this.#status.members }),
        ),
      moveLeader: (call, now) => {
        this.#transfers.add(call, now);
        this.#expireBy(now + call.timeoutMs);
      },
      changeMember: (call, now) => this.#addChange(call, now),
      announce: ({ clientAddresses }) => this.#addresses.announce(clientAddresses),
      renewLinks: ({ tls }) => this.#renewLinks(tls),
      certificates: ({ certificates, peerPortWarning }) => {
        this.#peerPortWarning = peerPortWarning;
        this.#certificates = certificates;
      },
      inspect: (call) => this.#onInspect(call),
      attach: ({ call }) => {
        const { status } = this.#status;
        this.#outbox.push({ kind: "opened", status, shared: this.#state.shared(), firstCall: call });
      },
      close: ({ timeoutMs }, now) => this.#close(now, timeoutMs),
    };
  }

  /**
   * The caller's thread has validated the certificates. If this thread still cannot use them, peer
   * connections keep the old ones and the node continues.
   */
  #renewLinks(tls: TlsConfig): void {
    try {
      this.#transport?.setTls?.(tls);
    } catch (error) {
      const fields = { reason: asEngineError(error).message };
      this.#outbox.push({ kind: "log", level: "error", message: "links between members keep their old certificates", fields });
    }
  }

  #onInspect({ call, limitsOf }: ToNode & { readonly kind: "inspect" }): void {
    const parts = {
      space: this.#quota,
      status: this.#status,
      proposals: this.#proposals,
      certificates: this.#certificates,
      peerPortWarning: this.#peerPortWarning,
      laggingLearners: this.#lagging.names(),
      featureLevels: this.#levels.state(),
      limitsOf,
    };
    this.#outbox.push({ kind: "inspect", call, inspection: inspect(this.#context, parts) });
  }

  #addWrite(write: Parameters<Proposals["add"]>[0], now: number): void {
    this.#proposals.add(write, now);
    this.#expireBy(now + write.timeoutMs);
  }

  /**
   * A change is complete when the local configuration matches it, which a stale one might do by
   * coincidence, so a linearizable read comes first. A member that has moved or diverged cannot
   * read.
   */
  #addChange(call: ToNode & { readonly kind: "changeMember" }, now: number): void {
    const { change } = call;
    const add = (): void => {
      const isUpgrade = change.what === "finishUpgrade" && change.featureLevel === 0;
      this.#changes.add(isUpgrade ? { ...call, change: { ...change, featureLevel: this.#levels.state().newest } } : call, now);
      this.#expireBy(now + call.timeoutMs);
      this.#wake();
    };
    if (change.what === "repair" || (change.what === "update" && change.id === this.#identity.memberId)) add();
    else this.#addRead({ ...call, consistency: "linearizable", minRevision: 0 }, now, add);
  }

  #writeOwn(write: OwnWrite): void {
    this.#addWrite({ ...write, call: this.#ownWrites.add(write), isUrgent: true }, this.#turnNow);
  }

  #addRead({ call, consistency, minRevision, stalenessMsMax, timeoutMs }: ReadCall, now: number, serve: () => void): void {
    // Reads wait until the cluster is bootstrapped, because the empty state would not be a valid
    // result.
    this.#reads.add({ call, consistency, minRevision, stalenessMsMax, timeoutMs, deadline: now + timeoutMs, serve });
    this.#expireBy(now + timeoutMs);
  }

  /** Handles an event that occurred between iterations as part of the next one. */
  #later(run: () => void): void {
    this.#environment.clock.defer(() => {
      if (this.#phase === "closed" || this.#phase === "failed") return;
      try {
        run();
      } catch (error) {
        this.#fail(asEngineError(error));
      }
      this.#wake();
    });
  }

  /** Called when an entry or snapshot has changed the configuration. */
  #onConfiguration(): void {
    this.#admission.setPeers();
    this.#links.refresh();
  }

  /** Replaces the entire state with a snapshot. */
  #install(restored: StateRestoring, meta: SnapshotMeta): void {
    this.#state.replace(restored, meta);
    if (this.#raft !== undefined) this.#dataCheck.onStateReplaced(this.#raft);
    this.#onDataJudged(true);
    this.#applier!.onStateReplaced();
    this.#proposals.onStateReplaced();
    this.#onConfiguration();
    this.#publish();
  }

  /** Persists whether the data has diverged, because a restart does not fix it. */
  #onDataJudged(isRight: boolean): void {
    const { hasWrongData, ...identity } = this.#identity;
    if (isRight === (hasWrongData !== true)) return;
    this.#saveIdentity(isRight ? identity : { ...identity, hasWrongData: true });
    this.#state.trust?.(isRight, wrongDataError);
    if (!isRight) for (const part of [this.#proposals, this.#reads]) part.failAll(wrongDataError);
    const { name } = identity;
    if (isRight)
      this.#outbox.push({ kind: "log", level: "info", message: "the data of this member are right again", fields: { name } });
  }

  #publish(): void {
    this.#state.publish(this.#phase === "open" ? this.#raft : undefined);
  }

  #expireBy(deadline: number): void {
    this.#expireAt = Math.min(this.#expireAt, deadline);
  }

  #expire(now: number): void {
    this.#expireBy(this.#state.expireAt);
    if (now < this.#expireAt) return;
    const next = Math.min(...this.#parts.map((part) => part.expire?.(now) ?? Number.POSITIVE_INFINITY));
    // Deadlines have 20 ms granularity, so that thousands of pending calls are scanned
    // infrequently.
    this.#expireAt = Math.max(next, now + 20);
  }

  #arm(now: number): void {
    const raft = this.#raft;
    let at = Math.min(this.#state.deadline(), this.#expireAt);
    if (raft !== undefined) {
      at = Math.min(at, raft.nextDeadline());
      for (const part of this.#turnParts) if (!part.isIdle(raft)) at = Math.min(at, part.deadline(raft, now));
    }
    if (this.#phase === "closing") at = Math.min(at, this.#closeBy);
    this.#timer.set(this.#phase === "closed" ? Number.POSITIVE_INFINITY : at, now);
  }

  #flush(): void {
    if (this.#outbox.length === 0) return;
    const messages = this.#outbox;
    this.#outbox = [];
    this.#deliver(messages);
  }

  /** Stops immediately, like a process crash, with no leadership transfer and no responses. */
  kill(): void {
    if (this.#phase === "closed") return;
    this.#phase = "closed";
    this.#publish();
    this.#stopParts();
    this.#timer.cancel();
    this.#storage.close().catch(() => {}); // There is no caller left to report an error to.
  }

  /** Rejects this iteration's remaining calls. */
  #refuseTurn(): void {
    for (let call = this.#inbox.nextCall(); call !== undefined; call = this.#inbox.nextCall()) this.#refuse(call);
  }

  #refuse(call: ToNode): void {
    if (call.kind === "close") return this.#close(this.#turnNow, call.timeoutMs);
    // Inspection matters most when the node has failed.
    if (call.kind === "inspect" && this.#phase !== "closed") return this.#onInspect(call);
    const id = answeredCall(call);
    if (id !== undefined) this.#outbox.push({ kind: "failed", call: id, error: toWire(endError(this.#failure, false)) });
  }

  #failPending(): void {
    for (const part of this.#parts) part.failAll?.((mayHaveApplied) => endError(this.#failure, mayHaveApplied));
    this.#refuseTurn();
  }

  /**
   * Stops the node, but not the process, after a disk failure, corrupt file or violated invariant.
   * The node reports the reason and stops leading.
   */
  #fail(error: EngineError): void {
    if (this.#phase === "failed" || this.#phase === "closed") return;
    const closing = this.#phase === "closing";
    this.#phase = "failed";
    this.#failure = error;
    this.#stopParts();
    this.#failPending();
    this.#publish();
    this.#status.refresh();
    this.#flush();
    if (closing) this.#finish();
    else this.#arm(this.#turnNow);
  }

  #stopParts(): void {
    for (const part of this.#parts) part.stop?.();
    this.#raft = undefined;
    const transport = this.#transport;
    this.#transport = undefined;
    transport?.close().catch(() => {}); // The kernel cleans up any sockets that fail to close.
  }

  #close(now: number, timeoutMs: number): void {
    if (this.#phase === "failed") return this.#finish();
    if (this.#phase !== "open") return;
    this.#phase = "closing";
    this.#waitsFor = { by: now + timeoutMs / 2, timeoutMs: timeoutMs / 2 };
    this.#closeBy = this.#waitsFor.by;
  }

  /** Transfers leadership, so that the others need not wait for an election timeout. */
  #handOver(now: number, timeoutMs: number): void {
    // Raft aborts the transfer by then, so waiting longer gains nothing.
    this.#closeBy = now + Math.min(timeoutMs / 2, this.#options.electionTimeoutMs);
    const raft = this.#raft;
    if (raft?.role !== "leader" || raft.configuration.incoming.length === 1 || raft.transferLeadership(undefined) !== undefined)
      this.#closeBy = now;
  }

  /**
   * First waits for any member that is replacing a lost one. Stopping before that member can vote
   * might cost the quorum, and losing this disk too might then lose acknowledged writes.
   */
  #stepClosing(now: number): void {
    if (this.#phase !== "closing") return;
    if (this.#waitsFor !== undefined) {
      const { by, timeoutMs } = this.#waitsFor;
      if (now < by && this.#raft?.isVoter() === true && isReplacing(this.#raft.configuration)) return;
      this.#waitsFor = undefined;
      this.#handOver(now, timeoutMs);
    }
    if (now < this.#closeBy && this.#raft?.role === "leader") return;
    this.#finish();
  }

  #finish(): void {
    if (this.#phase === "closed") return;
    this.#failPending();
    this.#phase = "closed";
    this.#stopParts();
    this.#timer.cancel();
    this.#publish();
    this.#status.refresh();
    this.#flush();
    const closed = (): void => this.#deliver([{ kind: "closed" }]);
    closeWithin(this.#state, this.#environment.clock)
      .then(() => this.#storage.close())
      .then(closed, closed);
  }
}
