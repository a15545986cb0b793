/**
 * Tracks in-flight calls and their messages to the node. Within an event-loop tick, all writes form
 * one batch and all single-key reads another; other calls are sent individually. Each batch gets
 * one response. Every promise settles exactly once, whatever the node does.
 */
import { FEATURE_LEVEL, FEATURE_LEVEL_MIN } from "../../core/feature-levels.ts";
import { RETRY_AFTER_CALLS_MS } from "../../host/limits.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { rejectionError } from "./rejection-errors.ts";
import { RESULT_BYTES_MAX, COMMANDS_MAX, POINT_READS_MAX } from "../../core/limits.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { PointResultReader, ReadBatch } from "../../core/kv/reads/point-reads.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { EngineError, fromWire, overLimitError } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { isWaitingCall, getUnreadBytes } from "../../protocol/call-table.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import {
  CallSender,
  type InFlightCall,
  type Freshness,
  type ReadWaiter,
  type Timeout,
  type Unsent,
  type WriteWaiter,
  type WriteClass,
} from "./call-sender.ts";
import { reserveForCall, reserveForWrite } from "./reserved-capacity.ts";
import { ValueFetcher } from "./value-fetcher.ts";
import { CALL_BATCH_BYTES_MAX, CALL_SWEEP_INTERVAL_MS } from "../limits.ts";
import { assert } from "../../core/assert.ts";

/** A batch with this many jobs or locks takes longer to apply than to sync, so it is worth sending early. */
const PIPELINED_BATCH_WORK = 50;
/**
 * A batch is also sealed once its commands exceed this size on average. Large commands gain nothing from
 * sharing an entry, and on a slow link each would wait for the others at every hop.
 */
const BATCHED_COMMAND_BYTES_MAX = 48 << 10;
/**
 * How long past its deadline a call waits for the node. The node responds to every call by its
 * deadline, so silence for this long means that its thread is hung.
 */
const CALL_TIMEOUT_GRACE_MS = 2_000;
/** A timeout that the caller has set is a deadline, so such a call waits only this long for the node's more precise error. */
const DEADLINE_GRACE_MS = 250;
/** A sweep that is this late shows that this thread was blocked, so responses may be waiting to be read. */
const SWEEP_LATE_MS = 100;
/**
 * Consumed response bytes are acknowledged to the node in units of this size. The node's
 * backpressure limit is several times larger.
 */
const RESPONSE_ACK_BYTES = 1 << 20;

interface CallHandlers {
  readonly isWrite: boolean;
  /** A long poll does not keep the process alive. */
  readonly isWaiting?: boolean;
  fail(error: EngineError): void;
  succeed(message: FromNode): void;
}

interface PendingCall extends Required<CallHandlers> {
  readonly timeoutMs: number;
  /** When to abandon the call, on the #responsiveMs clock. The node should have responded well before. */
  deadline: number;
  /** When a call with its own timeout is abandoned, on the clock, unless this thread has been blocked. */
  failAt: number;
}

export interface CallsOptions {
  readonly clock: Clock;
  readonly maxPendingCalls: number;
  readonly maxRequestBytes: number;
  /** Result size limit for writes made on behalf of a user. Defaults to the application's limit. */
  readonly maxUserResultBytes?: number | undefined;
  /** The first call ID; defaults to 1. Threads that share a node must use distinct IDs. */
  readonly firstCall?: CallId | undefined;
  /** Stands in for an undefined Timeout. */
  readonly timeoutMs?: number;
  /** As in NodePort. */
  isAwaitingNode?(): boolean;
  post(messages: readonly ToNode[]): void;
}

interface OpenWriteBatch {
  readonly batch: CommandBatch;
  readonly waiters: WriteWaiter[];
  /** For each waiter, whether its command has a caller. */
  readonly hasCaller: boolean[];
  readonly timeoutMs: Timeout;
  readonly isAuthChange: boolean;
  readonly featureLevel: number;
}

interface OpenReadBatch extends Freshness {
  readonly batch: ReadBatch;
  readonly waiters: ReadWaiter[];
}

export class Calls extends CallSender {
  readonly maxResultBytes: number = RESULT_BYTES_MAX;
  readonly #options: CallsOptions;
  readonly #valueFetcher: ValueFetcher;
  readonly #calls = new Map<CallId, PendingCall>();
  #outbox: Unsent[] = [];
  #writes: OpenWriteBatch | undefined;
  /** A separate batch for writes that must not queue behind others, such as lease keep-alives. */
  #urgentWrites: OpenWriteBatch | undefined;
  /** A separate batch for writes of leased records, whose responses are delayed. It is not ordered with the other batches. */
  #leasedWrites: OpenWriteBatch | undefined;
  /** Whichever of these batches the caller is packing into. */
  #currentWrites: OpenWriteBatch | undefined;
  #reads: OpenReadBatch | undefined;
  #maxBatchCalls = Math.min(COMMANDS_MAX, POINT_READS_MAX);
  #maxBatchBytes = CALL_BATCH_BYTES_MAX;
  #isolateAboveBytes = Number.POSITIVE_INFINITY;
  /** The jobs and locks in the open batch. */
  #openWork = 0;
  readonly #writeBatchesInFlight = new Set<CallId>();
  #isFlushScheduled = false;
  /** When the first call since the last flush was issued. */
  #issuedAt = 0;
  #nextCallId: CallId;
  #pendingCount = 0;
  /** How many of the pending calls are long polls. */
  #waitingCount = 0;
  /** Response bytes consumed since the last acknowledgment to the node. */
  #unackedBytes = 0;
  #sweepTimer: Timer | undefined;
  #isSweepUnref = false;
  #sweptAt = 0;
  #sweepAt = 0;
  /** When the node counts as hung, unless it has responded to anything by then. */
  #hungAt = Number.POSITIVE_INFINITY;
  /**
   * Time for which this thread has been responsive. A blocked period counts as at most two sweeps;
   * otherwise the timer, which fires before queued responses are read, would abandon their calls.
   */
  #responsiveMs = 0;
  featureLevel: number = FEATURE_LEVEL_MIN;
  #isClosed = false;
  #rejection: EngineError | undefined;

  constructor(options: CallsOptions) {
    super();
    this.#options = options;
    this.#nextCallId = options.firstCall ?? 1;
    this.#valueFetcher = new ValueFetcher(options.clock, (read, timeoutMs, done) => {
      const call = this.#nextCallId++;
      const succeed = (message: FromNode): void => done((message as FromNode & { readonly kind: "read" }).results);
      this.#addBatch(call, timeoutMs, 0, { isWrite: false, fail: done, succeed });
      // Post the read immediately. Otherwise a closing client could appear idle between a write's response and this read.
      options.post([read(call)]);
    });
  }

  /**
   * Closes each batch when it has this many calls, or more than this many bytes. A write that would
   * double that size gets its own batch, so that no other write fails if a proxy rejects it.
   */
  limitBatches({ calls, bytes }: { readonly calls: number; readonly bytes: number }): void {
    this.#maxBatchCalls = calls;
    this.#maxBatchBytes = bytes;
    this.#isolateAboveBytes = 2 * bytes;
  }

  beginWrite(timeoutMs: Timeout, writeClass: WriteClass = "normal"): CommandBatch {
    this.#admit(reserveForWrite(writeClass));
    const isUrgent = writeClass === "renewal";
    const isLeased = writeClass === "leased";
    const isAuthChange = writeClass === "admin";
    let writes = isUrgent ? this.#urgentWrites : isLeased ? this.#leasedWrites : this.#writes;
    if (
      writes === undefined ||
      writes.timeoutMs !== timeoutMs ||
      writes.isAuthChange !== isAuthChange ||
      writes.featureLevel !== this.featureLevel ||
      writes.batch.isWide ||
      writes.batch.bytes > this.#maxBatchBytes ||
      writes.batch.bytes > Math.max(1, writes.waiters.length) * BATCHED_COMMAND_BYTES_MAX ||
      writes.waiters.length >= this.#maxBatchCalls
    ) {
      if (writes !== undefined || isUrgent || this.#urgentWrites !== undefined) this.#sealWrites();
      writes = {
        // A remote cluster may be newer than this client.
        batch: new CommandBatch(undefined, this.#options.maxRequestBytes, Math.min(this.featureLevel, FEATURE_LEVEL)),
        waiters: [],
        hasCaller: [],
        timeoutMs,
        isAuthChange,
        featureLevel: this.featureLevel,
      };
      if (isUrgent) this.#urgentWrites = writes;
      else if (isLeased) this.#leasedWrites = writes;
      else this.#writes = writes;
    }
    this.#currentWrites = writes;
    return writes.batch;
  }

  /** Hook that wraps a write's waiter. Set by the audit log. */
  observeWrite: ((batch: CommandBatch, waiter: WriteWaiter, caller: Caller | undefined) => WriteWaiter) | undefined;

  /** Without `caller`, the command runs as the application. */
  finishWrite(waiter: WriteWaiter, caller?: Caller): void {
    assert(this.#currentWrites !== undefined, "beginWrite() precedes finishWrite()");
    if (this.#currentWrites.batch.bytes > this.#isolateAboveBytes && this.#currentWrites === this.#writes) this.#isolateLast();
    const { batch, waiters, hasCaller } = this.#currentWrites;
    hasCaller.push(caller !== undefined);
    if (caller !== undefined) batch.setCaller(caller);
    waiters.push(this.observeWrite === undefined ? waiter : this.observeWrite(batch, waiter, caller));
    this.#pendingCount++;
    this.flushSoon();
  }

  /**
   * Sends the open batch early once it has PIPELINED_BATCH_WORK jobs, locks or cache entries, which cost several times as much as
   * puts. With two batches in flight, the node applies one while this thread prepares the other. More would only add syncs.
   */
  override onCostlyWork(count: number): void {
    this.#openWork += count;
    if (this.#openWork < PIPELINED_BATCH_WORK) return;
    this.#openWork = 0;
    if (this.#writeBatchesInFlight.size < 2) this.flush();
  }

  #isolateLast(): void {
    const writes = this.#writes!;
    if (writes.waiters.length === 0) return;
    const batch = writes.batch.splitLast();
    this.#sealWrites();
    this.#currentWrites = this.#writes = { ...writes, batch, waiters: [], hasCaller: [] };
  }

  read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void {
    this.#admit();
    const { consistency, minRevision, maxStalenessMs, timeoutMs } = options;
    let reads = this.#reads;
    if (
      reads === undefined ||
      reads.consistency !== consistency ||
      reads.timeoutMs !== timeoutMs ||
      reads.minRevision !== minRevision ||
      reads.maxStalenessMs !== maxStalenessMs ||
      reads.batch.bytes > this.#maxBatchBytes ||
      reads.waiters.length >= this.#maxBatchCalls
    ) {
      this.#sealReads();
      reads = { batch: new ReadBatch(), waiters: [], consistency, minRevision, maxStalenessMs, timeoutMs };
      this.#reads = reads;
    }
    reads.batch.get(key);
    reads.waiters.push(waiter);
    this.#pendingCount++;
    this.flushSoon();
  }

  request<K extends FromNode["kind"]>(
    timeoutMs: Timeout,
    createRequest: (call: CallId) => Unsent,
    isWrite = false,
  ): InFlightCall<K> {
    return this.requestWithId(this.#nextCallId++, timeoutMs, createRequest, isWrite);
  }

  /** Like request(), with an ID from newId(). `reserve` overrides the default for the call's kind. */
  requestWithId<K extends FromNode["kind"]>(
    call: CallId,
    timeoutMs: Timeout,
    createRequest: (call: CallId) => Unsent,
    isWrite: boolean,
    reserve?: number,
  ): InFlightCall<K> {
    const request = createRequest(call);
    this.#admit(reserve ?? reserveForCall(request as ToNode));
    const reply = new Promise<FromNode & { readonly kind: K }>((resolve) => {
      this.#pendingCount++;
      this.#addBatch(call, timeoutMs, 1, {
        isWrite,
        isWaiting: isWaitingCall(request as ToNode),
        fail: (error) => resolve(rejectWithCallerStack(error)),
        succeed: (message) => resolve(message as FromNode & { readonly kind: K }),
      });
    });
    this.#post(request);
    return { call, reply };
  }

  /** Rejects all later calls with this error. In-flight calls continue. */
  rejectNewCalls(rejection: EngineError): void {
    this.#rejection ??= rejection;
  }

  send(message: ToNode): void {
    if (!this.#isClosed) this.#post(message);
  }

  cancel(call: CallId): void {
    const pending = this.#calls.get(call);
    if (pending === undefined) return;
    this.#calls.delete(call);
    this.#onSettled(1, pending.isWaiting);
    this.send({ kind: "cancel", call });
  }

  newId(): number {
    return this.#nextCallId++;
  }

  /** Whether the node has long responded to nothing since a call timed out here, as when its thread waits for a hung disk. */
  get isNodeHung(): boolean {
    return this.#hungAt < Number.POSITIVE_INFINITY && this.#options.clock.now() >= this.#hungAt;
  }

  onNodeHeard(): void {
    this.#hungAt = Number.POSITIVE_INFINITY;
  }

  /** Handles a response to a call. Returns false for any other message. */
  receive(message: FromNode): boolean {
    if (!("call" in message)) return false;
    this.onNodeHeard();
    const call = this.#calls.get(message.call);
    this.#calls.delete(message.call);
    if (message.kind === "failed") {
      call?.fail(fromWire(message.error));
      return call !== undefined;
    }
    this.#acknowledge(message);
    call?.succeed(message);
    return true;
  }

  /**
   * Accounts for consumed response bytes. The node sends responses only as fast as this thread
   * consumes them.
   */
  #acknowledge(message: FromNode & { readonly call: CallId }): void {
    this.#unackedBytes += getUnreadBytes(message);
    if (this.#unackedBytes < RESPONSE_ACK_BYTES) return;
    this.send({ kind: "consumed", reader: message.call, bytes: this.#unackedBytes });
    this.#unackedBytes = 0;
    this.onAcknowledged?.();
  }

  /** Called after roughly every megabyte of responses. */
  onAcknowledged: (() => void) | undefined;

  /** Fails the calls that a lost node has left without a response. Later ones go to the next node. */
  failPending({ code, message, details }: EngineError): void {
    this.flush();
    const calls = [...this.#calls.values()];
    this.#calls.clear();
    for (const call of calls) call.fail(new EngineError(code, message, details, { mayHaveApplied: call.isWrite }));
  }

  /** Shuts down after the client or its node has stopped. Fails in-flight calls and rejects later ones. */
  close(createError: (mayHaveApplied: boolean) => EngineError): void {
    if (this.#isClosed) return;
    this.flush();
    this.#isClosed = true;
    this.#rejection ??= createError(false);
    this.#sweepTimer?.cancel();
    this.#valueFetcher.close();
    const calls = [...this.#calls.values()];
    this.#calls.clear();
    for (const call of calls) call.fail(createError(call.isWrite));
    this.#pendingCount = 0;
  }

  /** Called once per flush. The message it returns is sent last. */
  onFlush: (() => ToNode | undefined) | undefined;

  /** Called at the start of each flush to add the calls that were collected elsewhere during this tick. */
  collectBatches: (() => void) | undefined;

  override get backlog(): number {
    return this.#pendingCount - this.#waitingCount;
  }

  flush(): void {
    this.collectBatches?.();
    this.#sealWrites();
    this.#sealReads();
    const last = this.#isClosed ? undefined : this.onFlush?.();
    if (last !== undefined) this.#outbox.push(last);
    if (this.#outbox.length === 0) return;
    const messages = this.#outbox;
    this.#outbox = [];
    for (const message of messages) {
      if (!("timeoutMs" in message)) continue;
      (message as { issuedAt?: number }).issuedAt = this.#issuedAt;
      if (message.timeoutMs === undefined) Object.assign(message, { timeoutMs: this.#options.timeoutMs, isDefaultTimeout: true });
    }
    this.#options.post(messages as readonly ToNode[]);
  }

  #admit(reserve = 0): void {
    if (this.#rejection !== undefined) throw cloneError(this.#rejection);
    const { maxPendingCalls } = this.#options;
    if (this.#pendingCount >= maxPendingCalls + reserve) {
      const message = `too many pending calls (limit ${maxPendingCalls})`;
      throw overLimitError(message, "maxPendingCalls", maxPendingCalls, RETRY_AFTER_CALLS_MS);
    }
  }

  #post(message: Unsent): void {
    // Seal the open batches first to preserve ordering. A cancellation never refers to an open
    // batch, so it may overtake them; sealing for cancellations would put every lock release in its own log entry.
    if (message.kind !== "cancel") {
      this.#sealWrites();
      this.#sealReads();
    }
    this.#outbox.push(message);
    this.flushSoon();
  }

  /** Schedules a flush at the end of the tick, even if only onFlush has something to send. */
  override flushSoon(): void {
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    this.#issuedAt = this.#options.clock.now();
    this.#options.clock.defer(() => {
      this.#isFlushScheduled = false;
      this.flush();
    });
  }

  #sealWrites(): void {
    const urgent = this.#urgentWrites;
    const writes = this.#writes;
    const leased = this.#leasedWrites;
    this.#urgentWrites = undefined;
    this.#writes = undefined;
    this.#leasedWrites = undefined;
    this.#openWork = 0;
    if (urgent !== undefined) this.#sendWrites(urgent, true);
    if (writes !== undefined) this.#sendWrites(writes, false);
    if (leased !== undefined) this.#sendWrites(leased, false);
  }

  #sendWrites({ batch, waiters, hasCaller, timeoutMs, isAuthChange }: OpenWriteBatch, isUrgent: boolean): void {
    if (waiters.length === 0) return;
    const call = this.#nextCallId++;
    this.#writeBatchesInFlight.add(call);
    this.#addBatch(call, timeoutMs, waiters.length, {
      isWrite: true,
      fail: (error) => {
        this.#writeBatchesInFlight.delete(call);
        for (const waiter of waiters) waiter.reject(waiters.length === 1 ? error : cloneError(error));
      },
      succeed: (message) => {
        this.#writeBatchesInFlight.delete(call);
        const reader = new ResultReader((message as FromNode & { readonly kind: "written" }).results);
        // The node keeps the omitted values of the batch until its call is cancelled.
        let incompleteCount = 1;
        let omitsValues = false;
        const onComplete = (): void => void (--incompleteCount === 0 && this.send({ kind: "cancel", call }));
        for (let i = 0; i < waiters.length; i++) {
          const waiter = waiters[i]!;
          if (!reader.next()) waiter.reject(missingResultError());
          else if (reader.rejection !== undefined) waiter.reject(rejectionError(reader.rejection));
          else if (reader.omitsValues) {
            incompleteCount++;
            omitsValues = true;
            this.#fetchOmittedValues(reader, waiter, timeoutMs, hasCaller[i]!, onComplete);
          } else deliver(reader, waiter);
        }
        clearWaiters(waiters);
        if (!omitsValues) return;
        this.#valueFetcher.pump();
        onComplete();
      },
    });
    const { isWide } = batch;
    const record = batch.finish();
    this.#outbox.push({ kind: "write", call, record, commands: waiters.length, timeoutMs, isUrgent, isAuthChange, isWide });
  }

  /** Settles a write when the omitted values of its result have been read. It counts as pending until then. */
  #fetchOmittedValues(reader: ResultReader, waiter: WriteWaiter, timeoutMs: Timeout, hasCaller: boolean, done: () => void): void {
    this.#pendingCount++;
    this.#valueFetcher.add({
      result: reader.bytes(),
      revision: reader.revision,
      timeoutMs: timeoutMs ?? this.#options.timeoutMs!,
      maxBytes: (hasCaller ? this.#options.maxUserResultBytes : undefined) ?? this.maxResultBytes,
      isCongested: () => waiter.outlet?.isCongested === true,
      done: (result) => {
        this.#pendingCount--;
        const completeReader = new ResultReader(result);
        completeReader.next();
        deliver(completeReader, waiter);
        done();
      },
    });
  }

  #sealReads(): void {
    const reads = this.#reads;
    if (reads === undefined) return;
    this.#reads = undefined;
    if (reads.waiters.length > 0) this.#sendReads(reads.waiters, reads.batch.finish(), reads);
  }

  #sendReads(waiters: ReadWaiter[], reads: Uint8Array, options: Freshness): void {
    const call = this.#nextCallId++;
    const count = waiters.length;
    this.#addBatch(call, options.timeoutMs, count, {
      isWrite: false,
      fail: (error) => {
        for (const waiter of waiters) waiter.reject(count === 1 ? error : cloneError(error));
      },
      succeed: (message) => {
        const { results, omitted } = message as FromNode & { readonly kind: "read" };
        const reader = new PointResultReader(results);
        const retryWaiters: ReadWaiter[] = [];
        for (const waiter of waiters) {
          const kv = reader.next();
          try {
            if (kv === "omitted") retryWaiters.push(waiter);
            else waiter.onResult(kv, reader.revision);
          } catch (error) {
            waiter.reject(unreadableResponseError(error, false));
          }
        }
        clearWaiters(waiters);
        if (retryWaiters.length === 0) return;
        // The values are large, so the node sent only as many as this thread has budget for.
        // Request the rest again.
        this.#pendingCount += retryWaiters.length;
        this.#sendReads(retryWaiters, omitted ?? new Uint8Array(0), options);
        this.flushSoon();
      },
    });
    const { consistency, minRevision, maxStalenessMs, timeoutMs } = options;
    this.#outbox.push({ kind: "read", call, reads, count, revision: 0, consistency, minRevision, maxStalenessMs, timeoutMs });
  }

  /** Registers a call whose response `count` callers await. */
  #addBatch(call: CallId, timeout: Timeout, count: number, handlers: CallHandlers): void {
    const timeoutMs = timeout ?? this.#options.timeoutMs!;
    const { isWrite, isWaiting = false, fail, succeed } = handlers;
    const hasDeadline = timeout !== undefined && !isWaiting;
    const failAt = hasDeadline ? this.#options.clock.now() + timeoutMs + DEADLINE_GRACE_MS : Number.POSITIVE_INFINITY;
    if (this.#sweepTimer === undefined || (this.#isSweepUnref && !isWaiting) || failAt < this.#sweepAt)
      this.#armSweep(isWaiting, failAt);
    if (isWaiting) this.#waitingCount++;
    this.#calls.set(call, {
      isWrite,
      isWaiting,
      timeoutMs,
      deadline: this.#responsiveMs + timeoutMs + CALL_TIMEOUT_GRACE_MS,
      failAt,
      fail: (error) => {
        this.#onSettled(count, isWaiting);
        fail(error);
      },
      succeed: (message) => {
        this.#onSettled(count, isWaiting);
        try {
          succeed(message);
        } catch (error) {
          // A response received over the network may be malformed.
          fail(unreadableResponseError(error, isWrite));
        }
      },
    });
  }

  #onSettled(count: number, isWaiting: boolean): void {
    this.#pendingCount -= count;
    if (isWaiting) this.#waitingCount--;
  }

  #armSweep(isUnref: boolean, dueAt: number): void {
    this.#sweepTimer?.cancel();
    this.#isSweepUnref = isUnref;
    this.#sweptAt = this.#options.clock.now();
    const delayMs = Math.max(0, Math.min(CALL_SWEEP_INTERVAL_MS, dueAt - this.#sweptAt));
    this.#sweepAt = this.#sweptAt + delayMs;
    this.#sweepTimer = this.#options.clock.setTimer(delayMs, () => this.#failOverdueCalls());
    if (isUnref) this.#sweepTimer.unref?.();
  }

  /** Fails overdue calls, so that callers do not wait on a hung node thread. */
  #failOverdueCalls(): void {
    this.#sweepTimer = undefined;
    const now = this.#options.clock.now();
    const wasBlocked = now > this.#sweepAt + SWEEP_LATE_MS;
    this.#responsiveMs += Math.min(now - this.#sweptAt, 2 * CALL_SWEEP_INTERVAL_MS);
    const isAwaitingNode = this.#options.isAwaitingNode?.() === true;
    let areAllWaiting = true;
    let dueAt = Number.POSITIVE_INFINITY;
    for (const [id, call] of this.#calls) {
      areAllWaiting &&= call.isWaiting;
      if (isAwaitingNode) call.deadline = this.#responsiveMs + call.timeoutMs + CALL_TIMEOUT_GRACE_MS;
      if (wasBlocked) call.failAt = Math.max(call.failAt, now + CALL_SWEEP_INTERVAL_MS);
      if (call.deadline > this.#responsiveMs && call.failAt > now) {
        dueAt = Math.min(dueAt, call.failAt);
        continue;
      }
      this.#calls.delete(id);
      this.#hungAt = Math.min(this.#hungAt, now + Math.max(0, call.deadline - this.#responsiveMs));
      const { timeoutMs, isWrite } = call;
      const message = `node did not respond within ${timeoutMs} ms`;
      call.fail(new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "queue" }, { mayHaveApplied: isWrite }));
    }
    if (this.#calls.size > 0) this.#armSweep(areAllWaiting, dueAt);
  }
}

function deliver(reader: ResultReader, waiter: WriteWaiter): void {
  try {
    waiter.onResult(reader);
  } catch (error) {
    waiter.reject(EngineError.is(error) ? error : unreadableResponseError(error, true));
  }
}

/**
 * Clears a completed batch's waiters. After a burst of calls, V8 may allocate new batches in the
 * old generation, where a dead batch would retain all its results until a full GC.
 */
function clearWaiters(waiters: unknown[]): void {
  waiters.length = 0;
}

/** Copies an error. Each caller gets its own, because its stack may be rewritten. */
export function cloneError(error: EngineError): EngineError {
  const { code, message, details, mayHaveApplied, cause } = error;
  return new EngineError(code, message, details, cause === undefined ? { mayHaveApplied } : { mayHaveApplied, cause });
}

/**
 * Creates the error for a response that could not be read, for example because a copy ran out of
 * memory. The other calls in the batch still get their results.
 */
function unreadableResponseError(cause: unknown, mayHaveApplied: boolean): EngineError {
  const details = { invariant: "responses are readable" };
  return new EngineError("INTERNAL", "failed to read the response", details, { mayHaveApplied, cause });
}

function missingResultError(): EngineError {
  const details = { invariant: "every command in a batch has a result" };
  return new EngineError("INTERNAL", "cluster returned no result for the command", details);
}
