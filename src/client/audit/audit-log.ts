/**
 * The audit log, as one thread sees it. It turns events into lines, and hands them to the thread
 * that has opened the engine, which alone writes (audit-writer.ts). So lines never mix.
 *
 * Its cost is bounded. All threads count the bytes that wait in one shared number, and drop a line
 * if there is no room for it. A call never waits for its line. So the lines of the last few
 * milliseconds are lost if the process is killed.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import { createOmission, lineHeadOf, lineOf, type AuditEvent } from "./audit-line.ts";
import type { AuditSettings } from "./audit-options.ts";

/** Lines are collected for this long, and then handed over together. */
const COLLECT_MS = 10;

/** The places of the numbers that all threads share: bytes that wait, and lines that were dropped. */
export const AUDIT_COUNT = { waitingBytes: 0, droppedLines: 1 } as const;

/** All threads share this part of the audit log. It can be sent to another thread. */
export interface SharedAudit {
  readonly settings: AuditSettings;
  readonly counts: BigInt64Array;
}

/** Takes the lines of one thread. */
export interface AuditOutlet {
  /** Takes whole lines. It gets an empty text if lines were only dropped. */
  add(lines: string): void;
  /** Resolves within `timeoutMs`. */
  close(timeoutMs: number): Promise<void>;
}

/** Each thread of an engine with the option `audit` has one. */
export class AuditLog {
  readonly shared: SharedAudit;
  readonly #outlet: AuditOutlet;
  readonly #clock: Clock;
  readonly #member: string;
  readonly #isOmitted: (event: AuditEvent) => boolean;
  #lines = "";
  #bytes = 0;
  #timer: Timer | undefined;
  /** The present second, and how many refusals it has had. */
  #second = 0;
  #refusals = 0;
  /** The beginning of the lines of one millisecond. */
  #head = { wallMs: Number.NaN, text: "" };
  #isClosed = false;

  constructor(shared: SharedAudit, outlet: AuditOutlet, parts: { readonly clock: Clock; readonly member: string }) {
    this.shared = shared;
    this.#outlet = outlet;
    this.#clock = parts.clock;
    this.#member = parts.member;
    this.#isOmitted = createOmission(shared.settings.omit);
  }

  /** How many lines all threads have dropped since the engine was opened. */
  get droppedLines(): number {
    return Number(Atomics.load(this.shared.counts, AUDIT_COUNT.droppedLines));
  }

  /** Notes a call. The event is not used afterwards. */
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

  /** Anybody can cause refusals. So they get only half of the buffer, and leave room for changes. */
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

  /** Hands over the last lines. Resolves within `timeoutMs`, and never rejects. */
  async close(timeoutMs: number): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#handOver();
    await this.#outlet.close(timeoutMs);
  }
}
