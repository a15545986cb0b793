/**
 * Performs the I/O that Raft requests, in the order documented in core/raft/ready.ts. Some messages
 * are sent immediately, in parallel with the log write. Those that promise durability are sent
 * after it completes.
 */
import { assert } from "../../core/assert.ts";
import type { Message } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { LostTail, Ready, Vote } from "../../core/raft/ready.ts";
import { asEngineError } from "../../errors.ts";
import { encodeRaftMessage } from "../../transport/message-codec.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { Monitor } from "../diagnostics/monitor.ts";
import type { Reads } from "./reads.ts";
import type { RaftSnapshots } from "../persistence/raft-snapshots.ts";

/** Threshold for logging a slow log sync, which also limits the warnings to one per second. */
const SLOW_SYNC_WARNING_MS = 1_000;
/**
 * The node does not sync on its own thread while any lease or key has less TTL remaining than this,
 * because a renewal stuck behind a stalled sync would be too late.
 */
const INLINE_APPEND_TTL_MS_MIN = 5_000;
/**
 * Fraction of the log's reserve that the entries retained for a lagging follower may occupy. If all disks fill up, the follower
 * must have space to append these entries, because the deletions that free space come after them in the log.
 */
const HELD_ENTRIES_RESERVE_FRACTION = 1 / 16;
const URGENT_KINDS: ReadonlySet<Message["kind"]> = new Set<Message["kind"]>([
  "RequestVote",
  "RequestVoteReply",
  "Heartbeat",
  "HeartbeatReply",
  "ReadIndex",
  "ReadIndexReply",
  "DurableIndex",
  "TimeoutNow",
  "AppendEntriesReply",
]);

/** A log write to report to Raft once it is durable. */
interface PersistedWrite {
  readonly vote: Vote | undefined;
  readonly last: { readonly index: number; readonly term: number } | undefined;
}

/** A log write in flight. */
interface PendingWrite {
  readonly startedAt: number;
  /** The index of its last entry, or 0 for a vote alone. */
  readonly lastIndex: number;
  /** On a leader, how long the fastest other voter took to acknowledge the same entries. Infinity until one has. */
  peerMs: number;
}

interface RaftOutputOptions {
  readonly probe: Pick<Reads, "onReadState">;
  readonly reads: Reads;
  readonly snapshots: RaftSnapshots;
  readonly monitor: Monitor;
  /** Schedules an iteration that may skip the housekeeping. */
  readonly wake: () => void;
}

export class RaftOutput implements PolledComponent {
  readonly #context: NodeContext;
  readonly #options: RaftOutputOptions;
  #persistedWrites: PersistedWrite[] = [];
  /** Oldest first. Storage limits their number. */
  readonly #pendingWrites: PendingWrite[] = [];
  /** The number of pending writes whose `peerMs` is known. They are the oldest. */
  #overtakenWrites = 0;
  #heldMessages: Message[] = [];
  #lastWarnedSyncMs = 0;

  constructor(context: NodeContext, options: RaftOutputOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Start time of the oldest in-flight write, or Infinity if there is none. */
  get writingSince(): number {
    return this.#pendingWrites[0]?.startedAt ?? Number.POSITIVE_INFINITY;
  }

  /** How long the fastest other voter took for the oldest in-flight write, or Infinity if none has acknowledged it. */
  get peerWriteMs(): number {
    return this.#pendingWrites[0]?.peerMs ?? Number.POSITIVE_INFINITY;
  }

  /** Records which in-flight writes another voter has acknowledged. A leader calls this in every iteration. */
  timePeerWrites(raft: Raft, now: number): void {
    const writes = this.#pendingWrites;
    if (this.#overtakenWrites === writes.length) return;
    let matchIndex = -1;
    for (const id of raft.configuration.incoming) matchIndex = Math.max(matchIndex, raft.progressOf(id)?.matchIndex ?? -1);
    for (; this.#overtakenWrites < writes.length; this.#overtakenWrites++) {
      const write = writes[this.#overtakenWrites]!;
      if (write.lastIndex > matchIndex) return;
      write.peerMs = now - write.startedAt;
    }
  }

  /** Reports to Raft the log writes that became durable since the last iteration. */
  reportPersisted(raft: Raft): void {
    if (this.#persistedWrites.length === 0) return;
    for (const { vote, last } of this.#persistedWrites.splice(0)) {
      if (vote !== undefined) raft.onVotePersisted(vote);
      if (last !== undefined) raft.onPersisted(last);
    }
  }

  isIdle(raft: Raft): boolean {
    return !raft.hasReady();
  }

  poll(raft: Raft, now: number): void {
    const { state, storage } = this.#context;
    raft.limitBatchBytes(storage.reserveBytes * HELD_ENTRIES_RESERVE_FRACTION);
    while (raft.hasReady()) {
      const ready = raft.takeReady();
      // Must precede any send. A response on another member may depend on the new commit index, and
      // a local lease read must not lag behind it.
      state.onRaftAdvanced(raft);
      for (const message of ready.messages) this.#send(message);
      // The peers work on these while this node wakes its disk thread and finishes the iteration.
      if (ready.messages.length > 0) this.#context.transport?.flush();
      if (!this.#persistInline(ready, raft, now)) this.#persist(ready, now);
      for (const readState of ready.readStates) {
        this.#options.reads.onReadState(readState, now);
        this.#options.probe.onReadState(readState, now);
      }
      for (const { to, from, through, maxBytes } of ready.logReads) {
        storage.read({ from, through, maxBytes }).then(
          (entries) => this.#context.defer(() => this.#context.raft?.onLogRead(to, from, entries)),
          () => this.#context.defer(() => this.#context.raft?.onLogRead(to, from, [])),
        );
      }
      for (const { to } of ready.snapshotSends) this.#options.snapshots.send(to, raft, now);
      for (const lostTail of ready.lostTails) this.#warnLostTail(lostTail, raft);
    }
  }

  #warnLostTail({ member, acknowledgedIndex }: LostTail, raft: Raft): void {
    const name = raft.configuration.members.find(({ id }) => id === member)?.name ?? member;
    /**
     * @message member lost log entries that it had acknowledged
     * A disk reported data as flushed, and then lost it. The leader sends it again, but such disks can lose writes in a
     * power failure. Check the write cache and `unsafeNoFsync`.
     */
    const message = "member lost log entries that it had acknowledged; resending them. Check that its disk honors fsync";
    this.#context.log("warn", message, { member: name, acknowledgedIndex });
  }

  /**
   * Appends on this thread in a single-member cluster, so that one iteration commits the entries
   * and responds to their callers. With other members this is unsafe, because a stalled sync would
   * stop heartbeats.
   */
  #persistInline({ vote, entries, messagesAfterPersist }: Ready, raft: Raft, now: number): boolean {
    if (!raft.isSoleMember || vote !== undefined || messagesAfterPersist.length > 0) return false;
    const { state, storage } = this.#context;
    // Do not block on this sync while earlier entries are being written or applied. Their callers would have to wait for it, and
    // shared-memory reads are impossible until the node has applied everything committed.
    if (this.#pendingWrites.length > 0 || this.#persistedWrites.length > 0 || state.appliedIndex < raft.commitIndex) return false;
    assert(this.#heldMessages.length === 0, "messages are held only behind a write in flight");
    if ((state.kv.nextDue() ?? Number.POSITIVE_INFINITY) < raft.leaseClock() + INLINE_APPEND_TTL_MS_MIN) return false;
    if (storage.appendInline?.(entries) !== true) return false;
    const { index, term } = entries.at(-1)!;
    raft.onPersisted({ index, term });
    this.#options.monitor.onLogWritten(this.#options.monitor.timeline.onWriteStarted(entries[0]!.index, index, now), now, true);
    this.#warnIfSyncSlow();
    return true;
  }

  #persist(ready: Ready, now: number): void {
    const { vote, entries, messagesAfterPersist } = ready;
    if (vote === undefined && entries.length === 0) {
      if (this.#pendingWrites.length === 0) for (const message of messagesAfterPersist) this.#send(message);
      else this.#heldMessages.push(...messagesAfterPersist);
      return;
    }
    // Messages held for earlier writes can wait for this one too, since it becomes durable no
    // sooner than they do.
    const messages = this.#heldMessages.length === 0 ? messagesAfterPersist : [...this.#heldMessages, ...messagesAfterPersist];
    this.#heldMessages = [];
    const entry = entries.at(-1);
    const last = entry === undefined ? undefined : { index: entry.index, term: entry.term };
    this.#pendingWrites.push({ startedAt: now, lastIndex: last?.index ?? 0, peerMs: Number.POSITIVE_INFINITY });
    const write = this.#options.monitor.timeline.onWriteStarted(entries[0]?.index ?? 0, last?.index ?? 0, now);
    this.#context.storage.append({ vote, entries }).then(
      () => {
        this.#options.monitor.onLogWritten(write, now, false);
        this.#onPersisted({ vote, last }, messages);
      },
      // Raft assumes that these entries are being persisted. They are not, so this node can make no
      // further promises.
      (error: unknown) => this.#context.fail(asEngineError(error)),
    );
  }

  /**
   * Sends the messages that were waiting for a write. An iteration is scheduled only if something
   * else is waiting for the disk, so an append usually costs a follower one iteration instead of
   * two.
   */
  #onPersisted(persisted: PersistedWrite, messages: readonly Message[]): void {
    this.#pendingWrites.shift();
    if (this.#overtakenWrites > 0) this.#overtakenWrites--;
    this.#persistedWrites.push(persisted);
    try {
      for (const message of messages) this.#send(message);
      if (this.#pendingWrites.length === 0) for (const message of this.#heldMessages.splice(0)) this.#send(message);
    } catch (error) {
      return this.#context.fail(asEngineError(error));
    }
    this.#warnIfSyncSlow();
    if (persisted.vote !== undefined || this.#context.raft?.awaitsDisk === true) this.#options.wake();
  }

  /** Warns once per slow sync, even if several writes shared it. */
  #warnIfSyncSlow(): void {
    const { syncMs } = this.#context.storage;
    if (syncMs < SLOW_SYNC_WARNING_MS || syncMs === this.#lastWarnedSyncMs) return;
    this.#lastWarnedSyncMs = syncMs;
    const fields = { syncMs: Math.round(syncMs) };
    this.#context.post({ kind: "log", level: "warn", message: "slow log sync", fields, isRoutine: true });
    this.#context.wake();
  }

  #send(message: Message): void {
    // While an acknowledgment waited for the disk, a newer leader may have replaced its entries.
    if (message.kind === "AppendEntriesReply" && message.success && message.term < (this.#context.raft?.term ?? 0)) return;
    const frame = encodeRaftMessage(message);
    this.#context.send(message.to, URGENT_KINDS.has(message.kind) ? "urgent" : "bulk", frame);
  }
}
