/**
 * Keeps, sends and receives copies of this node's state. Decides which entries of the log are not
 * needed any more, and which followers still count for that.
 *
 * - The node keeps a copy on its own disk, in a store that the log names. So the log need not reach
 *   back to its beginning.
 * - A leader sends its state to followers that need entries which the log no longer has.
 * - A follower receives such a state from its leader. During that time it writes no copy of its
 *   present state.
 */
import { ImageWriter } from "../../storage/image.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { decodeSnapshotBegin } from "../frames/peer-frames.ts";
import { CopyLag } from "./copy-lag.ts";
import { LogRetention } from "./log-retention.ts";
import { SnapshotMaker } from "./snapshot-maker.ts";
import { SnapshotReceiver, SnapshotSender } from "./snapshot-transfer.ts";
import type { SnapshotSource, StateRestoring } from "../context/replicated-state.ts";
import { StateStream } from "./state-stream.ts";
import { StoreSink } from "./store-sink.ts";
import { StoreWriter } from "./store-writer.ts";
import { usesStore, type StoredSoFar } from "./stored-state.ts";

/**
 * The greatest length of the log behind a record store, in bytes. A restart reads all of this log,
 * although it applies only the last part.
 */
const STORED_LOG_BYTES = 64 << 20;
/** Stands for a state that nobody reads from an image. */
const NO_CONTENT: SnapshotSource = { read: () => Promise.resolve(undefined), cancel: () => {} };
/**
 * The length in bytes that the log reaches before the next image is made. Only `store: "memory"`
 * and users' state machines have images. Without a directory, the log lies in memory and is cut
 * earlier.
 */
export const SNAPSHOT_LOG_BYTES: number = 256 << 20;

export interface SnapshotsOptions {
  readonly context: NodeContext;
  /** Says what the store held when this opening read it, if it holds records. */
  readonly stored: StoredSoFar | undefined;
  /** Tells whether a member has said that its disk is full. It takes no snapshot then. */
  hasFullDisk(id: MemberId): boolean;
  /** Tells whether what a member sends at this feature level must be dropped. */
  isTooNew(from: MemberId, level: number): boolean;
  /** Returns true if the applier has finished one entry and has not begun the next. */
  isBetweenEntries(): boolean;
  /**
   * Replaces the state of the node with a snapshot from the leader. The snapshot is complete and on
   * disk, and Raft knows of it.
   */
  install(restored: StateRestoring, meta: SnapshotMeta): void;
}

export class Snapshots implements TurnPart {
  /**
   * It is undefined for a user's state machine, because its values are not in this node's memory.
   */
  readonly lag: CopyLag | undefined;
  readonly #context: NodeContext;
  readonly #stored: StoredSoFar | undefined;
  readonly #isBetweenEntries: () => boolean;
  readonly #install: (restored: StateRestoring, meta: SnapshotMeta) => void;
  readonly #hasFullDisk: (id: MemberId) => boolean;
  readonly #isTooNew: SnapshotsOptions["isTooNew"];
  /** Members that need a snapshot and are not offered one now. */
  readonly #waiting = new Set<MemberId>();
  /** Members that did not take the last snapshot, and when they are offered the next one. */
  readonly #refused = new Map<MemberId, { readonly pauseMs: number; readonly until: number }>();
  /** After the start, a node has either a maker or a writer. */
  #maker: SnapshotMaker | undefined;
  #writer: StoreWriter | undefined;
  readonly #senders = new Map<MemberId, SnapshotSender>();
  #receiver: SnapshotReceiver<StateRestoring> | undefined;
  readonly #retention: LogRetention;
  #nextTransfer = 1;
  /** The time at which a sender must go on at the latest. */
  #sendAt = Number.POSITIVE_INFINITY;

  constructor({ context, stored, isBetweenEntries, install, hasFullDisk, isTooNew }: SnapshotsOptions) {
    this.#isTooNew = isTooNew;
    this.#hasFullDisk = hasFullDisk;
    this.#context = context;
    const { storage, options, state } = context;
    this.lag =
      state.kv === undefined
        ? undefined
        : new CopyLag({
            storage,
            proposedBytesMax: options.storeLagBytesMax,
            appliedBytesMax: options.storeLagBytesMax + 2 * options.logMemoryBytesMax,
          });
    this.#retention = new LogRetention(storage);
    this.#stored = stored;
    this.#isBetweenEntries = isBetweenEntries;
    this.#install = install;
  }

  /** Runs when Raft has started. The log begins after `baseIndex`. */
  start(raft: Raft, baseIndex: number): void {
    const { state, storage, options, environment, wake } = this.#context;
    const { kv } = state;
    if (kv !== undefined && usesStore(options)) {
      this.#writer = this.#createWriter(kv, this.#stored);
      return;
    }
    this.#maker = new SnapshotMaker({
      storage,
      logBytesMin: options.snapshotLogBytesMin,
      lag: this.lag,
      now: () => environment.clock.now(),
      begin: () => {
        const { appliedIndex } = state;
        // The log stays long if its end cannot be applied. The same image again would not shorten it,
        // and no snapshot of the leader can be installed while an image is written.
        const namedIndex = storage.store?.header?.meta.lastIncludedIndex ?? baseIndex;
        if (appliedIndex <= namedIndex || raft.persistedIndex < appliedIndex || this.#receiver !== undefined) return undefined;
        const meta = this.#meta();
        // A node without a directory begins with nothing, and followers get key-value data from the
        // state itself. So its image only cuts the log.
        const isRead = kv === undefined || options.directory !== undefined;
        const source = meta === undefined ? undefined : isRead ? state.snapshot() : NO_CONTENT;
        return meta === undefined || source === undefined ? undefined : { meta, source };
      },
      isPersisted: (index) => raft.persistedIndex >= index,
      discardable: (index) => this.#discardable(index),
      onDiscarded: () => this.#onDiscarded(),
      pause: this.#pause,
      onDone: wake,
    });
  }

  #createWriter(kv: KvMachine, stored: StoredSoFar | undefined): StoreWriter {
    const { storage, options, wake, fail } = this.#context;
    return new StoreWriter({
      storage,
      kv,
      stored,
      logBytesMin: Math.min(options.snapshotLogBytesMin, STORED_LOG_BYTES),
      lag: this.lag,
      meta: () => this.#meta(),
      isPersisted: (index) => (this.#context.raft?.persistedIndex ?? 0) >= index,
      onNamed: async ({ lastIncludedIndex }) => {
        await storage.discard(this.#discardable(lastIncludedIndex));
        this.#onDiscarded();
      },
      pause: this.#pause,
      onDone: wake,
      onFailed: fail,
    });
  }

  readonly #pause = (): Promise<void> => new Promise((resolve) => this.#context.environment.clock.defer(resolve));

  /**
   * Describes the entry that was applied last. Returns undefined if the term of that entry is not
   * known any more.
   */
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
   * Returns the index up to which the log may be discarded. It keeps entries that a follower still
   * needs (log-retention.ts), or will need after the snapshot that is being sent to it.
   */
  #discardable(index: number): number {
    const { raft, state, options } = this.#context;
    if (raft === undefined) return 0;
    const bytes = this.#maker?.logBytesMax ?? Math.max(Math.min(options.snapshotLogBytesMin, STORED_LOG_BYTES), state.usedBytes);
    const followers = raft.role === "leader" ? raft.progress().filter((one) => one.active && one.state !== "snapshot") : [];
    const sent = [...this.#senders.values()].map(({ lastIncludedIndex }) => lastIncludedIndex);
    return Math.min(this.#retention.discardable(index, followers, bytes), ...sent);
  }

  #onDiscarded(): void {
    const { storage, later } = this.#context;
    // The storage may be ahead of Raft. While a snapshot is being installed, the log on disk may
    // begin after this node's commit index.
    later(() => {
      const { raft } = this.#context;
      raft?.onDiscarded(Math.min(storage.firstIndex - 1, raft.commitIndex));
    });
  }

  /** Tells whether a state arrives from the leader. */
  get isReceiving(): boolean {
    return this.#receiver !== undefined;
  }

  stop(): void {
    this.#maker?.stop();
    this.#writer?.stop();
    this.#stopSending();
    this.#receiver?.giveUp("the node stops");
  }
  isIdle(): boolean {
    return false;
  }

  deadline(): number {
    return this.#sendAt;
  }

  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader") this.#stopSending();
    this.#sendAt = Number.POSITIVE_INFINITY;
    for (const sender of this.#senders.values()) this.#sendAt = Math.min(this.#sendAt, sender.poll(now, raft.lastIndex));
    for (const id of this.#waiting) {
      if (!this.#mustWait(id, now)) {
        this.#waiting.delete(id);
        // Raft asks for a snapshot again.
        raft.onSnapshotSent(id, undefined);
      } else this.#sendAt = Math.min(this.#sendAt, Math.max(now + 1, this.#refused.get(id)?.until ?? Number.POSITIVE_INFINITY));
    }
    if (this.#isBetweenEntries()) this.#make();
  }

  /** Lets the state tidy its memory, and stores what has changed in it. */
  #make(): void {
    if (!this.#context.state.maintain()) this.#context.wake();
    this.#dropReceiver();
    this.#maker?.poll();
    if (this.#receiver === undefined) this.#writer?.poll();
  }

  /**
   * Tells whether the node frees files on a full disk. It uses a part of the log's reserve for
   * this.
   */
  get isFreeing(): boolean {
    return this.#writer?.isFreeing === true;
  }

  /**
   * Removes files that the state does not need any more, if they are a large part of all files. It
   * runs when the disk is full.
   */
  freeDisk(): void {
    const { storage, state } = this.#context;
    if (this.#writer === undefined || this.#receiver !== undefined || this.#writer.free()) return;
    // Followers may have received entries since the log was last discarded. So more of it may go
    // now.
    storage.discard(this.#discardable(state.appliedIndex)).then(
      () => this.#onDiscarded(),
      () => {}, // Storage reports its own failure.
    );
  }

  #stopSending(): void {
    // This runs in each turn of a follower, and clear() allocates even if there is nothing to clear.
    if (this.#waiting.size > 0) this.#waiting.clear();
    if (this.#refused.size > 0) this.#refused.clear();
    for (const sender of this.#senders.values()) sender.stop(false);
  }

  send(to: MemberId, raft: Raft, now: number): void {
    if (this.#senders.has(to)) return;
    if (this.#mustWait(to, now)) {
      this.#waiting.add(to);
      return;
    }
    const { options, send, later } = this.#context;
    const isRight = this.#context.identity.hasWrongData !== true;
    const meta = isRight && this.#isBetweenEntries() ? this.#meta() : undefined;
    const source = meta === undefined ? undefined : this.#context.state.snapshot();
    if (meta === undefined || source === undefined) {
      raft.onSnapshotSent(to, undefined);
      return;
    }
    const { electionTimeoutMs } = options;
    const sender = new SnapshotSender(
      {
        to,
        term: raft.term,
        transfer: this.#nextTransfer++,
        stream: new StateStream({ meta, source, pause: this.#pause }),
        stallMs: electionTimeoutMs,
        giveUpMs: electionTimeoutMs * 10,
        send: (lane, frame) => send(to, lane, frame),
        onDone: (installed) => {
          this.#senders.delete(to);
          this.#noteOutcome(to, installed);
          if (installed) this.#retention.onInstalled(to, meta.lastIncludedIndex);
          later(() =>
            this.#context.raft?.onSnapshotSent(to, installed ? { lastIncludedIndex: meta.lastIncludedIndex } : undefined),
          );
        },
      },
      now,
    );
    this.#senders.set(to, sender);
  }

  #mustWait(id: MemberId, now: number): boolean {
    return this.#hasFullDisk(id) || (this.#refused.get(id)?.until ?? 0) > now;
  }

  /**
   * A member whose disk has no space for a snapshot refuses each one after it has come. The pauses
   * between two of them double, up to ten election timeouts.
   */
  #noteOutcome(to: MemberId, installed: boolean): void {
    const before = this.#refused.get(to);
    this.#refused.delete(to);
    if (installed || this.#context.raft?.role !== "leader") return;
    const { electionTimeoutMs } = this.#context.options;
    const pauseMs = Math.min(10 * electionTimeoutMs, before === undefined ? electionTimeoutMs : 2 * before.pauseMs);
    this.#refused.set(to, { pauseMs, until: this.#context.environment.clock.now() + pauseMs });
  }

  onAck(from: MemberId, frame: Uint8Array, now: number): void {
    this.#senders.get(from)?.onAck(frame, now);
  }
  onBegin(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const begin = decodeSnapshotBegin(frame);
    if (begin === undefined || this.#isTooNew(from, begin.meta.configuration.featureLevel)) return;
    const { identity, state, storage, send, later } = this.#context;
    raft.step({ kind: "InstallSnapshot", from, to: identity.memberId, term: begin.term, snapshot: begin.meta });
    const wanted =
      raft.pendingSnapshot?.lastIncludedIndex === begin.meta.lastIncludedIndex &&
      raft.leader === from &&
      raft.term === begin.term;
    const current = this.#receiver;
    if (current !== undefined && current.from === from && current.transfer === begin.transfer) return current.onBeginAgain();
    // The leader sends this message again. So the node can wait until there is space.
    if (current?.installing === true || !wanted || !state.isReady || storage.full) return;
    current?.giveUp("another transfer began");
    const fields = { from, index: begin.meta.lastIncludedIndex };
    const report = (message: string): void => this.#context.post({ kind: "log", level: "info", message, fields });
    report("receives a snapshot");
    const sink = this.#createSink(begin.meta);
    const receiver: SnapshotReceiver<StateRestoring> = new SnapshotReceiver({
      from,
      begin,
      sink,
      restoring: state.beginRestoring(begin.meta),
      ack: (answer) => send(from, "urgent", answer),
      onComplete: () => (this.#maker?.running === true ? undefined : this.#context.raft?.beginSnapshotInstall(begin.meta)),
      onInstalled: (meta, resetLog, restoring) => {
        // Both changes must happen in the same turn. If the commit index rose first, a turn between
        // them would apply entries to the old state. Then the new state, which does not have these
        // entries, would replace it. So callers would see the state go back.
        later(() => {
          if (this.#receiver === receiver) this.#receiver = undefined;
          this.#context.raft!.onSnapshotInstalled(meta, resetLog);
          this.#install(restoring, meta);
          if (sink instanceof StoreSink) this.#goOnIn(sink);
          report("has installed a snapshot");
        });
      },
      onGivenUp: () => {
        report("has given up a snapshot");
        this.#context.raft?.abandonSnapshotInstall();
        if (this.#receiver === receiver) this.#receiver = undefined;
      },
    });
    this.#receiver = receiver;
  }

  #createSink(meta: SnapshotMeta): StoreSink | ImageWriter {
    const { storage } = this.#context;
    const writer = this.#writer;
    if (writer === undefined) return new ImageWriter(storage, meta);
    return new StoreSink({ storage, meta, settled: () => writer.settled(), pause: this.#pause });
  }

  /**
   * Goes on writing to the new store, which the log names now. The state of the node is the one in
   * that store.
   */
  #goOnIn(sink: StoreSink): void {
    this.#writer?.stop();
    this.#writer = this.#createWriter(this.#context.state.kv!, sink.stored);
  }

  onChunk(from: MemberId, frame: Uint8Array): void {
    if (this.#receiver?.from === from) this.#receiver.onChunk(frame);
  }

  /**
   * Ends a transfer if the log has already passed its snapshot, or if Raft does not wait for it any
   * more. This node makes no snapshot of its own while a transfer lasts.
   */
  #dropReceiver(): void {
    const receiver = this.#receiver;
    if (receiver === undefined || receiver.installing) return;
    if (this.#context.raft?.pendingSnapshot?.lastIncludedIndex !== receiver.meta.lastIncludedIndex)
      receiver.giveUp("no longer wanted");
  }
}
