/**
 * Stores, sends and receives copies of this node's state. Also decides which log entries can be
 * discarded, and which followers to retain them for.
 *
 * - The node keeps a copy on its own disk, in a store that the log references, so that the log can
 *   be compacted.
 * - A leader sends its state to followers that need entries no longer in the log.
 * - A follower receives such a snapshot from its leader, and writes no copy of its current state in
 *   the meantime.
 */
import { assert } from "../../core/assert.ts";
import { SnapshotStreamWriter } from "../../storage/snapshot-stream.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import { decodeSnapshotBegin } from "../frames/peer-frames.ts";
import { CheckpointLag } from "./checkpoint-lag.ts";
import { LogRetention } from "./log-retention.ts";
import { Snapshotter, type CheckpointOptions } from "./snapshotter.ts";
import { SnapshotReceiver, SnapshotSender } from "./snapshot-transfer.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";
import { MachineRestorer } from "./node-machine.ts";
import { StateStream } from "./state-stream.ts";
import { StoreSink } from "./store-sink.ts";
import { StoreWriter } from "./store-writer.ts";
import { usesStore, type StoreProgress } from "./stored-state.ts";
import { PINNED_HISTORY_BYTES_MIN, MEMORY_TRIM_INTERVAL_MS } from "../limits.ts";
import { snapshotRequestFrame } from "../frames/member-frames.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { asEngineError, EngineError } from "../../errors.ts";

/**
 * Maximum size of the log after the last checkpoint of a record store. A restart reads all of it,
 * although it applies only the end.
 */
const CHECKPOINT_LOG_BYTES_MAX = 64 << 20;
/** Records visited per slice of memory maintenance between entries. */
const MAINTENANCE_SLICE_RECORDS = 1_000;
/** A log that has not grown for this long counts as idle. The node notices at its next heartbeat. */
const LOG_IDLE_MS = 1_000;
/** On a full disk, a snapshot may take this fraction of the log's reserve, well within the half that is released for it. */
const FULL_DISK_SNAPSHOT_FRACTION = 1 / 8;
/** With a boot ID of 32 bits, a transfer's ID remains a safe integer. */
const TRANSFER_IDS_PER_BOOT = 2 ** 20;
/** Placeholder for a snapshot whose contents are never read. */
const NO_CONTENT: SnapshotSource = { read: () => undefined, cancel: () => {} };

export interface RaftSnapshotsOptions {
  /** What the store held when it was read on open, if it holds records. */
  readonly stored: StoreProgress | undefined;
  /** Returns the index after which the continuous backup needs the log, if it does. */
  backedUpIndex(): number | undefined;
  onSending(lastIncludedIndex: number): void;
  /** Returns whether a member has reported a full disk, in which case it accepts only a snapshot that it has requested. */
  hasFullDisk(id: MemberId): boolean;
  /** Returns whether a peer's data at this feature level must be dropped. */
  isTooNew(from: MemberId, level: number): boolean;
  /** Returns whether the applier is at an entry boundary. */
  isBetweenEntries(): boolean;
  /**
   * Replaces the node's state with a snapshot from the leader, which is complete, durable and known
   * to Raft.
   */
  install(restored: MachineRestorer, meta: SnapshotMeta): void;
}

export class RaftSnapshots implements PolledComponent {
  readonly lag: CheckpointLag;
  readonly #context: NodeContext;
  readonly #options: RaftSnapshotsOptions;
  /** Members that need a snapshot but are not being offered one yet. */
  readonly #waitingMembers = new Set<MemberId>();
  /** Members that rejected the last snapshot, and when to offer the next. */
  readonly #backoffs = new Map<MemberId, { readonly backoffMs: number; readonly until: number }>();
  /** Once started, a node has either a snapshotter or a store writer. */
  #snapshotter: Snapshotter | undefined;
  #writer: StoreWriter | undefined;
  readonly #senders = new Map<MemberId, SnapshotSender>();
  #receiver: SnapshotReceiver | undefined;
  /** The commit index when a snapshot last did not fit on the disk. */
  #lackedSpaceAt: number | undefined;
  /** The unanswered request for a snapshot that fits this node's full disk. */
  #request: { readonly maxBytes: number; readonly minReserveBytes: number } | undefined;
  readonly #retention: LogRetention;
  readonly #logLimiter = new LogRateLimiter();
  /** Chunks and acknowledgments name only their transfer, and a follower may still hold one from before this node restarted. */
  #nextTransferId: number;
  #trimAt = 0;
  /** The log's last index, and since when it has been that. */
  #lastIndex = 0;
  #lastIndexAt = 0;
  /** The latest time for polling the senders again. */
  #nextSendAt = Number.POSITIVE_INFINITY;

  constructor(context: NodeContext, snapshotOptions: RaftSnapshotsOptions) {
    this.#options = snapshotOptions;
    this.#context = context;
    const { storage, options, bootId } = context;
    this.#nextTransferId = bootId * TRANSFER_IDS_PER_BOOT;
    this.lag = new CheckpointLag({
      storage,
      maxProposedBytes: options.maxStoreLagBytes,
      maxAppliedBytes: options.maxStoreLagBytes + 2 * options.maxLogMemoryBytes,
    });
    this.#retention = new LogRetention(storage);
  }

  /** Called once Raft has started. The log starts after `baseIndex`. */
  start(raft: Raft, baseIndex: number): void {
    assert(this.#snapshotter === undefined && this.#writer === undefined, "snapshots are started once");
    const { state, storage, options, environment } = this.#context;
    if (usesStore(options)) {
      this.#writer = this.#createWriter(state.kv, this.#options.stored);
      return;
    }
    this.#snapshotter = new Snapshotter({
      ...this.#checkpointOptions(),
      minLogBytes: options.minSnapshotLogBytes,
      now: () => environment.clock.now(),
      begin: () => {
        const { appliedIndex } = state;
        // The log stays large if its tail cannot be applied. Repeating the same snapshot would not
        // shrink it, and would block installing one from the leader.
        const checkpoint = storage.store?.header?.meta;
        const checkpointIndex = checkpoint?.lastIncludedIndex ?? baseIndex;
        if (appliedIndex <= checkpointIndex || raft.persistedIndex < appliedIndex || this.#receiver !== undefined)
          return undefined;
        const meta = this.#meta();
        // A node without a directory always starts empty, and followers get the data from the
        // live state, so its snapshot serves only to compact the log.
        return meta === undefined ? undefined : { meta, source: options.directory === undefined ? NO_CONTENT : state.snapshot() };
      },
      onFailed: (error) => {
        const message = "failed to store a snapshot, so the log keeps growing";
        const times = this.#logLimiter.record(message, environment.clock.now());
        const reason = asEngineError(error).message;
        if (times > 0) this.#context.log("warn", message, { reason, times });
      },
    });
  }

  #createWriter(kv: KvMachine, stored: StoreProgress | undefined): StoreWriter {
    const { options, fail } = this.#context;
    const minLogBytes = Math.min(options.minSnapshotLogBytes, CHECKPOINT_LOG_BYTES_MAX);
    return new StoreWriter({ ...this.#checkpointOptions(), kv, stored, minLogBytes, meta: () => this.#meta(), onFailed: fail });
  }

  #checkpointOptions(): CheckpointOptions {
    return {
      storage: this.#context.storage,
      lag: this.lag,
      isPersisted: (index) => (this.#context.raft?.persistedIndex ?? 0) >= index,
      onCheckpoint: ({ lastIncludedIndex }) => this.#discard(lastIncludedIndex),
      pause: this.#pause,
      onDone: this.#context.wake,
    };
  }

  readonly #pause = (): Promise<void> => new Promise((resolve) => this.#context.environment.clock.defer(resolve));

  /** Describes the last applied entry. Returns undefined if its term is no longer known. */
  #meta(): SnapshotMeta | undefined {
    const { state, raft } = this.#context;
    const { appliedIndex, clockMs } = state;
    const lastIncludedTerm = raft?.termAt(appliedIndex);
    if (raft === undefined || lastIncludedTerm === undefined) return undefined;
    const configuration = raft.configurationAt(appliedIndex);
    const clockMark = raft.clockMark();
    const meta = { lastIncludedIndex: appliedIndex, lastIncludedTerm, configuration, clockMs };
    return clockMark === undefined ? meta : { ...meta, clockMark };
  }

  /**
   * Returns the index through which the log may be discarded, retaining entries that a follower
   * still needs (log-retention.ts) or will need after the snapshot being sent to it.
   */
  #discardable(index: number): number {
    const { raft, state, options } = this.#context;
    if (raft === undefined) return 0;
    const thresholdBytes =
      this.#snapshotter?.maxLogBytes ??
      Math.max(Math.min(options.minSnapshotLogBytes, CHECKPOINT_LOG_BYTES_MAX), state.usedBytes + state.kv.data.evictable.bytes);
    const followers =
      raft.role === "leader" ? raft.progress().filter((follower) => follower.active && follower.state !== "snapshot") : [];
    const inFlightIndexes = [...this.#senders.values()].map(({ lastIncludedIndex }) => lastIncludedIndex);
    // The backup counts as a follower, so the same limit keeps a slow bucket from filling the disk.
    const matchIndex = this.#options.backedUpIndex();
    const readers = matchIndex === undefined ? followers : [...followers, { id: "backup", matchIndex }];
    return Math.min(this.#retention.discardable(index, readers, thresholdBytes), ...inFlightIndexes);
  }

  async #discard(index: number): Promise<void> {
    const { storage, defer } = this.#context;
    await storage.discard(this.#discardable(index));
    // Storage may be ahead of Raft: during a snapshot install, the on-disk log may start after this
    // node's commit index.
    defer(() => {
      const { raft } = this.#context;
      raft?.onDiscarded(Math.min(storage.firstIndex - 1, raft.commitIndex));
    });
  }

  /** Whether a snapshot is arriving from the leader. */
  get isReceiving(): boolean {
    return this.#receiver !== undefined;
  }

  /** Whether the last snapshot did not fit on the disk, and this node has not advanced since. */
  get lacksSpace(): boolean {
    return this.#lackedSpaceAt !== undefined && this.#lackedSpaceAt === this.#context.raft?.commitIndex;
  }

  stop(): void {
    this.#snapshotter?.stop();
    this.#writer?.stop();
    this.#stopSending();
    this.#receiver?.abort("the node is stopping");
  }

  isIdle(): boolean {
    return false;
  }

  deadline(): number {
    return this.#nextSendAt;
  }

  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader") this.#stopSending();
    if (this.#senders.size > 0) this.#limitPinnedHistory();
    this.#nextSendAt = Number.POSITIVE_INFINITY;
    for (const sender of this.#senders.values()) this.#nextSendAt = Math.min(this.#nextSendAt, sender.poll(now, raft.lastIndex));
    for (const id of this.#waitingMembers) {
      if (!this.#mustWait(id, now)) {
        this.#waitingMembers.delete(id);
        // Makes Raft request a snapshot again.
        raft.onSnapshotSent(id, undefined);
      } else {
        const until = this.#backoffs.get(id)?.until ?? Number.POSITIVE_INFINITY;
        this.#nextSendAt = Math.min(this.#nextSendAt, Math.max(now + 1, until));
      }
    }
    if (now >= this.#trimAt) {
      this.#trimAt = now + MEMORY_TRIM_INTERVAL_MS;
      this.#context.state.kv.trimMemory();
    }
    if (raft.lastIndex !== this.#lastIndex) this.#lastIndexAt = now;
    this.#lastIndex = raft.lastIndex;
    if (this.#options.isBetweenEntries()) this.#maintain(now - this.#lastIndexAt >= LOG_IDLE_MS);
  }

  /** Runs the state's memory maintenance and persists its changes. */
  #maintain(isIdle: boolean): void {
    assert(
      (this.#snapshotter === undefined) !== (this.#writer === undefined),
      "a node has either a snapshotter or a store writer",
    );
    if (!this.#context.state.kv.maintain(MAINTENANCE_SLICE_RECORDS)) this.#context.wake();
    this.#abortStaleReceiver();
    this.#snapshotter?.poll();
    if (this.#receiver === undefined) this.#writer?.poll(isIdle && !this.#context.storage.full);
  }

  /** Whether the node is reclaiming files on a full disk, which uses part of the log's reserve. */
  get isReclaiming(): boolean {
    return this.#writer?.isReclaiming === true || this.#receiver !== undefined;
  }

  /** Reclaims files on a full disk if a large share of them is no longer needed by the state. */
  reclaimDisk(): void {
    if (this.#writer === undefined || this.#receiver !== undefined || this.#writer.reclaim()) return;
    // Followers may have caught up since the log was last discarded, so more entries may be discardable now.
    this.#discard(this.#context.state.appliedIndex).catch(() => {}); // Storage reports its own failures.
  }

  /**
   * Asks the leader for its state, in case that is ahead and small. A follower whose disk has filled up before the others accepts
   * no more entries, so it never reaches the deletions that would let it reclaim its own files. Another program may take the
   * space that is released for a snapshot, so none is requested or accepted unless the reserve exceeds `minReserveBytes`.
   */
  requestSmallSnapshot(minReserveBytes: number): void {
    const { raft, storage, send } = this.#context;
    if (raft?.leader === undefined || raft.role === "leader" || this.#writer === undefined || this.isReclaiming) return;
    if (storage.reserveBytes <= minReserveBytes) return;
    const maxBytes = Math.floor(storage.reserveBytes * FULL_DISK_SNAPSHOT_FRACTION);
    this.#request = { maxBytes, minReserveBytes };
    send(raft.leader, "urgent", snapshotRequestFrame.encode({ index: raft.commitIndex + 1, maxBytes }));
  }

  onRequest(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const { state } = this.#context;
    const request = snapshotRequestFrame.decode(frame);
    if (request === undefined || state.appliedIndex < request.index || !raft.progress().some(({ id }) => id === from)) return;
    if (request.maxBytes === undefined) this.send(from, raft, now);
    else if (state.kv.storedBytes <= request.maxBytes && !this.#isBackingOff(from, now)) this.#startSending(from, raft, now);
  }

  /**
   * Restarts the snapshot transfers if they pin too much memory. A transfer pins every record that is overwritten while it lasts,
   * even while its follower is down.
   */
  #limitPinnedHistory(): void {
    const { state, options, log } = this.#context;
    const maxBytes = Math.max(options.minPinnedHistoryBytes ?? PINNED_HISTORY_BYTES_MIN, state.quota.enforcedBytes);
    if (state.kv.retainedBytes <= maxBytes) return;
    log("warn", "restarting snapshot transfers, which retain too much history", { maxBytes });
    for (const sender of this.#senders.values()) sender.stop(false);
  }

  #stopSending(): void {
    // This runs in every follower iteration, and clear() allocates even when empty.
    if (this.#waitingMembers.size > 0) this.#waitingMembers.clear();
    if (this.#backoffs.size > 0) this.#backoffs.clear();
    for (const sender of this.#senders.values()) sender.stop(false);
  }

  send(to: MemberId, raft: Raft, now: number): void {
    if (!this.#mustWait(to, now)) this.#startSending(to, raft, now);
    else if (!this.#senders.has(to)) this.#waitingMembers.add(to);
  }

  #startSending(to: MemberId, raft: Raft, now: number): void {
    if (this.#senders.has(to)) return;
    this.#waitingMembers.delete(to);
    const { options, send, defer } = this.#context;
    const isConsistent = this.#context.identity.isDiverged !== true;
    const meta = isConsistent && this.#options.isBetweenEntries() ? this.#meta() : undefined;
    if (meta === undefined) {
      raft.onSnapshotSent(to, undefined);
      return;
    }
    const { electionTimeoutMs } = options;
    const sender = new SnapshotSender(
      {
        term: raft.term,
        transfer: this.#nextTransferId++,
        stream: new StateStream({ meta, source: this.#context.state.snapshot(), pause: this.#pause }),
        storedBytes: this.#context.state.kv.storedBytes,
        stallMs: electionTimeoutMs,
        abortAfterMs: electionTimeoutMs * 10,
        send: (lane, frame) => send(to, lane, frame),
        pendingBytes: () => this.#context.transport?.pendingBytes(to, "snapshot") ?? 0,
        roundTripMs: () => this.#context.transport?.roundTripMs(to) ?? 0,
        onDone: (installed) => {
          this.#senders.delete(to);
          this.#recordOutcome(to, installed);
          if (installed) this.#retention.onInstalled(to, meta.lastIncludedIndex);
          defer(() =>
            this.#context.raft?.onSnapshotSent(to, installed ? { lastIncludedIndex: meta.lastIncludedIndex } : undefined),
          );
        },
      },
      now,
    );
    this.#senders.set(to, sender);
    this.#options.onSending(meta.lastIncludedIndex);
  }

  #mustWait(id: MemberId, now: number): boolean {
    return this.#options.hasFullDisk(id) || this.#isBackingOff(id, now);
  }

  #isBackingOff(id: MemberId, now: number): boolean {
    return (this.#backoffs.get(id)?.until ?? 0) > now;
  }

  /**
   * A member without disk space for a snapshot rejects each one after receiving it, so back off
   * exponentially, up to ten election timeouts.
   */
  #recordOutcome(to: MemberId, installed: boolean): void {
    const previous = this.#backoffs.get(to);
    this.#backoffs.delete(to);
    if (installed || this.#context.raft?.role !== "leader") return;
    const { electionTimeoutMs } = this.#context.options;
    const backoffMs = nextBackoff(previous?.backoffMs ?? 0, electionTimeoutMs, 10 * electionTimeoutMs);
    this.#backoffs.set(to, { backoffMs, until: this.#context.environment.clock.now() + backoffMs });
  }

  onAck(from: MemberId, frame: Uint8Array, now: number): void {
    this.#senders.get(from)?.onAck(frame, now);
  }

  onBegin(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const begin = decodeSnapshotBegin(frame);
    if (begin === undefined || this.#options.isTooNew(from, begin.meta.configuration.featureLevel)) return;
    const { identity, environment, storage, send, defer } = this.#context;
    raft.step({ kind: "InstallSnapshot", from, to: identity.memberId, term: begin.term, snapshot: begin.meta });
    const isExpected =
      raft.pendingSnapshot?.lastIncludedIndex === begin.meta.lastIncludedIndex &&
      raft.leader === from &&
      raft.term === begin.term;
    const current = this.#receiver;
    if (current !== undefined && current.from === from && current.transfer === begin.transfer) return current.onDuplicateBegin();
    // Ignore the offer for now. The leader resends it, for example once this node's disk has space again.
    if (current?.installing === true || !isExpected) return;
    if (storage.full) {
      const request = this.#request;
      if (request === undefined || begin.storedBytes > request.maxBytes || storage.reserveBytes <= request.minReserveBytes)
        return;
      storage.releaseHalfOfReserve().catch(() => {}); // Storage reports its own failures.
    }
    this.#request = undefined;
    current?.abort("superseded by another transfer");
    const fields = { from, index: begin.meta.lastIncludedIndex };
    const log = (message: string): void => this.#context.log("info", message, fields);
    log("receiving snapshot");
    const restorer = new MachineRestorer(environment.random);
    const sink = this.#createSink(begin.meta, restorer);
    const receiver: SnapshotReceiver = new SnapshotReceiver({
      from,
      begin,
      sink,
      restorer,
      pause: this.#pause,
      ack: (frame) => send(from, "urgent", frame),
      onComplete: () => (this.#snapshotter?.running === true ? undefined : this.#context.raft?.beginSnapshotInstall(begin.meta)),
      onInstalled: (meta, resetLog) => {
        // Both changes must happen in the same iteration. If the commit index advanced first, an
        // iteration in between would apply entries to the old state, and callers would see them
        // roll back when the new state, which lacks them, replaces it.
        defer(() => {
          if (this.#receiver === receiver) this.#receiver = undefined;
          assert(this.#context.raft !== undefined, "a stopped node installs no snapshot");
          this.#context.raft.onSnapshotInstalled(meta, resetLog);
          this.#options.install(restorer, meta);
          if (sink instanceof StoreSink) this.#switchToStore(sink);
          log("installed snapshot");
        });
      },
      onAborted: (reason, error) => {
        this.#context.log("info", "aborted snapshot transfer", { ...fields, reason });
        if (EngineError.is(error, "CORRUPT")) this.#reportInvalid(from, reason);
        if (EngineError.is(error, "NO_SPACE")) this.#lackedSpaceAt = raft.commitIndex;
        this.#context.raft?.abortSnapshotInstall();
        if (this.#receiver === receiver) this.#receiver = undefined;
      },
    });
    this.#receiver = receiver;
  }

  /** The leader keeps offering its snapshot, so nothing else would show why this member does not catch up. */
  #reportInvalid(from: MemberId, reason: string): void {
    /**
     * @message rejected the leader's snapshot
     * The full copy that the leader sent was invalid, so this member stays behind. If that repeats, run the doctor, and
     * restart the leader.
     */
    const message = "rejected the leader's snapshot; if this repeats, check the leader with `d-engine doctor`, or restart it";
    const times = this.#logLimiter.record(message, this.#context.environment.clock.now());
    if (times > 0) this.#context.log("error", message, { from, reason, times });
  }

  #createSink(meta: SnapshotMeta, restorer: MachineRestorer): StoreSink | SnapshotStreamWriter {
    const { storage } = this.#context;
    const writer = this.#writer;
    if (writer === undefined) return new SnapshotStreamWriter(storage, meta);
    return new StoreSink({ storage, meta, restorer, settled: () => writer.settled() });
  }

  /** Continues writing to the new store, which the log now references and which holds the node's state. */
  #switchToStore(sink: StoreSink): void {
    this.#writer?.stop();
    this.#writer = this.#createWriter(this.#context.state.kv, sink.stored);
  }

  onChunk(from: MemberId, frame: Uint8Array): void {
    if (this.#receiver?.from === from) this.#receiver.onChunk(frame);
  }

  /**
   * Aborts a transfer if the log has passed its snapshot or Raft no longer expects it, because a
   * transfer blocks this node's own snapshots.
   */
  #abortStaleReceiver(): void {
    const receiver = this.#receiver;
    if (receiver === undefined || receiver.installing) return;
    if (this.#context.raft?.pendingSnapshot?.lastIncludedIndex !== receiver.meta.lastIncludedIndex)
      receiver.abort("no longer needed");
  }
}
