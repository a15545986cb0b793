/**
 * Reads the values that the results of writes have omitted (core/kv/results/omitted-values.ts), and
 * then settles the writes. One read is in flight at a time, so only one result is ever incomplete.
 */
import { RESULT_BYTES_GRANTED } from "../../core/kv/limits.ts";
import { AnswerReader, ReadBatch } from "../../core/kv/reads/point-reads.ts";
import { omittedValuesOf, withoutKvs, withValues, type OmittedValue } from "../../core/kv/results/omitted-values.ts";
import type { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { CallId, ToNode } from "../../node/context/boundary.ts";

/** The limits of one read. Its request must fit into the smallest message that a server accepts. */
const KEYS_MAX = 256;
const KEY_BYTES_MAX = 16_384;
/** The write has been applied, so its values get at least this long, whatever its own timeout was. */
const TIMEOUT_MS_MIN = 5_000;
/** How often, and for how long, a congested consumer is polled before its result is completed anyway. */
const CONGESTED_POLL_MS = 10;
const CONGESTED_MS_MAX = 30_000;
/** A read that times out or is throttled is retried for this long. The node keeps the values for a minute. */
const RETRY_MS_MAX = 30_000;
const RETRY_PAUSE_MS = 100;

/** The keys of the results that wait may take this many times the limit of one result. Further results are cut. */
const WIDE_RESULTS_MAX = 2;

/** The result of an applied write. */
export interface IncompleteResult {
  readonly result: Uint8Array;
  readonly revision: number;
  readonly timeoutMs: number;
  /** The limit on the complete result. */
  readonly bytesMax: number;
  /** While this returns true, the values are not read. */
  readonly isCongested: () => boolean;
  /** Called once, with the complete result or with one that is marked as cut. */
  readonly done: (result: Uint8Array) => void;
}

interface Fetch extends IncompleteResult {
  readonly addedAt: number;
  omitted: readonly OmittedValue[] | undefined;
  readonly values: Uint8Array[];
  bytes: number;
}

/** Sends a read, and calls back once with its answers, or with its error. */
type SendRead = (read: (call: CallId) => ToNode, timeoutMs: number, done: (answers: Uint8Array | EngineError) => void) => void;

export class ValueFetcher {
  readonly #clock: Clock;
  readonly #send: SendRead;
  readonly #fetches = new Set<Fetch>();
  #wideBytes = 0;
  #isBusy = false;

  constructor(clock: Clock, send: SendRead) {
    this.#clock = clock;
    this.#send = send;
  }

  /** Call pump() after the last result of a batch. */
  add(incomplete: IncompleteResult): void {
    const { result, bytesMax } = incomplete;
    const fetch = { ...incomplete, addedAt: this.#clock.now(), omitted: undefined, values: [], bytes: result.length };
    this.#fetches.add(fetch);
    this.#wideBytes += wideBytesOf(result);
    if (wideBytesOf(result) > 0 && this.#wideBytes > WIDE_RESULTS_MAX * bytesMax) this.#finish(fetch, withoutKvs(result));
  }

  /** Settles all writes without their values. */
  end(): void {
    for (const fetch of this.#fetches) this.#finish(fetch, withoutKvs(fetch.result));
  }

  pump(): void {
    if (this.#isBusy || this.#fetches.size === 0) return;
    this.#isBusy = true;
    const resume = (): void => {
      this.#isBusy = false;
      this.pump();
    };
    const batch = new ReadBatch();
    const modRevisions: number[] = [];
    const askers: Fetch[] = [];
    const isFull = (): boolean => batch.count >= KEYS_MAX || batch.bytes >= KEY_BYTES_MAX;
    const now = this.#clock.now();
    for (const fetch of this.#fetches) {
      if (isFull()) break;
      if (fetch.values.length === 0 && now - fetch.addedAt < CONGESTED_MS_MAX && fetch.isCongested()) continue;
      fetch.omitted ??= listOmitted(fetch.result);
      if (fetch.omitted.length === 0) this.#finish(fetch, withoutKvs(fetch.result));
      for (let at = fetch.values.length; at < fetch.omitted.length && !isFull(); at++) {
        const { key, modRevision } = fetch.omitted[at]!.kv;
        batch.get(key);
        modRevisions.push(modRevision);
        askers.push(fetch);
      }
    }
    if (askers.length === 0) return void this.#clock.setTimer(CONGESTED_POLL_MS, resume);
    const timeoutMs = Math.max(TIMEOUT_MS_MIN, ...askers.map((fetch) => fetch.timeoutMs));
    const minRevision = Math.max(...askers.map((fetch) => fetch.revision));
    const read = { count: batch.count, reads: batch.finish(), modRevisions, revision: 0, minRevision, timeoutMs };
    this.#send(
      (call) => ({ kind: "read", call, consistency: "eventual", ...read }),
      timeoutMs,
      (answers) => {
        if (answers instanceof Uint8Array) {
          this.#take(askers, answers);
          return resume();
        }
        const isTransient = answers.code === "TIMEOUT" || answers.code === "OVERLOADED";
        const failed = askers.filter(({ addedAt }) => !isTransient || this.#clock.now() - addedAt >= RETRY_MS_MAX);
        this.#take(failed, undefined);
        if (isTransient) this.#clock.setTimer(RETRY_PAUSE_MS, resume);
        else resume();
      },
    );
  }

  #take(askers: readonly Fetch[], answers: Uint8Array | undefined): void {
    const reader = answers && new AnswerReader(answers);
    for (const fetch of askers) {
      const kv = reader?.next();
      if (kv === "leftOut") return;
      if (!this.#fetches.has(fetch)) continue;
      const { result, omitted, values } = fetch;
      if (kv === undefined || (fetch.bytes += kv.value.length) > fetch.bytesMax) this.#finish(fetch, withoutKvs(result));
      else if (values.push(kv.value) === omitted!.length) this.#finish(fetch, withValues(result, omitted!, values));
    }
  }

  #finish(fetch: Fetch, result: Uint8Array): void {
    if (!this.#fetches.delete(fetch)) return;
    this.#wideBytes -= wideBytesOf(fetch.result);
    fetch.done(result);
  }
}

/** Shorter results are limited by the number of pending calls. */
function wideBytesOf({ length }: Uint8Array): number {
  return length > RESULT_BYTES_GRANTED ? length : 0;
}

/** A result from the network may be malformed. It then lists nothing. */
function listOmitted(result: Uint8Array): readonly OmittedValue[] {
  try {
    return omittedValuesOf(result);
  } catch {
    return [];
  }
}
