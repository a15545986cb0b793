/**
 * The calls under way, and their messages to the node. All writes of a tick go as one batch, and
 * its reads of single keys as another. Other calls go one by one. Each batch gets one answer.
 * Every promise settles exactly once, whatever the node does.
 */
import { failure } from "../caller-stack.ts";
import { refusalError } from "./refusal-errors.ts";
import { ANSWER_BYTES_MAX, COMMANDS_MAX } from "../../core/kv/limits.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { AnswerReader, ReadBatch, READS_MAX } from "../../core/kv/reads/point-reads.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { EngineError, fromWire } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { CallId, Consistency, FromNode, ToNode } from "../../node/context/boundary.ts";
import { unreadBytesOf } from "../../node/context/call-table.ts";
import { CallSender, type Asked, type Freshness, type ReadWaiter, type WriteWaiter } from "./call-sender.ts";
import { reserveOf, reserveOfWrite } from "./reserves.ts";
import { ValueFetcher } from "./value-fetcher.ts";

interface Call {
  readonly isWrite: boolean;
  readonly timeoutMs: number;
  /**
   * When this call is given up, in the time of #livedMs. The node should have answered long
   * before.
   */
  readonly giveUpAt: number;
  fail(error: EngineError): void;
  succeed(message: FromNode): void;
}

export interface CallsOptions {
  readonly clock: Clock;
  readonly pendingCallsMax: number;
  readonly requestBytesMax: number;
  /** The limit on the result of a write that has a caller. Default: that of the application. */
  readonly userResultBytesMax?: number | undefined;
  /** The first id. Several threads that share a node must use different ids. The default is 1. */
  readonly firstCall?: CallId | undefined;
  post(messages: readonly ToNode[]): void;
}

interface OpenWrites {
  readonly batch: CommandBatch;
  readonly waiters: WriteWaiter[];
  /** For each waiter, whether its command has a caller. */
  readonly hasCaller: boolean[];
  readonly timeoutMs: number;
  readonly isOfAccounts: boolean;
}

interface OpenReads {
  readonly batch: ReadBatch;
  readonly waiters: ReadWaiter[];
  readonly consistency: Consistency;
  readonly minRevision: number;
  readonly stalenessMsMax: number | undefined;
  readonly timeoutMs: number;
}

/**
 * A batch is closed when it is larger than this. A larger entry would hold up a link or a disk for
 * too long.
 */
export const BATCH_BYTES_MAX: number = 256 << 10;
/**
 * The node answers every call by its deadline. If there is no answer this long after it, the
 * node's thread hangs.
 */
const GRACE_MS = 2_000;
/**
 * After this many bytes of answers, the node is told that this thread has looked at them.
 * The node's limit is several times as large.
 */
const TAKEN_BYTES: number = 1 << 20;
const SWEEP_MS = 500;

export class Calls extends CallSender {
  readonly resultBytesMax: number = ANSWER_BYTES_MAX;
  readonly #options: CallsOptions;
  readonly #values: ValueFetcher;
  readonly #calls = new Map<CallId, Call>();
  #outbox: ToNode[] = [];
  #writes: OpenWrites | undefined;
  /**
   * Writes that must not wait for others, such as renewals of leases. They have a batch of their
   * own.
   */
  #urgentWrites: OpenWrites | undefined;
  /** The one of the two into which the caller packs its command. */
  #packed: OpenWrites | undefined;
  #reads: OpenReads | undefined;
  #batchCallsMax = Math.min(COMMANDS_MAX, READS_MAX);
  #batchBytesMax = BATCH_BYTES_MAX;
  #sharedBytesMax = Number.POSITIVE_INFINITY;
  /** A batch begins with room for a little more than the last one had, so that it seldom grows. */
  #capacityBytes = 0;
  #scheduled = false;
  #nextCall: CallId;
  #pending = 0;
  /** The bytes of answers that this thread has looked at since it last told the node. */
  #takenBytes = 0;
  #sweep: Timer | undefined;
  #sweptAt = 0;
  /**
   * The time in which this thread has run. If the thread was blocked, two sweeps at most are
   * counted. The answers that arrived meanwhile are read after the timer, so otherwise the timer
   * would give their calls up.
   */
  #livedMs = 0;
  featureLevel = 1;
  #ended: EngineError | undefined;
  #refusal: EngineError | undefined;

  constructor(options: CallsOptions) {
    super();
    this.#options = options;
    this.#nextCall = options.firstCall ?? 1;
    this.#values = new ValueFetcher(options.clock, (read, timeoutMs, done) => {
      const call = this.#nextCall++;
      this.#addBatch(call, timeoutMs, 0, {
        isWrite: false,
        fail: () => done(undefined),
        succeed: (message) => done((message as FromNode & { readonly kind: "read" }).answers),
      });
      // Sent at once, so that a client that is closing does not look idle in between.
      options.post([read(call)]);
    });
  }

  /**
   * Closes each batch when it has this many calls, or more than this many bytes. A write that would
   * double that size gets its own batch, so that no other write fails if a proxy rejects it.
   */
  limitBatches({ calls, bytes }: { readonly calls: number; readonly bytes: number }): void {
    this.#batchCallsMax = calls;
    this.#batchBytesMax = bytes;
    this.#sharedBytesMax = 2 * bytes;
  }

  writes(timeoutMs: number, isUrgent = false, isOfAccounts = false): CommandBatch {
    this.#admit(reserveOfWrite(isUrgent, isOfAccounts));
    let writes = isUrgent ? this.#urgentWrites : this.#writes;
    if (
      writes === undefined ||
      writes.timeoutMs !== timeoutMs ||
      writes.isOfAccounts !== isOfAccounts ||
      writes.batch.isWide ||
      writes.batch.bytes > this.#batchBytesMax ||
      writes.waiters.length >= this.#batchCallsMax
    ) {
      this.#closeWrites();
      writes = {
        batch: new CommandBatch(this.#capacityBytes, this.#options.requestBytesMax, this.featureLevel),
        waiters: [],
        hasCaller: [],
        timeoutMs,
        isOfAccounts,
      };
      if (isUrgent) this.#urgentWrites = writes;
      else this.#writes = writes;
    }
    this.#packed = writes;
    return writes.batch;
  }

  /** Returns the waiter that takes the place of a write's own. The audit log sets this. */
  observeWrite: ((batch: CommandBatch, waiter: WriteWaiter, caller: Caller | undefined) => WriteWaiter) | undefined;

  /** Without `caller`, the command is the application's. */
  wrote(waiter: WriteWaiter, caller?: Caller): void {
    if (this.#packed!.batch.bytes > this.#sharedBytesMax && this.#packed === this.#writes) this.#isolateLast();
    const { batch, waiters, hasCaller } = this.#packed!;
    hasCaller.push(caller !== undefined);
    if (caller !== undefined) batch.calledBy(caller);
    waiters.push(this.observeWrite === undefined ? waiter : this.observeWrite(batch, waiter, caller));
    this.#pending++;
    this.#schedule();
  }

  #isolateLast(): void {
    const writes = this.#writes!;
    if (writes.waiters.length === 0) return;
    const batch = writes.batch.splitLast();
    this.#closeWrites();
    this.#packed = this.#writes = { ...writes, batch, waiters: [], hasCaller: [] };
  }

  read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void {
    this.#admit();
    const { consistency, minRevision, stalenessMsMax, timeoutMs } = options;
    let reads = this.#reads;
    if (
      reads === undefined ||
      reads.consistency !== consistency ||
      reads.timeoutMs !== timeoutMs ||
      reads.minRevision !== minRevision ||
      reads.stalenessMsMax !== stalenessMsMax ||
      reads.batch.bytes > this.#batchBytesMax ||
      reads.waiters.length >= this.#batchCallsMax
    ) {
      this.#closeReads();
      reads = { batch: new ReadBatch(), waiters: [], consistency, minRevision, stalenessMsMax, timeoutMs };
      this.#reads = reads;
    }
    reads.batch.get(key);
    reads.waiters.push(waiter);
    this.#pending++;
    this.#schedule();
  }

  ask<K extends FromNode["kind"]>(timeoutMs: number, question: (call: CallId) => ToNode, isWrite = false): Asked<K> {
    return this.askAs(this.#nextCall++, timeoutMs, question, isWrite);
  }

  /** Does the same as ask(), with an id that newId() has given. `reserve` replaces that of the call's kind. */
  askAs<K extends FromNode["kind"]>(
    call: CallId,
    timeoutMs: number,
    question: (call: CallId) => ToNode,
    isWrite: boolean,
    reserve?: number,
  ): Asked<K> {
    const asked = question(call);
    this.#admit(reserve ?? reserveOf(asked));
    const reply = new Promise<FromNode & { readonly kind: K }>((resolve) => {
      this.#pending++;
      this.#addBatch(call, timeoutMs, 1, {
        isWrite,
        fail: (error) => resolve(failure(error)),
        succeed: (message) => resolve(message as FromNode & { readonly kind: K }),
      });
    });
    this.#post(asked);
    return { call, reply };
  }

  /** Refuses all later calls with this error. Calls under way go on. */
  refuse(refusal: EngineError): void {
    this.#refusal ??= refusal;
  }

  tell(message: ToNode): void {
    if (this.#ended === undefined) this.#post(message);
  }

  cancel(call: CallId): void {
    if (this.#remove(call) === undefined) return;
    this.#pending--;
    this.tell({ kind: "cancel", call });
  }

  newId(): number {
    return this.#nextCall++;
  }

  /** Handles an answer to a call. Returns false for any other message. */
  receive(message: FromNode): boolean {
    if (message.kind === "failed") {
      const call = this.#remove(message.call);
      if (call === undefined) return false;
      call.fail(fromWire(message.error));
      return true;
    }
    if (!("call" in message)) return false;
    const call = this.#remove(message.call);
    this.#take(message);
    call?.succeed(message);
    return true;
  }

  /** Counts the bytes of answers. The node sends no more of them than this thread looks at. */
  #take(message: FromNode & { readonly call: CallId }): void {
    this.#takenBytes += unreadBytesOf(message);
    if (this.#takenBytes < TAKEN_BYTES) return;
    this.tell({ kind: "taken", reader: message.call, bytes: this.#takenBytes });
    this.#takenBytes = 0;
    this.onTaken?.();
  }

  /** Is called after about each megabyte of answers. */
  onTaken: (() => void) | undefined;

  /**
   * Ends everything, because the client or its node has ended. Calls under way fail, and later
   * ones are refused.
   */
  end(make: (mayHaveApplied: boolean) => EngineError): void {
    if (this.#ended !== undefined) return;
    this.flush();
    this.#ended = make(false);
    this.#refusal ??= this.#ended;
    this.#sweep?.cancel();
    this.#values.end();
    const calls = [...this.#calls.values()];
    this.#calls.clear();
    for (const call of calls) call.fail(make(call.isWrite));
    this.#pending = 0;
  }

  /** Is called once in each flush. The message that it returns is sent after all others. */
  onFlush: (() => ToNode | undefined) | undefined;

  /**
   * Makes sure that there is a flush at the end of the tick, even if only onFlush has something to
   * send.
   */
  flushSoon(): void {
    this.#schedule();
  }

  /**
   * Is called at the beginning of each flush. It sends the batches that others have gathered in
   * this tick (sendBatch).
   */
  gather: (() => void) | undefined;

  /**
   * Counts a caller that waits for a batch gathered elsewhere. Throws the error with which the
   * caller's promise must reject.
   */
  admit(): void {
    this.#admit();
    this.#pending++;
    this.#schedule();
  }

  /** Sends a batch from within gather(). `count` admitted callers wait for its one answer. */
  sendBatch(batch: {
    readonly timeoutMs: number;
    readonly count: number;
    readonly isWrite: boolean;
    readonly message: (call: CallId) => ToNode;
    /** Is called once. Each caller needs its own error (copyOf). */
    readonly fail: (error: EngineError) => void;
    readonly succeed: (message: FromNode) => void;
  }): void {
    const call = this.#nextCall++;
    this.#addBatch(call, batch.timeoutMs, batch.count, batch);
    this.#outbox.push(batch.message(call));
  }

  flush(): void {
    this.gather?.();
    this.#closeWrites();
    this.#closeReads();
    const last = this.#ended === undefined ? this.onFlush?.() : undefined;
    if (last !== undefined) this.#outbox.push(last);
    if (this.#outbox.length === 0) return;
    const messages = this.#outbox;
    this.#outbox = [];
    this.#options.post(messages);
  }

  #admit(reserve = 0): void {
    if (this.#refusal !== undefined) throw copyOf(this.#refusal);
    const { pendingCallsMax } = this.#options;
    if (this.#pending >= pendingCallsMax + reserve) {
      throw new EngineError("OVERLOADED", `${pendingCallsMax} calls are waiting for answers already`, {
        limit: "pendingCallsMax",
        max: pendingCallsMax,
        retryAfterMs: 50,
      });
    }
  }

  #post(message: ToNode): void {
    // This keeps the order. What was packed earlier must leave earlier. A cancellation concerns
    // no open batch, so it may overtake them. Otherwise each released lock would be an entry of its own.
    if (message.kind !== "cancel") {
      this.#closeWrites();
      this.#closeReads();
    }
    this.#outbox.push(message);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    this.#options.clock.defer(() => {
      this.#scheduled = false;
      this.flush();
    });
  }

  #closeWrites(): void {
    const urgent = this.#urgentWrites;
    const writes = this.#writes;
    this.#urgentWrites = undefined;
    this.#writes = undefined;
    if (urgent !== undefined) this.#sendWrites(urgent, true);
    if (writes !== undefined) this.#sendWrites(writes, false);
  }

  #sendWrites({ batch, waiters, hasCaller, timeoutMs, isOfAccounts }: OpenWrites, isUrgent: boolean): void {
    if (waiters.length === 0) return;
    const call = this.#nextCall++;
    this.#addBatch(call, timeoutMs, waiters.length, {
      isWrite: true,
      fail: (error) => {
        for (const waiter of waiters) waiter.reject(waiters.length === 1 ? error : copyOf(error));
      },
      succeed: (message) => {
        const reader = new ResultReader((message as FromNode & { readonly kind: "written" }).results);
        // The node keeps the omitted values of the batch until its call is cancelled.
        let incomplete = 1;
        let omitsValues = false;
        const onComplete = (): void => void (--incomplete === 0 && this.tell({ kind: "cancel", call }));
        for (let at = 0; at < waiters.length; at++) {
          const waiter = waiters[at]!;
          if (!reader.next())
            waiter.reject(
              new EngineError("INTERNAL", "a command was not understood by the members", {
                invariant: "every command of a batch has a result",
              }),
            );
          else if (reader.refusal !== undefined) waiter.reject(refusalError(reader.refusal));
          else if (reader.omitsValues) {
            incomplete++;
            omitsValues = true;
            this.#complete(reader, waiter, { timeoutMs, hasCaller: hasCaller[at]!, onComplete });
          } else deliver(reader, waiter);
        }
        forget(waiters);
        if (!omitsValues) return;
        this.#values.pump();
        onComplete();
      },
    });
    const { isWide } = batch;
    const record = batch.finish();
    this.#capacityBytes = Math.min(record.length + (record.length >>> 3), BATCH_BYTES_MAX + (BATCH_BYTES_MAX >>> 3));
    this.#outbox.push({ kind: "write", call, record, commands: waiters.length, timeoutMs, isUrgent, isOfAccounts, isWide });
  }

  /** Settles a write when the omitted values of its result have been read. It counts as pending until then. */
  #complete(
    reader: ResultReader,
    waiter: WriteWaiter,
    {
      timeoutMs,
      hasCaller,
      onComplete,
    }: { readonly timeoutMs: number; readonly hasCaller: boolean; readonly onComplete: () => void },
  ): void {
    this.#pending++;
    this.#values.add({
      result: reader.bytes(),
      revision: reader.revision,
      timeoutMs,
      bytesMax: (hasCaller ? this.#options.userResultBytesMax : undefined) ?? this.resultBytesMax,
      isCongested: () => waiter.outlet?.isCongested === true,
      done: (result) => {
        this.#pending--;
        const complete = new ResultReader(result);
        complete.next();
        deliver(complete, waiter);
        onComplete();
      },
    });
  }

  #closeReads(): void {
    const reads = this.#reads;
    if (reads === undefined) return;
    this.#reads = undefined;
    if (reads.waiters.length > 0) this.#sendReads(reads.waiters, reads.batch.finish(), reads);
  }

  #sendReads(waiters: ReadWaiter[], reads: Uint8Array, options: Freshness): void {
    const call = this.#nextCall++;
    const count = waiters.length;
    this.#addBatch(call, options.timeoutMs, count, {
      isWrite: false,
      fail: (error) => {
        for (const waiter of waiters) waiter.reject(count === 1 ? error : copyOf(error));
      },
      succeed: (message) => {
        const { answers, leftOut } = message as FromNode & { readonly kind: "read" };
        const reader = new AnswerReader(answers);
        const left: ReadWaiter[] = [];
        for (const waiter of waiters) {
          const answer = reader.next();
          if (answer === "leftOut") left.push(waiter);
          else {
            try {
              waiter.take(answer, reader.revision);
            } catch (error) {
              waiter.reject(notTaken(error, false));
            }
          }
        }
        forget(waiters);
        if (left.length === 0) return;
        // The values are large. The node has sent as many as this thread has room for, and the
        // others are asked for again.
        this.#pending += left.length;
        this.#sendReads(left, leftOut ?? new Uint8Array(0), options);
        this.#schedule();
      },
    });
    const { consistency, minRevision, stalenessMsMax, timeoutMs } = options;
    this.#outbox.push({ kind: "read", call, reads, count, revision: 0, consistency, minRevision, stalenessMsMax, timeoutMs });
  }

  /** Adds a call for whose answer `count` callers wait. */
  #addBatch(call: CallId, timeoutMs: number, count: number, handlers: Pick<Call, "isWrite" | "fail" | "succeed">): void {
    const { isWrite, fail, succeed } = handlers;
    if (this.#sweep === undefined) this.#armSweep();
    this.#calls.set(call, {
      isWrite,
      timeoutMs,
      giveUpAt: this.#livedMs + timeoutMs + GRACE_MS,
      fail: (error) => {
        this.#pending -= count;
        fail(error);
      },
      succeed: (message) => {
        this.#pending -= count;
        try {
          succeed(message);
        } catch (error) {
          // An answer that has come over the network may be anything.
          fail(notTaken(error, isWrite));
        }
      },
    });
  }

  #armSweep(): void {
    this.#sweptAt = this.#options.clock.now();
    this.#sweep = this.#options.clock.setTimer(SWEEP_MS, () => this.#giveUp());
  }

  #remove(id: CallId): Call | undefined {
    const call = this.#calls.get(id);
    if (call !== undefined) this.#calls.delete(id);
    return call;
  }

  /**
   * Fails the calls to which the node has not answered in time. Its thread hangs then, and callers
   * must not wait for that.
   */
  #giveUp(): void {
    this.#sweep = undefined;
    this.#livedMs += Math.min(this.#options.clock.now() - this.#sweptAt, 2 * SWEEP_MS);
    for (const [id, call] of this.#calls) {
      if (call.giveUpAt > this.#livedMs) continue;
      this.#calls.delete(id);
      const { timeoutMs, isWrite } = call;
      call.fail(
        new EngineError(
          "TIMEOUT",
          `the node did not answer within ${timeoutMs} ms`,
          { timeoutMs, waitedFor: "queue" },
          { mayHaveApplied: isWrite },
        ),
      );
    }
    if (this.#calls.size > 0) this.#armSweep();
  }
}

function deliver(reader: ResultReader, waiter: WriteWaiter): void {
  try {
    waiter.take(reader);
  } catch (error) {
    waiter.reject(EngineError.is(error) ? error : notTaken(error, true));
  }
}

/**
 * Empties the list of a batch that is answered. After a burst of calls, V8 may put new batches into
 * its old generation. A dead batch there would keep all its answers alive until a full collection.
 */
function forget(waiters: unknown[]): void {
  waiters.length = 0;
}

/**
 * Returns a copy of an error. Each of several callers gets its own, because a caller may change
 * its stack.
 */
export function copyOf(error: EngineError): EngineError {
  const { code, message, details, mayHaveApplied, cause } = error;
  return new EngineError(code, message, details, cause === undefined ? { mayHaveApplied } : { mayHaveApplied, cause });
}

/**
 * Returns the error of a call whose answer could not be read, for example because there was no
 * memory for a copy. The other calls of the batch still get their answers.
 */
function notTaken(cause: unknown, mayHaveApplied: boolean): EngineError {
  return new EngineError(
    "INTERNAL",
    "an answer came, and could not be taken",
    { invariant: "answers can be taken" },
    { mayHaveApplied, cause },
  );
}
