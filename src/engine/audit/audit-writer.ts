/**
 * Writes the audit lines of all threads, on the thread that opened the engine. Also reports dropped
 * lines, both in the audit log itself and in the engine's log.
 */
// oxlint-disable-next-line no-restricted-imports -- other threads send their lines through ports
import { MessageChannel, receiveMessageOnPort, type MessagePort } from "node:worker_threads";
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { addExitHandler, printAtExit, type Exit, type ExitSteps } from "../../host/process/node-exit.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { LineOutput } from "../../host/files/node-line-output.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { formatAuditPrefix } from "./audit-line.ts";
import { AUDIT_BATCH_MS, AUDIT_COUNT, AuditLog, type AuditSink, type SharedAudit } from "./audit-log.ts";
import type { ThreadAuditSettings } from "../../options/audit-options.ts";

/** Lines dropped within this window are reported together, so that the reports do not add to the backlog. */
const AUDIT_DROP_REPORT_MS = 1_000;
/** A blocked destination must not use up the time for closing or exiting. */
export const AUDIT_FLUSH_MS_MAX = 1_000;

export interface AuditDependencies {
  readonly clock: Clock;
  /** The name of this member. */
  readonly member: string;
  readonly warn: (message: string, fields: Readonly<Record<string, string | number>>) => void;
}

export function createAuditLog({ link, ...settings }: ThreadAuditSettings, deps: AuditDependencies): AuditLog {
  if (link !== undefined) {
    const { counts, port } = link;
    const sink: AuditSink = { add: (lines) => port.postMessage(lines), close: () => Promise.resolve(port.close()) };
    return new AuditLog({ settings, counts }, sink, deps);
  }
  const counts = new BigInt64Array(new SharedArrayBuffer(Object.keys(AUDIT_COUNT).length * BigInt64Array.BYTES_PER_ELEMENT));
  const log: AuditLog = new AuditLog({ settings, counts }, new AuditWriter({ settings, counts }, deps, () => log.flush()), deps);
  return log;
}

/** Returns the settings for an additional thread. `log` must belong to the writer thread. */
export function attachAuditLog(log: AuditLog): ThreadAuditSettings {
  return { ...log.shared.settings, link: { counts: log.shared.counts, port: (log.sink as AuditWriter).openPort() } };
}

class AuditWriter implements AuditSink {
  readonly #counts: BigInt64Array;
  readonly #deps: AuditDependencies;
  readonly #output: LineOutput;
  readonly #removeExitHandler: () => void;
  readonly #ports = new Set<MessagePort>();
  readonly #warnings = new LogRateLimiter();
  /** Number of dropped lines already reported in the audit log. */
  #reportedDrops = 0;
  /** Whether the last dropped-lines report may still be buffered. Keeps such reports from piling up. */
  #isReportBuffered = false;
  #timer: Timer | undefined;

  /** `flush` adds the lines that this thread is still batching. */
  constructor({ settings, counts }: SharedAudit, deps: AuditDependencies, flush: () => void) {
    this.#removeExitHandler = addExitHandler("members", (exit) => this.#onProcessExit(exit, flush));
    this.#counts = counts;
    this.#deps = deps;
    /**
     * @message failed to write audit log
     * @message dropped audit log lines
     * @message audit log is incomplete
     * The audit log's destination is failing or too slow. Requests continue, and lines that do not fit the buffer are lost.
     * Check its space and permissions.
     */
    this.#output = new LineOutput(settings.to, {
      onWritten: (bytes) => {
        Atomics.sub(counts, AUDIT_COUNT.waitingBytes, BigInt(bytes));
        this.#isReportBuffered = false;
        this.#scheduleDropReport();
      },
      onFailure: (error) => this.#warn("failed to write audit log; buffering lines", { reason: messageOf(error) }),
    });
  }

  openPort(): MessagePort {
    const { port1: localPort, port2: remotePort } = new MessageChannel();
    this.#ports.add(localPort);
    localPort.on("message", (lines: string) => this.add(lines)).on("close", () => this.#ports.delete(localPort));
    localPort.unref();
    return remotePort;
  }

  add(lines: string): void {
    if (lines !== "") this.#output.add(lines);
    this.#scheduleDropReport();
  }

  get #droppedLines(): number {
    return Number(Atomics.load(this.#counts, AUDIT_COUNT.droppedLines));
  }

  #scheduleDropReport(): void {
    if (this.#timer !== undefined || this.#droppedLines === this.#reportedDrops) return;
    this.#timer = this.#deps.clock.setTimer(AUDIT_DROP_REPORT_MS, () => {
      this.#timer = undefined;
      this.#warn("dropped audit log lines", { droppedLines: this.#droppedLines });
      if (!this.#isReportBuffered) this.#reportDrops();
    });
    this.#timer.unref?.();
  }

  #reportDrops(): void {
    const droppedLines = this.#droppedLines - this.#reportedDrops;
    if (droppedLines === 0) return;
    this.#reportedDrops += droppedLines;
    this.#isReportBuffered = true;
    const line = `${formatAuditPrefix(this.#deps.clock.wallNow(), this.#deps.member)},"droppedLines":${droppedLines}}\n`;
    Atomics.add(this.#counts, AUDIT_COUNT.waitingBytes, BigInt(Buffer.byteLength(line)));
    this.#output.add(line);
  }

  #warn(message: string, fields: Readonly<Record<string, string | number>>): void {
    if (this.#warnings.record(message, this.#deps.clock.now()) > 0) this.#deps.warn(message, fields);
  }

  *#onProcessExit(exit: Exit, flush: () => void): ExitSteps {
    // Other threads post their batches meanwhile, and a write in flight ends.
    if (this.#ports.size > 0 || this.#output.isWriting) yield* exit.sleep(2 * AUDIT_BATCH_MS);
    flush();
    this.#addLastLines();
    const write = (): boolean | undefined => bestEffort(() => this.#output.flushAtExit());
    yield* exit.waitUntil(() => write() !== false, AUDIT_FLUSH_MS_MAX);
    if (write() !== true) printAtExit("audit log is incomplete");
  }

  #addLastLines(): void {
    for (const port of this.#ports) {
      for (let received = receiveMessageOnPort(port); received !== undefined; received = receiveMessageOnPort(port))
        this.add(received.message as string);
      port.close();
    }
    this.#timer?.cancel();
    this.#reportDrops();
  }

  async close(timeoutMs: number): Promise<void> {
    this.#addLastLines();
    const unwrittenLines = await this.#output.close(timeoutMs);
    this.#removeExitHandler();
    if (unwrittenLines + this.#droppedLines > 0)
      this.#deps.warn("audit log is incomplete", { droppedLines: this.#droppedLines, unwrittenLines });
  }
}
