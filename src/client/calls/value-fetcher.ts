/**
 * Reads the values that the results of writes have omitted (core/kv/results/omitted-values.ts), and
 * then settles the writes. One read is in flight at a time, so only one result is ever incomplete.
 */
import { RESULT_BYTES_GUARANTEED } from "../../core/limits.ts";
import { PointResultReader, ReadBatch } from "../../core/kv/reads/point-reads.ts";
import { listOmittedValues, withValues, type OmittedValue } from "../../core/kv/results/omitted-values.ts";
import { withoutKvs } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { CallId, ToNode } from "../../protocol/messages.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { VALUE_FETCH_CONGESTION_POLL_MS, VALUE_FETCH_RETRY_MS_MAX, VALUE_FETCH_RETRY_DELAY_MS } from "../limits.ts";

/** Limits on one read of omitted values. The request must fit into the smallest message that a server accepts. */
const VALUE_FETCH_KEYS_MAX = 256;
const VALUE_FETCH_KEY_BYTES_MAX = 16_384;
/**
 * Minimum timeout for reading omitted values. The write has been applied, so its values get at
 * least this long, whatever its own timeout was.
 */
const VALUE_FETCH_TIMEOUT_MS_MIN = 5_000;
/**
 * How long a congested consumer may delay its result before the values are read anyway. The node
 * retains them for a minute.
 */
const VALUE_FETCH_CONGESTION_MS_MAX = 30_000;
/**
 * The keys of waiting results may occupy this multiple of the size limit of one result. Further
 * results are truncated, which bounds memory.
 */
const VALUE_FETCH_LARGE_RESULTS_MAX = 2;

/** The result of an applied write. */
export interface IncompleteResult {
  readonly result: Uint8Array;
  readonly revision: number;
  readonly timeoutMs: number;
  /** The limit on the complete result. */
  readonly maxBytes: number;
  /** While this returns true, the values are not read. */
  readonly isCongested: () => boolean;
  /** Called once, with the complete result or with one that is marked as truncated. */
  readonly done: (result: Uint8Array) => void;
}

interface Fetch extends IncompleteResult {
  readonly addedAt: number;
  omitted: readonly OmittedValue[] | undefined;
  readonly values: Uint8Array[];
  bytes: number;
}

/** Sends a read, and calls back once with its response or error. */
type SendRead = (read: (call: CallId) => ToNode, timeoutMs: number, done: (response: Uint8Array | EngineError) => void) => void;

export class ValueFetcher {
  readonly #clock: Clock;
  readonly #send: SendRead;
  readonly #fetches = new Set<Fetch>();
  #largeResultBytes = 0;
  #isBusy = false;

  constructor(clock: Clock, send: SendRead) {
    this.#clock = clock;
    this.#send = send;
  }

  /** Call pump() after the last result of a batch. */
  add(incomplete: IncompleteResult): void {
    const { result, maxBytes } = incomplete;
    const fetch = { ...incomplete, addedAt: this.#clock.now(), omitted: undefined, values: [], bytes: result.length };
    this.#fetches.add(fetch);
    this.#largeResultBytes += largeResultBytes(result);
    if (largeResultBytes(result) > 0 && this.#largeResultBytes > VALUE_FETCH_LARGE_RESULTS_MAX * maxBytes)
      this.#finish(fetch, withoutKvs(result));
  }

  /** Settles all writes without their values. */
  close(): void {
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
    const requesters: Fetch[] = [];
    const isFull = (): boolean => batch.count >= VALUE_FETCH_KEYS_MAX || batch.bytes >= VALUE_FETCH_KEY_BYTES_MAX;
    const now = this.#clock.now();
    for (const fetch of this.#fetches) {
      if (isFull()) break;
      if (fetch.values.length === 0 && now - fetch.addedAt < VALUE_FETCH_CONGESTION_MS_MAX && fetch.isCongested()) continue;
      // A result that has arrived over the network may be malformed.
      fetch.omitted ??= bestEffort(() => listOmittedValues(fetch.result)) ?? [];
      if (fetch.omitted.length === 0) this.#finish(fetch, withoutKvs(fetch.result));
      for (let i = fetch.values.length; i < fetch.omitted.length && !isFull(); i++) {
        const { key, modRevision } = fetch.omitted[i]!.kv;
        batch.get(key);
        modRevisions.push(modRevision);
        requesters.push(fetch);
      }
    }
    if (requesters.length === 0) {
      this.#clock.setTimer(VALUE_FETCH_CONGESTION_POLL_MS, resume);
      return;
    }
    const timeoutMs = Math.max(VALUE_FETCH_TIMEOUT_MS_MIN, ...requesters.map((fetch) => fetch.timeoutMs));
    const minRevision = Math.max(...requesters.map((fetch) => fetch.revision));
    const read = { count: batch.count, reads: batch.finish(), modRevisions, revision: 0, minRevision, timeoutMs };
    this.#send(
      (call) => ({ kind: "read", call, consistency: "eventual", ...read }),
      timeoutMs,
      (response) => {
        if (response instanceof Uint8Array) {
          this.#onValues(requesters, response);
          return resume();
        }
        const isTransient = response.code === "TIMEOUT" || response.code === "OVERLOADED";
        const failed = requesters.filter(
          ({ addedAt }) => !isTransient || this.#clock.now() - addedAt >= VALUE_FETCH_RETRY_MS_MAX,
        );
        this.#onValues(failed, undefined);
        if (isTransient) this.#clock.setTimer(VALUE_FETCH_RETRY_DELAY_MS, resume);
        else resume();
      },
    );
  }

  #onValues(requesters: readonly Fetch[], response: Uint8Array | undefined): void {
    const reader = response && new PointResultReader(response);
    for (const fetch of requesters) {
      const kv = reader?.next();
      if (kv === "omitted") return;
      if (!this.#fetches.has(fetch)) continue;
      const { result, omitted, values } = fetch;
      fetch.bytes += kv?.value.length ?? 0;
      if (kv === undefined || fetch.bytes > fetch.maxBytes) {
        this.#finish(fetch, withoutKvs(result));
        continue;
      }
      values.push(kv.value);
      if (values.length === omitted!.length) this.#finish(fetch, withValues(result, omitted!, values));
    }
  }

  #finish(fetch: Fetch, result: Uint8Array): void {
    if (!this.#fetches.delete(fetch)) return;
    this.#largeResultBytes -= largeResultBytes(fetch.result);
    fetch.done(result);
  }
}

/** Only large results count toward the byte limit. Small ones are bounded by the number of pending calls. */
function largeResultBytes({ length }: Uint8Array): number {
  return length > RESULT_BYTES_GUARANTEED ? length : 0;
}
