/** Creates a node's components, connects them, and defines the order in which each iteration runs them. */
import type { SnapshotMeta } from "../core/raft/message.ts";
import type { EngineError } from "../errors.ts";
import { CallRouter, type CallRouterOptions } from "./call-router.ts";
import { FRAME_RELAY, FRAME_SNAPSHOT_REQUEST, FRAME_WALL_CLOCK } from "./frames/member-frames.ts";
import { NodeSession } from "./consensus/node-session.ts";
import { Proposals } from "./consensus/proposals.ts";
import { RaftOutput } from "./consensus/raft-output.ts";
import { Reads } from "./consensus/reads.ts";
import type { CallId } from "../protocol/messages.ts";
import type { NodeContext } from "./context/node-context.ts";
import { isPolled, type FrameHandlers, type NodeComponent, type PolledComponent } from "./context/node-component.ts";
import type { InternalWrite } from "../protocol/internal-write.ts";
import type { MachineRestorer, NodeMachine } from "./persistence/node-machine.ts";
import {
  FRAME_EXCLUSIONS,
  FRAME_FULL_DISK,
  FRAME_MOVE_LEADER,
  FRAME_MOVE_LEADER_RESPONSE,
  FRAME_PRIORITY,
} from "./frames/cluster-frames.ts";
import {
  FRAME_FORWARD,
  FRAME_FORWARD_ACK,
  FRAME_FORWARD_PROBE,
  FRAME_SNAPSHOT_ACK,
  FRAME_SNAPSHOT_BEGIN,
  FRAME_SNAPSHOT_CHUNK,
} from "./frames/peer-frames.ts";
import { DiagnosticsCalls } from "./diagnostics/diagnostics-calls.ts";
import { Monitor } from "./diagnostics/monitor.ts";
import { FRAME_DIAGNOSTICS_REQUEST, FRAME_DIAGNOSTICS_RESPONSE } from "./frames/diagnostics-frames.ts";
import { TimeMarks } from "./leadership/time-marks.ts";
import { LeaderProposals } from "./leadership/leader-proposals.ts";
import { LeadershipTransfers } from "./leadership/leadership-transfers.ts";
import { LeaderExclusions } from "./leadership/leader-exclusions.ts";
import { LeaderPriorities } from "./leadership/leader-priorities.ts";
import { SlowDiskTransfer } from "./leadership/slow-disk-transfer.ts";
import { SpaceAlarms } from "./membership/integrity/space-alarms.ts";
import type { Membership } from "./membership/membership.ts";
import { StatusReporter } from "./status-reporter.ts";
import { FRAME_BACKUP_REPORT } from "./frames/backup-frames.ts";
import { BackupTailFeed } from "./persistence/backup-tail-feed.ts";
import { BackupFeed } from "./persistence/backup-feed.ts";
import { FullDisk } from "./persistence/full-disk.ts";
import { Quota } from "./persistence/quota.ts";
import { RaftSnapshots } from "./persistence/raft-snapshots.ts";
import { FeatureServices } from "./feature-services.ts";
import { ReadLeases } from "./consensus/read-leases.ts";
import { FRAME_READ_LEASE } from "./frames/read-lease-frames.ts";
import { isObserved } from "../core/kv/commands/observed-commands.ts";
import { Housekeeping } from "./housekeeping.ts";
import { Applier } from "./consensus/applier.ts";

/** What the components need from the node, besides its context. */
export interface ComponentHost {
  readonly membership: Membership;
  /** What the record store held when the node opened. */
  readonly stored: NodeMachine["stored"];
  /** Returns the node's clock in the current iteration. */
  readonly now: () => number;
  readonly install: (restored: MachineRestorer, meta: SnapshotMeta) => void;
  readonly close: (timeoutMs: number) => void;
  /** Schedules an iteration that may skip the housekeeping. */
  readonly wake: () => void;
}

/** The components that the node's loop calls directly. */
export interface Components extends CallRouterOptions {
  readonly calls: CallRouter;
  readonly applier: Applier;
  readonly output: RaftOutput;
  readonly snapshots: RaftSnapshots;
  readonly fullDisk: FullDisk;
  readonly spaceAlarms: SpaceAlarms;
  /** Unknown frames are ignored, because a newer member may send them. */
  readonly frameHandlers: FrameHandlers;
  /** The components that an iteration runs, in order. */
  readonly polled: readonly PolledComponent[];
  /** Those that a read-only iteration runs (housekeeping.ts). */
  readonly polledForReads: readonly PolledComponent[];
}

export function createComponents(context: NodeContext, host: ComponentHost): Components {
  const { environment, options, state, bootId, send } = context;
  const { membership, now, close, wake } = host;
  const fail = (call: CallId, error: EngineError): void => calls.fail(call, error);
  const write = (internalWrite: InternalWrite): void => calls.writeInternal(internalWrite);
  const isHeld = (): boolean => state.holdsCalls;
  const isBetweenEntries = (): boolean => applier.isBetweenEntries;

  const monitor = new Monitor(context);
  const services = new FeatureServices(context);
  const spaceAlarms = new SpaceAlarms(context);
  const quota = new Quota(context, spaceAlarms);
  const backup = new BackupFeed(context, isBetweenEntries);
  const backupTail = new BackupTailFeed(context);
  const snapshots = new RaftSnapshots(context, {
    backedUpIndex: () => backup.discardableIndex,
    onSending: (index) => backup.onSendingSnapshot(index),
    stored: host.stored,
    isBetweenEntries,
    install: host.install,
    isTooNew: (from, level) => membership.levels.isTooNew(from, level),
    hasFullDisk: (id) => spaceAlarms.hasFullDisk(id),
  });
  const proposals = new Proposals({
    memberId: () => membership.identity.memberId,
    bootId,
    resendMs: options.electionTimeoutMs / 2,
    maxPendingBytes: options.maxPendingBytes,
    quota,
    isObserved,
    isHeld: () => isHeld() || timeMarks.holdsWrites,
    isCheckpointLagging: () => snapshots.lag.blocksProposals,
    hasLeader: () => context.raft?.leader !== undefined,
    isAwaitingApply: (index) => index > state.appliedIndex && index <= (context.raft?.commitIndex ?? 0),
    isCallerBehind: (call) => state.unread.isFarBehind(call),
    session: new NodeSession({
      now,
      write,
      exists: ({ high, low }) => state.kv.data.sessions.principalOf(high, low) !== undefined,
    }),
    onSubmitted: (call, index) => monitor.onSubmitted(call, index),
    send,
    fail,
  });
  const reads = new Reads({
    applied: () => ({ index: state.appliedIndex, revision: state.revision }),
    fail,
    isHeld,
    retryMs: Math.max(1, options.heartbeatMs / 2),
    wallNow: () => environment.clock.wallNow(),
    onIndexRequested: (call) => monitor.onSubmitted(call, 0),
    onIndexKnown: (call) => monitor.onReadIndex(call),
  });
  const readLeases = new ReadLeases(context, (call, at, serve) => calls.read(call, at, serve));
  const output = new RaftOutput(context, { reads, probe: membership.leaderProbe, snapshots, monitor, wake });
  monitor.writingSince = () => output.writingSince;
  const exclusions = new LeaderExclusions(context);
  const transfers = new LeadershipTransfers(context, exclusions, (call, timeoutMs, done) =>
    calls.read({ call, timeoutMs, consistency: "linearizable", minRevision: 0 }, now(), done),
  );
  const fullDisk = new FullDisk(context, { snapshots, write });
  const priorities = new LeaderPriorities(context);
  const timeMarks = new TimeMarks(context);
  const status = new StatusReporter(context, { quota, spaceAlarms, membership, reads, snapshots, exclusions, now });
  const applier = new Applier(context, {
    proposals,
    reads,
    copyLag: snapshots.lag,
    onLocalWrite: () => status.recordCaughtUpRevision(),
    onWritten: (pending, results) => calls.onWritten(pending, results),
    onConfiguration: () => membership.onConfiguration(),
    wake,
  });
  const diagnostics = new DiagnosticsCalls(context, {
    monitor,
    status: () => status.status,
    inspect: () => calls.inspect(),
    peerProblem: (id) => membership.peerProblems.problemWith(id),
  });

  const housekeeping = new Housekeeping(context, membership.parts);
  const inOrder: readonly NodeComponent[] = [
    transfers,
    housekeeping,
    // Must determine whether a quorum has space before anything is proposed.
    spaceAlarms,
    // A time mark must precede the writes that it timestamps.
    timeMarks,
    proposals,
    reads,
    // Start the disk write and replication first, so that they overlap with applying.
    output,
    monitor,
    applier,
    new LeaderProposals(context, () => quota.rejection?.of === "disk"),
    membership.addresses,
    quota,
    fullDisk,
    new SlowDiskTransfer(context, output, spaceAlarms),
    exclusions,
    priorities,
    readLeases,
    // A leader serves its own request for a read lease.
    reads,
    // Flush whatever the components above have proposed or requested since.
    output,
    snapshots,
    backup,
    backupTail,
    diagnostics,
    state,
  ];
  const parts = [...membership.parts, ...inOrder, services];
  const inspected = { membership, quota, status, proposals, backup, monitor, services };
  const routed = { ...inspected, backupTail, reads, readLeases, transfers, diagnostics, housekeeping, parts, now, close };
  const calls: CallRouter = new CallRouter(context, routed);

  const frameHandlers: FrameHandlers = {
    ...membership.frameHandlers,
    [FRAME_FORWARD]: (from, bytes, raft) => proposals.forwarded.receive(from, bytes, raft),
    [FRAME_FORWARD_ACK]: (_from, bytes) => proposals.onForwardAck(bytes),
    [FRAME_FORWARD_PROBE]: (from, bytes, raft) => proposals.forwarded.onProbe(from, bytes, raft),
    [FRAME_READ_LEASE]: (from, bytes, raft, at) => readLeases.onFrame(from, bytes, raft, at),
    [FRAME_SNAPSHOT_BEGIN]: (from, bytes, raft) => snapshots.onBegin(from, bytes, raft),
    [FRAME_SNAPSHOT_CHUNK]: (from, bytes) => snapshots.onChunk(from, bytes),
    [FRAME_SNAPSHOT_ACK]: (from, bytes, _raft, at) => snapshots.onAck(from, bytes, at),
    [FRAME_SNAPSHOT_REQUEST]: (from, bytes, raft, at) => snapshots.onRequest(from, bytes, raft, at),
    [FRAME_MOVE_LEADER]: (from, bytes, raft) => transfers.onMoveLeader(from, bytes, raft),
    [FRAME_MOVE_LEADER_RESPONSE]: (from, bytes, raft, at) => transfers.onResponse(from, bytes, raft, at),
    [FRAME_EXCLUSIONS]: (_from, bytes, raft) => exclusions.onExclusions(bytes, raft),
    [FRAME_PRIORITY]: (from, bytes, raft, at) => priorities.onPriority(from, bytes, raft, at),
    [FRAME_WALL_CLOCK]: (from, bytes, raft, at) => timeMarks.onWallClock(from, bytes, raft, at),
    [FRAME_BACKUP_REPORT]: (from, bytes, raft, at) => backup.onPeerReport(from, bytes, raft, at),
    [FRAME_DIAGNOSTICS_REQUEST]: (from, bytes) => diagnostics.onRequest(from, bytes),
    [FRAME_DIAGNOSTICS_RESPONSE]: (from, bytes, _raft, at) => diagnostics.onResponse(from, bytes, at),
    [FRAME_FULL_DISK]: (from, bytes, _raft, at) => spaceAlarms.onFullDisk(from, bytes, at),
    [FRAME_RELAY]: (from, bytes, raft, at) => {
      const { member, payload } = membership.relay.onFrame(from, bytes) ?? {};
      if (member === undefined || payload === undefined) return;
      if (payload.length === 0) services.onConnected(member);
      else if (services.ownsFrame(payload)) services.onFrame(member, payload, at);
      else frameHandlers[payload[0]!]?.(member, payload, raft, at);
    },
  };
  const lists = { polled: inOrder.filter(isPolled), polledForReads: [reads, output] };
  return { ...routed, ...lists, calls, applier, output, snapshots, fullDisk, spaceAlarms, frameHandlers };
}
