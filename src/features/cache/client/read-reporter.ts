/**
 * Reports a client's reads of one cache to the cluster, which decides by them what to evict, and counts its hit rate. A report
 * is only a hint: it has the most recent keys, and is not repeated if it fails. With the first keys instead, it could protect a
 * page but not what a library reads next to validate that page, such as its tags.
 */
import type { SenderContext } from "../../../client/calls/client-context.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { EngineError } from "../../../errors.ts";
import { SET_CROWDED } from "../commands/cache-command.ts";
import { CACHE_REPORT_KEYS_MAX, REPORT_INTERVAL_MS } from "../limits.ts";
import type { CacheCalls } from "./cache-calls.ts";

/** A write takes a report along once that has this many keys, so that reports keep pace with evictions. */
const EARLY_REPORT_KEYS = 32;
/** A report drops its older keys at about this size. */
const REPORT_BYTES_MAX = 16 << 10;
/** While eviction is far off, the cluster ignores a report's keys. So one with more hits than this does not collect any. */
const UNCROWDED_SAMPLED_HITS_MAX = 2_048;
/** How long a client that may not write sends no report, each of which the audit log would record. */
const DENIED_PAUSE_MS = 600_000;

interface Reads {
  hits: number;
  misses: number;
  bytes: number;
  /** When the first key was read. */
  sinceMs: number;
  /** The two halves of the report. `bytes` is the size of the newer one. */
  olderNames: readonly string[];
  names: Set<string>;
  isPaused: boolean;
  /** False if the last write has found eviction to be far off. */
  isUrgent: boolean;
}

/** By prefix, and only while a report is due, so that all objects of one cache share it. */
const readsByClient = new WeakMap<SenderContext, Map<string, Reads>>();

export class ReadReporter {
  readonly #context: SenderContext;
  readonly #calls: CacheCalls;
  readonly #prefix: string;
  readonly #all: Map<string, Reads>;
  /** As of the last write or report. */
  #isCrowded = true;

  constructor(context: SenderContext, calls: CacheCalls, prefix: string) {
    this.#context = context;
    this.#calls = calls;
    this.#prefix = prefix;
    this.#all = readsByClient.getOrInsertComputed(context, () => new Map());
  }

  /** `foundAtMs` is on the cluster's clock, and undefined for a miss. */
  onRead(name: string, foundAtMs: number | undefined): void {
    const reads = this.#all.get(this.#prefix) ?? this.#begin(REPORT_INTERVAL_MS);
    if (foundAtMs === undefined) return void reads.misses++;
    if (++reads.hits > UNCROWDED_SAMPLED_HITS_MAX && !this.#isCrowded) return dropNames(reads);
    if (reads.names.has(name)) return;
    reads.sinceMs = reads.names.size === 0 ? foundAtMs : Math.min(reads.sinceMs, foundAtMs);
    if (reads.names.size === CACHE_REPORT_KEYS_MAX / 2 || reads.bytes >= REPORT_BYTES_MAX / 2) {
      reads.olderNames = [...reads.names];
      reads.names = new Set();
      reads.bytes = 0;
    }
    reads.names.add(name);
    reads.bytes += name.length;
  }

  onWrite(): void {
    const reads = this.#all.get(this.#prefix);
    if (reads?.isUrgent === true && reads.olderNames.length + reads.names.size >= EARLY_REPORT_KEYS) void this.#send(reads);
  }

  onWritten(isCrowded: boolean): void {
    this.#isCrowded = isCrowded;
    const reads = this.#all.get(this.#prefix);
    if (reads !== undefined) reads.isUrgent = isCrowded;
  }

  #begin(delayMs: number): Reads {
    const reads = {
      hits: 0,
      misses: 0,
      bytes: 0,
      sinceMs: 0,
      olderNames: [],
      names: new Set<string>(),
      isPaused: false,
      isUrgent: true,
    };
    this.#all.set(this.#prefix, reads);
    const timer = this.#context.clock.setTimer(delayMs, () => {
      if (this.#all.get(this.#prefix) === reads) this.#all.delete(this.#prefix);
      void this.#send(reads);
    });
    timer.unref?.();
    return reads;
  }

  async #send(reads: Reads): Promise<void> {
    const { hits, misses, names } = reads;
    if (reads.isPaused || hits + misses === 0) return;
    const keys = Array.from(new Set([...reads.olderNames, ...names]), (name) => ({ key: mapKeyToBytes(name) }));
    const sinceMs = Math.max(0, Math.floor(reads.sinceMs));
    dropNames(reads);
    Object.assign(reads, { hits: 0, misses: 0 });
    try {
      await this.#calls.run({ kind: "report", hits, misses, sinceMs, keys }, undefined, ({ number }) => {
        this.#isCrowded = number === SET_CROWDED;
      });
    } catch (error) {
      if (EngineError.is(error, "PERMISSION_DENIED")) this.#begin(DENIED_PAUSE_MS).isPaused = true;
    }
  }
}

function dropNames(reads: Reads): void {
  if (reads.names.size > 0) Object.assign(reads, { bytes: 0, olderNames: [], names: new Set() });
}
