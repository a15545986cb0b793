/**
 * Serves point reads, ranges and read-only transactions for local callers, after reads.ts has
 * established that they may be served. Point reads complete immediately. The others run round-robin
 * in slices, so that neither one large range nor many concurrent ones prolong an iteration. A
 * thread that is not consuming its responses gets no more until it does.
 */
import { PINS_MAX } from "../../core/kv/table/pins.ts";
import type { KvMachine, Pin } from "../../core/kv/machine/machine.ts";
import { ANSWER_BYTES_MAX } from "../../core/kv/limits.ts";
import { isCut } from "../../core/kv/commands/range-request.ts";
import { leftOutOf, type ReadRefused } from "../../core/kv/reads/point-reads.ts";
import type { RangeReading } from "../../core/kv/reads/range.ts";
import type { TxnReading } from "../../core/kv/machine/txn-reading.ts";
import { EngineError, toWire } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { ScanPins } from "./scan-pins.ts";
import { UnreadAnswers } from "./unread-answers.ts";

/** Recheck interval for reads held back by backpressure. */
const HELD_MS = 1_000;
/** Records read from one range before moving on to the next. */
const SLICE_RECORDS = 500;
/** Budget for all ranges in one iteration. Both the record limit and the time limit apply. */
const TURN_RECORDS = 10_000;
const TURN_MS_MAX = 4;

type RangeCall = ToNode & { readonly kind: "range" };
type TxnCall = ToNode & { readonly kind: "readTxn" };
type PointsCall = ToNode & { readonly kind: "read" };

/** Minimum response budget for point reads, however little the thread has left. */
const POINTS_BYTES_MIN = 65_536;

/** One read of omitted values ends behind this many bytes. */
const VALUES_BYTES_MAX: number = 1 << 20;
/** Further results get no pin. The older pins hold their history too, for as long as they last. */
const VALUE_PINS_MAX = 4_096;

interface Reading {
  readonly call: RangeCall | TxnCall | PointsCall;
  readonly deadline: number;
  /** Undefined until the first slice, so that a queued range holds no memory. */
  reading: RangeReading | TxnReading | undefined;
}

export class Ranges {
  /** Also counts write responses. */
  readonly unread: UnreadAnswers;
  readonly #post: (message: FromNode) => void;
  #machine: KvMachine;
  /** Bounded by the limit on callers' pending calls. */
  #queue: Reading[] = [];
  readonly #scans = new ScanPins();
  /** The history that holds the omitted values of results, by the call of the write. */
  readonly #values = new ScanPins();
  readonly #answerBytesMax: number;
  readonly #turnRecords: number;
  readonly #sliceRecords: number;
  #expireAt = Number.POSITIVE_INFINITY;

  /**
   * `answerBytesMax` limits each thread's unconsumed responses. `turnRecordsMax` lowers the number
   * of records read per iteration.
   */
  constructor(
    machine: KvMachine,
    post: (message: FromNode) => void,
    options: { readonly answerBytesMax?: number; readonly turnRecordsMax?: number | undefined } = {},
  ) {
    const { answerBytesMax = ANSWER_BYTES_MAX, turnRecordsMax = TURN_RECORDS } = options;
    this.#machine = machine;
    this.#post = post;
    this.#answerBytesMax = answerBytesMax;
    this.unread = new UnreadAnswers(answerBytesMax);
    this.#turnRecords = Math.min(TURN_RECORDS, turnRecordsMax);
    this.#sliceRecords = Math.min(SLICE_RECORDS, turnRecordsMax);
  }

  get pinned(): number {
    return this.#scans.count + this.#values.count;
  }

  /** Holds a pin for the values that a write's results have omitted, until the call is cancelled. */
  keepValues(call: CallId, pin: Pin, now: number): void {
    if (this.#values.count >= VALUE_PINS_MAX) pin.release();
    else
      this.#expireAt = Math.min(
        this.#expireAt,
        this.#values.hold(call, () => pin, now),
      );
  }

  /** The next time that expire() has work, as of the last check. */
  get expireAt(): number {
    return this.#expireAt;
  }

  /** Accepts a call that may now read the state. It is served at the current revision or a later one. */
  add(call: RangeCall | TxnCall | PointsCall, now: number): void {
    if (call.kind === "read" && this.unread.roomFor(call.call) > 0) return this.#answer(call);
    if (call.kind === "range") this.#scans.touch(call.pinned, now);
    const deadline = now + call.timeoutMs;
    this.#expireAt = Math.min(this.#expireAt, deadline);
    this.#queue.push({ call, deadline, reading: undefined });
  }

  /** Reads for about one iteration's budget. Returns whether more can be done immediately. */
  step(now: () => number): boolean {
    if (this.#queue.length === 0) return false;
    const until = now() + TURN_MS_MAX;
    let records = this.#turnRecords;
    const rest: Reading[] = [];
    /** Reads whose threads have not yet consumed earlier responses. */
    const held: Reading[] = [];
    let at = 0;
    while (at < this.#queue.length && records > 0) {
      const one = this.#queue[at++]!;
      if (this.unread.roomFor(one.call.call) <= 0) {
        held.push(one);
        continue;
      }
      if (one.call.kind === "read") {
        this.#answer(one.call);
        continue;
      }
      one.reading ??= this.#begin(one.call);
      if (one.reading !== undefined) {
        if (one.reading.step(this.#sliceRecords)) this.#finish(one.call, one.reading, until - TURN_MS_MAX);
        else rest.push(one);
      }
      records -= this.#sliceRecords;
      if (now() >= until) break;
    }
    // Reads that were not reached go first next time.
    this.#queue = held.concat(this.#queue.slice(at), rest);
    return this.#queue.length > held.length;
  }

  #answer(call: PointsCall): void {
    const { reads, count, revision, modRevisions } = call;
    if (modRevisions !== undefined) {
      const answers = this.#machine.readVersions(reads, modRevisions, VALUES_BYTES_MAX);
      this.unread.sent(call.call, answers.length);
      return this.#post({ kind: "read", call: call.call, answers });
    }
    const bytesMax = revision === 0 ? Math.max(this.unread.roomFor(call.call), POINTS_BYTES_MIN) : this.#answerBytesMax;
    const answers =
      revision === 0 ? this.#machine.read(reads, count, bytesMax) : this.#machine.readAt(reads, count, revision, bytesMax);
    if (!(answers instanceof Uint8Array)) return this.#fail(call.call, readRefusal(answers, revision));
    this.unread.sent(call.call, answers.length);
    // Keys read at a specific revision are returned all together or not at all.
    const leftOut = revision === 0 && answers.length >= bytesMax ? leftOutOf(reads, count, answers) : undefined;
    this.#post({ kind: "read", call: call.call, answers, ...(leftOut === undefined ? {} : { leftOut }) });
  }

  /** Returns undefined if the call is invalid, in which case it has already been failed. */
  #begin(call: RangeCall | TxnCall): RangeReading | TxnReading | undefined {
    if (call.kind === "range") {
      const pinned = this.#scans.has(call.pinned);
      const { request, bytesMax, isCounted, skip } = call;
      return this.#machine.range(
        request,
        bytesMax === 0 ? { answerBytesMax: this.#answerBytesMax, pinned } : { bytesMax, isCounted, skip, pinned },
      );
    }
    const reading = this.#machine.readTxn(call.txn, call.bytesMax === 0 ? undefined : call.bytesMax);
    if (typeof reading !== "string") return reading;
    this.#fail(
      call.call,
      new EngineError("UNSUPPORTED", `the node rejected the transaction: ${reading}`, { feature: reading, server: "member" }),
    );
    return undefined;
  }

  #finish(call: RangeCall | TxnCall, reading: RangeReading | TxnReading, now: number): void {
    const result = reading.result();
    if ("refused" in result) {
      this.#fail(
        call.call,
        readRefusal(result, call.kind === "range" ? call.request.revision : undefined, call.bytesMax || this.#answerBytesMax),
      );
      return;
    }
    this.unread.sent(call.call, result instanceof Uint8Array ? result.length : result.kvs.length);
    if (call.kind === "readTxn" || result instanceof Uint8Array) {
      this.#post({ kind: "written", call: call.call, results: result as Uint8Array });
      return;
    }
    const { kvs, returned, count, more, revision } = result;
    if (call.pin && isCut(call.request, result)) {
      try {
        this.#expireAt = Math.min(
          this.#expireAt,
          this.#scans.hold(call.call, () => this.#machine.pin(revision), now, call.quota),
        );
      } catch (error) {
        this.#fail(call.call, error as EngineError);
        return;
      }
    }
    this.#post({ kind: "range", call: call.call, kvs, returned, count, more, revision });
  }

  /** Aborts the oldest scan (held-history.ts), which ends with COMPACTED. */
  giveUpOldest(): boolean {
    return this.#scans.releaseOldest() || this.#values.releaseOldest();
  }

  /** Cancels the read and releases any pin that it took. */
  cancel(call: CallId): void {
    const at = this.#queue.findIndex((one) => one.call.call === call);
    if (at >= 0) this.#queue.splice(at, 1)[0]!.reading?.cancel();
    this.#scans.release(call);
    this.#values.release(call);
  }

  /**
   * Called when a snapshot has replaced the state. All reads restart, and pins on the old state are
   * dropped.
   */
  replace(machine: KvMachine): void {
    for (const one of this.#queue) {
      one.reading?.cancel();
      one.reading = undefined;
    }
    this.#scans.releaseAll();
    this.#values.releaseAll();
    this.#machine = machine;
  }

  /** Fails calls that have timed out and releases idle pins. Returns the next deadline. */
  expire(now: number): number {
    if (now < this.#expireAt) return this.#expireAt;
    let next = Number.POSITIVE_INFINITY;
    this.#queue = this.#queue.filter((one) => {
      // A range does not time out while waiting for its caller's thread to consume earlier
      // responses.
      const isHeld = this.unread.roomFor(one.call.call) <= 0;
      if (one.deadline > now || isHeld) {
        next = Math.min(next, isHeld ? now + HELD_MS : one.deadline);
        return true;
      }
      one.reading?.cancel();
      const { timeoutMs } = one.call;
      this.#fail(
        one.call.call,
        new EngineError("TIMEOUT", `read timed out after ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" }),
      );
      return false;
    });
    this.#expireAt = Math.min(next, this.#scans.expire(now), this.#values.expire(now));
    return this.#expireAt;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    const queue = this.#queue;
    this.#queue = [];
    for (const { call, reading } of queue) {
      reading?.cancel();
      this.#fail(call.call, make(false));
    }
    this.#scans.releaseAll();
    this.#values.releaseAll();
  }

  #fail(call: CallId, error: EngineError): void {
    this.#post({ kind: "failed", call, error: toWire(error) });
  }
}

/**
 * Returns the error for a rejected read. `asked` is its revision, or undefined for the current one
 * or for several.
 */
export function readRefusal(
  { refused, revision }: ReadRefused,
  asked: number | undefined,
  bytesMax: number = ANSWER_BYTES_MAX,
): EngineError {
  const what = asked === undefined ? "the revision" : `revision ${asked}`;
  switch (refused) {
    case "compacted":
      return new EngineError("COMPACTED", `${what} has been compacted: history starts at revision ${revision}`, {
        compactRevision: revision,
      });
    case "future":
      return new EngineError("FUTURE_REVISION", `${what} is in the future: this node is at revision ${revision}`, {
        currentRevision: revision,
      });
    case "tooLarge":
      return new EngineError("OVERLOADED", "the result exceeds the maximum response size: set a limit, or use scan()", {
        limit: "rangeBytes",
        max: bytesMax,
        retryAfterMs: 0,
      });
    case "pins":
      return new EngineError("OVERLOADED", "too many long-running reads on this node", {
        limit: "pins",
        max: PINS_MAX,
        retryAfterMs: RETRY_AFTER_QUEUE_MS,
      });
  }
}
