/**
 * One thread's view of the audit log. It formats events and forwards the lines to the thread that
 * opened the engine, which is the only writer (audit-writer.ts), so lines never interleave.
 *
 * Its cost is bounded: all threads track buffered bytes in one shared counter and drop lines that
 * do not fit. Calls never wait for their line, so the last few milliseconds of lines are lost if
 * the process is killed.
 *
 * Memory ordering: the counters are atomic and guard no other memory, since lines travel as
 * messages. A thread adds its bytes before it sends them, so the count is never negative. Each
 * thread can exceed the limit by the one batch that it has not added yet.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";
import { createOmitFilter, formatAuditPrefix, formatAuditLine, type AuditEvent } from "./audit-line.ts";
import type { AuditSettings } from "../../options/audit-options.ts";

/**
 * Batching window before a thread forwards its lines to the writer. Lines of this window are lost
 * if the process is killed.
 */
export const AUDIT_BATCH_MS = 10;
/** Slots of the counters shared by all threads: buffered bytes and dropped lines. */
export const AUDIT_COUNT = { waitingBytes: 0, droppedLines: 1 } as const;

/** Audit state shared by all threads. Can be posted to another thread. */
export interface SharedAudit {
  readonly settings: AuditSettings;
  readonly counts: BigInt64Array;
}

/** The sink for one thread's lines. */
export interface AuditSink {
  /** Accepts complete lines, or an empty string if all lines were dropped. */
  add(lines: string): void;
  /** Resolves within `timeoutMs`. */
  close(timeoutMs: number): Promise<void>;
}

/** One per thread of an engine opened with the `audit` option. */
export class AuditLog {
  readonly shared: SharedAudit;
  readonly sink: AuditSink;
  readonly #clock: Clock;
  readonly #member: string;
  readonly #isOmitted: (event: AuditEvent) => boolean;
  #lines = "";
  #bytes = 0;
  #timer: Timer | undefined;
  /** The current second and its count of rejected calls. */
  #currentSecond = 0;
  #rejectionsThisSecond = 0;
  /** Cached line prefix for the current millisecond. */
  #prefix = { wallMs: Number.NaN, text: "" };
  #isClosed = false;

  constructor(shared: SharedAudit, sink: AuditSink, deps: { readonly clock: Clock; readonly member: string }) {
    this.shared = shared;
    this.sink = sink;
    this.#clock = deps.clock;
    this.#member = deps.member;
    this.#isOmitted = createOmitFilter(shared.settings.omit);
  }

  /** Lines dropped by all threads since the engine was opened. */
  get droppedLines(): number {
    return Number(Atomics.load(this.shared.counts, AUDIT_COUNT.droppedLines));
  }

  /** Records a call. The event is not retained. */
  record(event: AuditEvent): void {
    if (this.#isClosed || this.#isOmitted(event)) return;
    this.#timer ??= this.#clock.setTimer(AUDIT_BATCH_MS, () => this.flush());
    const freeBytes = this.#freeBytesFor(event);
    const line = freeBytes > 0 ? formatAuditLine(this.#currentPrefix(), event) : "";
    const bytes = Buffer.byteLength(line);
    if (line === "" || bytes > freeBytes) {
      Atomics.add(this.shared.counts, AUDIT_COUNT.droppedLines, 1n);
    } else {
      this.#lines += line;
      this.#bytes += bytes;
    }
  }

  #currentPrefix(): string {
    const wallMs = this.#clock.wallNow();
    if (wallMs !== this.#prefix.wallMs) this.#prefix = { wallMs, text: formatAuditPrefix(wallMs, this.#member) };
    return this.#prefix.text;
  }

  /** Any client can trigger rejections, so they get only half the buffer, reserving the rest for changes. */
  #freeBytesFor({ outcome }: AuditEvent): number {
    const { counts, settings } = this.shared;
    const usedBytes = Number(Atomics.load(counts, AUDIT_COUNT.waitingBytes)) + this.#bytes;
    if (outcome !== "denied" && outcome !== "unauthenticated") return settings.maxBufferBytes - usedBytes;
    const second = Math.floor(this.#clock.now() / 1_000);
    this.#rejectionsThisSecond = second === this.#currentSecond ? this.#rejectionsThisSecond + 1 : 1;
    this.#currentSecond = second;
    return this.#rejectionsThisSecond > settings.maxRejectionsPerSecond ? 0 : settings.maxBufferBytes / 2 - usedBytes;
  }

  flush(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    Atomics.add(this.shared.counts, AUDIT_COUNT.waitingBytes, BigInt(this.#bytes));
    this.sink.add(this.#lines);
    this.#lines = "";
    this.#bytes = 0;
  }

  /** Flushes the remaining lines. Resolves within `timeoutMs` and never rejects. */
  async close(timeoutMs: number): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.flush();
    await this.sink.close(timeoutMs);
  }
}
