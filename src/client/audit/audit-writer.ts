/**
 * Writes the audit lines of all threads, on the thread that opened the engine. Also reports dropped
 * lines, both in the audit log itself and in the engine's log.
 */
// oxlint-disable-next-line no-restricted-imports -- other threads send their lines through ports
import { MessageChannel, receiveMessageOnPort, type MessagePort } from "node:worker_threads";
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { LineOutput } from "../../host/node-line-output.ts";
import { RareLines } from "../../host/rare-lines.ts";
import { lineHeadOf } from "./audit-line.ts";
import { AUDIT_COUNT, AuditLog, type AuditOutlet, type SharedAudit } from "./audit-log.ts";
import type { AuditSettings } from "./audit-options.ts";

/** Lines dropped within this window are reported together. */
const TELL_MS = 1_000;

/** Connects another thread to the writer. The port must be transferred. */
export interface AuditLink {
  readonly counts: BigInt64Array;
  readonly port: MessagePort;
}

/** Per-thread settings. Only attached threads have a `link`. */
export type ThreadAuditSettings = AuditSettings & { readonly link?: AuditLink };

/** Dependencies that the engine provides to its audit log. */
export interface AuditParts {
  readonly clock: Clock;
  /** The name of this member. */
  readonly member: string;
  readonly warn: (message: string, fields: Readonly<Record<string, string | number>>) => void;
}

const writers = new WeakMap<AuditLog, AuditWriter>();

/** Creates this thread's audit log. */
export function createAuditLog({ link, ...settings }: ThreadAuditSettings, parts: AuditParts): AuditLog {
  if (link !== undefined) {
    const { counts, port } = link;
    const outlet: AuditOutlet = { add: (lines) => port.postMessage(lines), close: () => Promise.resolve(port.close()) };
    return new AuditLog({ settings, counts }, outlet, parts);
  }
  const counts = new BigInt64Array(new SharedArrayBuffer(Object.keys(AUDIT_COUNT).length * BigInt64Array.BYTES_PER_ELEMENT));
  const writer = new AuditWriter({ settings, counts }, parts);
  const log = new AuditLog({ settings, counts }, writer, parts);
  writers.set(log, writer);
  return log;
}

/** Returns the settings for an additional thread. `log` must belong to the writer thread. */
export function linkAuditLog(log: AuditLog): ThreadAuditSettings {
  return { ...log.shared.settings, link: { counts: log.shared.counts, port: writers.get(log)!.openPort() } };
}

class AuditWriter implements AuditOutlet {
  readonly #counts: BigInt64Array;
  readonly #parts: AuditParts;
  readonly #output: LineOutput;
  readonly #ports = new Set<MessagePort>();
  readonly #warnings = new RareLines();
  /** Number of dropped lines already reported in the audit log. */
  #told = 0;
  /** Whether the last dropped-lines report may still be buffered. Keeps such reports from piling up. */
  #isTelling = false;
  #timer: Timer | undefined;

  constructor({ settings, counts }: SharedAudit, parts: AuditParts) {
    this.#counts = counts;
    this.#parts = parts;
    this.#output = new LineOutput(settings.to, {
      onWritten: (bytes) => {
        Atomics.sub(counts, AUDIT_COUNT.waitingBytes, BigInt(bytes));
        this.#isTelling = false;
        this.#tellSoon();
      },
      onFailure: (error) => this.#warn("failed to write audit log; buffering lines", { reason: messageOf(error) }),
    });
  }

  openPort(): MessagePort {
    const { port1: own, port2: other } = new MessageChannel();
    this.#ports.add(own);
    own.on("message", (lines: string) => this.add(lines)).on("close", () => this.#ports.delete(own));
    own.unref();
    return other;
  }

  add(lines: string): void {
    if (lines !== "") this.#output.add(lines);
    this.#tellSoon();
  }

  get #dropped(): number {
    return Number(Atomics.load(this.#counts, AUDIT_COUNT.droppedLines));
  }

  #tellSoon(): void {
    if (this.#timer !== undefined || this.#dropped === this.#told) return;
    this.#timer = this.#parts.clock.setTimer(TELL_MS, () => {
      this.#timer = undefined;
      this.#warn("dropped audit log lines", { droppedLines: this.#dropped });
      if (!this.#isTelling) this.#tell();
    });
    this.#timer.unref?.();
  }

  #tell(): void {
    const droppedLines = this.#dropped - this.#told;
    if (droppedLines === 0) return;
    this.#told += droppedLines;
    this.#isTelling = true;
    const line = `${lineHeadOf(this.#parts.clock.wallNow(), this.#parts.member)},"droppedLines":${droppedLines}}\n`;
    Atomics.add(this.#counts, AUDIT_COUNT.waitingBytes, BigInt(Buffer.byteLength(line)));
    this.#output.add(line);
  }

  #warn(message: string, fields: Readonly<Record<string, string | number>>): void {
    if (this.#warnings.due(message, this.#parts.clock.now()) > 0) this.#parts.warn(message, fields);
  }

  async close(timeoutMs: number): Promise<void> {
    for (const port of this.#ports) {
      for (let sent = receiveMessageOnPort(port); sent !== undefined; sent = receiveMessageOnPort(port))
        this.add(sent.message as string);
      port.close();
    }
    this.#timer?.cancel();
    this.#tell();
    const unwrittenLines = await this.#output.close(timeoutMs);
    if (unwrittenLines + this.#dropped > 0)
      this.#parts.warn("audit log is incomplete", { droppedLines: this.#dropped, unwrittenLines });
  }
}
