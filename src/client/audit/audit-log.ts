/**
 * One thread's view of the audit log. It formats events and forwards the lines to the thread that
 * opened the engine, which is the only writer (audit-writer.ts), so lines never interleave.
 *
 * Its cost is bounded: all threads track buffered bytes in one shared counter and drop lines that
 * do not fit. Calls never wait for their line, so the last few milliseconds of lines are lost if
 * the process is killed.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import { createOmission, lineHeadOf, lineOf, type AuditEvent } from "./audit-line.ts";
import type { AuditSettings } from "./audit-options.ts";

/** Batching window before lines are forwarded. */
const COLLECT_MS = 10;

/** Slots of the counters shared by all threads: buffered bytes and dropped lines. */
export const AUDIT_COUNT = { waitingBytes: 0, droppedLines: 1 } as const;

/** Audit state shared by all threads. Can be posted to another thread. */
export interface SharedAudit {
  readonly settings: AuditSettings;
  readonly counts: BigInt64Array;
}

/** The sink for one thread's lines. */
export interface AuditOutlet {
  /** Accepts complete lines, or an empty string if all lines were dropped. */
  add(lines: string): void;
  /** Resolves within `timeoutMs`. */
  close(timeoutMs: number): Promise<void>;
}

/** One per thread of an engine opened with the `audit` option. */
export class AuditLog {
  readonly shared: SharedAudit;
  readonly #outlet: AuditOutlet;
  readonly #clock: Clock;
  readonly #member: string;
  readonly #isOmitted: (event: AuditEvent) => boolean;
  #lines = "";
  #bytes = 0;
  #timer: Timer | undefined;
  /** The current second and its count of rejected calls. */
  #second = 0;
  #refusals = 0;
  /** Cached line prefix for the current millisecond. */
  #head = { wallMs: Number.NaN, text: "" };
  #isClosed = false;

  constructor(shared: SharedAudit, outlet: AuditOutlet, parts: { readonly clock: Clock; readonly member: string }) {
    this.shared = shared;
    this.#outlet = outlet;
    this.#clock = parts.clock;
    this.#member = parts.member;
    this.#isOmitted = createOmission(shared.settings.omit);
  }

  /** Lines dropped by all threads since the engine was opened. */
  get droppedLines(): number {
    return Number(Atomics.load(this.shared.counts, AUDIT_COUNT.droppedLines));
  }

  /** Records a call. The event is not retained. */
  record(event: AuditEvent): void {
    if (this.#isClosed || this.#isOmitted(event)) return;
    this.#timer ??= this.#clock.setTimer(COLLECT_MS, () => this.#handOver());
    const room = this.#roomFor(event);
    const line = room > 0 ? lineOf(this.#currentHead(), event) : "";
    const bytes = Buffer.byteLength(line);
    if (line === "" || bytes > room) {
      Atomics.add(this.shared.counts, AUDIT_COUNT.droppedLines, 1n);
    } else {
      this.#lines += line;
      this.#bytes += bytes;
    }
  }

  #currentHead(): string {
    const wallMs = this.#clock.wallNow();
    if (wallMs !== this.#head.wallMs) this.#head = { wallMs, text: lineHeadOf(wallMs, this.#member) };
    return this.#head.text;
  }

  /** Any client can trigger rejections, so they get only half the buffer, reserving the rest for changes. */
  #roomFor({ outcome }: AuditEvent): number {
    const { counts, settings } = this.shared;
    const used = Number(Atomics.load(counts, AUDIT_COUNT.waitingBytes)) + this.#bytes;
    if (outcome !== "denied" && outcome !== "unauthenticated") return settings.bufferBytesMax - used;
    const second = Math.floor(this.#clock.now() / 1_000);
    this.#refusals = second === this.#second ? this.#refusals + 1 : 1;
    this.#second = second;
    return this.#refusals > settings.refusalsPerSecondMax ? 0 : settings.bufferBytesMax / 2 - used;
  }

  #handOver(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    Atomics.add(this.shared.counts, AUDIT_COUNT.waitingBytes, BigInt(this.#bytes));
    this.#outlet.add(this.#lines);
    this.#lines = "";
    this.#bytes = 0;
  }

  /** Flushes the remaining lines. Resolves within `timeoutMs` and never rejects. */
  async close(timeoutMs: number): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#handOver();
    await this.#outlet.close(timeoutMs);
  }
}
