/**
 * Serves point reads, ranges, read-only transactions and listings for local callers, after reads.ts has
 * established that they may be served. Point reads complete immediately. The others run round-robin
 * in slices, so that neither one large range nor many concurrent ones prolong an iteration. A
 * thread that is not consuming its responses gets no more until it does.
 */
import { PINS_MAX, RESULT_BYTES_MAX } from "../../core/limits.ts";
import { isPageTruncated } from "../../core/kv/commands/range-request.ts";
import { omittedReads, type ReadRejection } from "../../core/kv/reads/point-reads.ts";
import type { RangeReader } from "../../core/kv/reads/range-reader.ts";
import type { ReadOnlyTxn } from "../../core/kv/machine/read-only-txn.ts";
import { EngineError, invalidArgument, overLimitError } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import type { CallId } from "../../protocol/messages.ts";
import { ScanPins } from "./scan-pins.ts";
import { parseListingQuery, ListingReader } from "./listing-reader.ts";
import { queueTimeoutError } from "../call-errors.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { ReadContext } from "./read-context.ts";
import type { Pin } from "../../core/kv/table/pins.ts";
import { READ_BACKPRESSURE_RECHECK_MS } from "../limits.ts";

/** Records read from one range before moving on to the next, so that concurrent ranges share an iteration. */
const RANGE_SLICE_RECORDS = 500;
/** Records read for all ranges in one iteration, so that they do not prolong it. */
const RANGE_ITERATION_RECORDS_MAX = 10_000;
/** Time budget for all ranges in one iteration. The record limit also applies. */
const RANGE_ITERATION_MS_MAX = 4;
/** Minimum response budget for point reads, however little of its budget the thread has left. */
const POINT_READ_BYTES_MIN = 65_536;
/** One read of the values that a write's result omitted stops after this many bytes. */
const OMITTED_VALUES_READ_BYTES_MAX = 1 << 20;
/**
 * Maximum number of pins for omitted values. Beyond it, results are not pinned, although their
 * history is still retained as long as an older pin exists.
 */
const VALUE_PINS_MAX = 4_096;

type SlicedCall = Call<"range" | "readTxn" | "listing">;
type SlicedReader = RangeReader | ReadOnlyTxn | ListingReader;

interface QueuedRead {
  readonly call: SlicedCall | Call<"read">;
  readonly deadline: number;
  /** Undefined until the first slice, so that a queued range holds no memory. */
  reader: SlicedReader | undefined;
  /** The store's revision when the reader was created, which is the read's linearization point. */
  storeRevision: number;
}

export class RangeReads {
  /** The next time that expire() has work, as of the last check. */
  expireAt: number = Number.POSITIVE_INFINITY;
  readonly #context: ReadContext;
  /** Bounded by the limit on callers' pending calls. */
  #queue: QueuedRead[] = [];
  readonly #scanPins = new ScanPins();
  /** Pins on the history that holds results' omitted values, keyed by the write's call ID. */
  readonly #valuePins = new ScanPins();
  readonly #iterationRecords: number;
  readonly #sliceRecords: number;

  /** `maxIterationRecords` lowers the number of records read per iteration. */
  constructor(context: ReadContext, maxIterationRecords: number = RANGE_ITERATION_RECORDS_MAX) {
    this.#context = context;
    this.#iterationRecords = Math.min(RANGE_ITERATION_RECORDS_MAX, maxIterationRecords);
    this.#sliceRecords = Math.min(RANGE_SLICE_RECORDS, maxIterationRecords);
  }

  get pinned(): number {
    return this.#scanPins.count + this.#valuePins.count;
  }

  /** Holds a pin for the values that a write's results have omitted, until the call is cancelled. */
  pinValues(call: CallId, pin: Pin, now: number): void {
    if (this.#valuePins.count >= VALUE_PINS_MAX) pin.release();
    else this.#expireBy(this.#valuePins.acquire(call, () => pin, now));
  }

  #expireBy(deadline: number): void {
    this.expireAt = Math.min(this.expireAt, deadline);
  }

  /** Accepts a call that may now read the state. It is served at the current revision or a later one. */
  add(call: QueuedRead["call"], now: number): void {
    if (call.kind === "read" && this.#context.unread.freeBytes(call.call) > 0) return this.#servePointReads(call);
    if (call.kind === "range") this.#scanPins.touch(call.pinned, now);
    const deadline = now + call.timeoutMs;
    this.#expireBy(deadline);
    this.#queue.push({ call, deadline, reader: undefined, storeRevision: 0 });
  }

  /** Reads for about one iteration's budget. Returns whether more can be done immediately. */
  step(now: () => number): boolean {
    if (this.#queue.length === 0) return false;
    const iterationDeadline = now() + RANGE_ITERATION_MS_MAX;
    let remainingRecords = this.#iterationRecords;
    const unfinished: QueuedRead[] = [];
    /** Reads whose threads have not yet consumed earlier responses. */
    const blocked: QueuedRead[] = [];
    let position = 0;
    while (position < this.#queue.length && remainingRecords > 0) {
      const queued = this.#queue[position++]!;
      if (this.#context.unread.freeBytes(queued.call.call) <= 0) {
        blocked.push(queued);
        continue;
      }
      if (queued.call.kind === "read") {
        this.#servePointReads(queued.call);
        continue;
      }
      if (queued.reader === undefined) {
        queued.reader = this.#createReader(queued.call);
        queued.storeRevision = this.#context.machine.revision;
      }
      if (queued.reader !== undefined) {
        if (queued.reader.step(this.#sliceRecords))
          this.#finish(queued.call, queued.reader, queued.storeRevision, iterationDeadline - RANGE_ITERATION_MS_MAX);
        else unfinished.push(queued);
      }
      remainingRecords -= this.#sliceRecords;
      if (now() >= iterationDeadline) break;
    }
    // Reads that were not reached go first next time.
    this.#queue = blocked.concat(this.#queue.slice(position), unfinished);
    return this.#queue.length > blocked.length;
  }

  #servePointReads({ call, reads, count, revision, modRevisions }: Call<"read">): void {
    const { machine, unread, maxResponseBytes } = this.#context;
    if (modRevisions !== undefined) {
      const results = machine.readVersions(reads, modRevisions, OMITTED_VALUES_READ_BYTES_MAX);
      unread.onSent(call, results.length);
      return this.#context.post({ kind: "read", call, results });
    }
    const maxBytes = revision === 0 ? Math.max(unread.freeBytes(call), POINT_READ_BYTES_MIN) : maxResponseBytes;
    const results = revision === 0 ? machine.read(reads, count, maxBytes) : machine.readAt(reads, count, revision, maxBytes);
    if (!(results instanceof Uint8Array)) return this.#context.fail(call, readRejectionError(results, revision));
    unread.onSent(call, results.length);
    // A read at a specific revision returns all of its keys or fails, so it never omits any.
    const omitted = revision === 0 && results.length >= maxBytes ? omittedReads(reads, count, results) : undefined;
    this.#context.post({ kind: "read", call, results, ...(omitted === undefined ? {} : { omitted }) });
  }

  /** Returns undefined if the call is invalid, in which case it has already been failed. */
  #createReader(call: SlicedCall): QueuedRead["reader"] {
    const { machine, maxResponseBytes, clockMs } = this.#context;
    if (call.kind === "listing") {
      const query = parseListingQuery(call.query);
      if (query !== undefined) return new ListingReader({ machine, query, caller: call.caller, clockMs });
      this.#context.fail(call.call, invalidArgument("query", "is malformed, or needs a newer version on this member"));
      return undefined;
    }
    if (call.kind === "range") {
      const pinned = this.#scanPins.has(call.pinned);
      const { request, maxBytes, isCounted, skip } = call;
      return machine.range(request, maxBytes === 0 ? { maxResponseBytes, pinned } : { maxBytes, isCounted, skip, pinned });
    }
    const reader = machine.readTxn(call.txn, call.maxBytes === 0 ? undefined : call.maxBytes);
    if (typeof reader !== "string") return reader;
    const message = `the node rejected the transaction: ${reader}`;
    this.#context.fail(call.call, new EngineError("UNSUPPORTED", message, { feature: reader, server: "member" }));
    return undefined;
  }

  #finish(call: SlicedCall, reader: SlicedReader, storeRevision: number, now: number): void {
    const { machine, unread, maxResponseBytes } = this.#context;
    const result = reader.result();
    if ("rejected" in result) {
      const requested = call.kind === "range" ? call.request.revision : undefined;
      const maxBytes = ("maxBytes" in call && call.maxBytes) || maxResponseBytes;
      return this.#context.fail(call.call, readRejectionError(result, requested, maxBytes));
    }
    unread.onSent(call.call, result instanceof Uint8Array ? result.length : result.kvs.length);
    if (call.kind === "listing") return this.#context.post({ kind: "listing", call: call.call, result: result as Uint8Array });
    if (call.kind === "readTxn" || result instanceof Uint8Array)
      return this.#context.post({ kind: "written", call: call.call, results: result as Uint8Array });
    const { kvs, returned, count, more, revision } = result;
    if (call.pin && isPageTruncated(call.request, result)) {
      try {
        this.#expireBy(this.#scanPins.acquire(call.call, () => machine.pin(revision), now, call.quota));
      } catch (error) {
        return this.#context.fail(call.call, error as EngineError);
      }
    }
    this.#context.post({ kind: "range", call: call.call, kvs, returned, count, more, revision, storeRevision });
  }

  /** See LongReaders. The scan ends with COMPACTED. */
  abortOldest(revision: number): boolean {
    return this.#scanPins.releaseOldest(revision) || this.#valuePins.releaseOldest(revision);
  }

  /** Cancels the read and releases any pin that it took. */
  cancel(call: CallId): void {
    const position = this.#queue.findIndex((queued) => queued.call.call === call);
    if (position >= 0) this.#queue.splice(position, 1)[0]!.reader?.cancel();
    this.#scanPins.release(call);
    this.#valuePins.release(call);
  }

  /** All reads restart, and pins on the old state are dropped. */
  onStateReplaced(): void {
    for (const queued of this.#queue) {
      queued.reader?.cancel();
      queued.reader = undefined;
    }
    this.#scanPins.releaseAll();
    this.#valuePins.releaseAll();
  }

  /** Fails calls that have timed out and releases idle pins. Returns the next deadline. */
  expire(now: number): number {
    if (now < this.expireAt) return this.expireAt;
    let nextDeadline = Number.POSITIVE_INFINITY;
    this.#queue = this.#queue.filter((queued) => {
      // A range does not time out while waiting for its caller's thread to consume earlier
      // responses.
      const isBlocked = this.#context.unread.freeBytes(queued.call.call) <= 0;
      if (queued.deadline > now || isBlocked) {
        nextDeadline = Math.min(nextDeadline, isBlocked ? now + READ_BACKPRESSURE_RECHECK_MS : queued.deadline);
        return true;
      }
      queued.reader?.cancel();
      const { timeoutMs } = queued.call;
      this.#context.fail(queued.call.call, queueTimeoutError(`read timed out after ${timeoutMs} ms`, timeoutMs));
      return false;
    });
    this.expireAt = Math.min(nextDeadline, this.#scanPins.expire(now), this.#valuePins.expire(now));
    return this.expireAt;
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call, reader } of this.#queue.splice(0)) {
      reader?.cancel();
      this.#context.fail(call.call, createError(false));
    }
    this.#scanPins.releaseAll();
    this.#valuePins.releaseAll();
  }
}

/**
 * Returns the error for a rejected read. `requestedRevision` is its revision, or undefined for the current one
 * or for several.
 */
export function readRejectionError(
  { rejected, revision }: ReadRejection,
  requestedRevision: number | undefined,
  maxBytes: number = RESULT_BYTES_MAX,
): EngineError {
  const subject = requestedRevision === undefined ? "the revision" : `revision ${requestedRevision}`;
  switch (rejected) {
    case "compacted":
      return new EngineError("COMPACTED", `${subject} has been compacted: history starts at revision ${revision}`, {
        compactRevision: revision,
      });
    case "future":
      return new EngineError("FUTURE_REVISION", `${subject} is in the future: this node is at revision ${revision}`, {
        currentRevision: revision,
      });
    case "tooLarge":
      return overLimitError(
        "the result exceeds the maximum response size: set a limit, or use scan()",
        "rangeBytes",
        maxBytes,
        0,
      );
    case "pins":
      return overLimitError("too many long-running reads on this node", "pins", PINS_MAX, RETRY_AFTER_QUEUE_MS);
  }
}
