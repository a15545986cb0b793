/**
 * Observes a node for its diagnostics, and never influences it. Each batch of calls is timed from when its caller issued it
 * until the node responds:
 *
 *   issued --queue--> proposed or forwarded --sync, replication--> committed --apply--> response
 *   issued --queue--> read index requested  -----replication-----> known     --apply--> response
 *
 * The local sync and replication overlap. The part of the middle phase in which this member's disk was writing the entry is
 * attributed to the disk, and the rest to the other members. Time in which the node's thread was blocked is queueing.
 */
import type { Raft } from "../../core/raft/raft.ts";
import type { Clock } from "../../host/time/clock.ts";
import { EventLoopProbe } from "../../host/telemetry/event-loop-probe.ts";
import { threadOfCall } from "../../protocol/call-ids.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { EncodedSlowRequest, ThreadDelay } from "../../protocol/diagnostics-messages.ts";
import { ATTACHMENTS_MAX } from "../../protocol/limits.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { EventLog } from "./event-log.ts";
import { LogTimeline, type Period } from "./log-timeline.ts";
import { DISK_THREAD, roundMs, Sampler } from "./sampler.ts";
import { SlowRequestLog } from "./slow-request-log.ts";
import { BATCH_PREFIX_BYTES, readBatchCallers } from "../../core/batch.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { CallerReader } from "../../core/kv/auth/caller.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";
import * as command from "../../core/kv/commands/command.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import { decodeText } from "../../host/text.ts";
import { OP_TXN } from "../../core/kv/commands/command-header.ts";
import { declarationOf } from "../../core/kv/commands/command-table.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";
import { SLOW_REQUEST_MS_DEFAULT } from "../limits.ts";

/** A timer that is this late shows that the node's thread was blocked. */
const NODE_STALL_MS_MIN = 20;

/** Times are on the node's clock, and Infinity until the request gets that far. */
interface Trace {
  readonly call: TracedCall;
  readonly issuedAt: number;
  submittedAt: number;
  /** Only for reads. */
  indexKnownAt: number;
  /** The write's log index, if this member proposed it. Otherwise 0. */
  index: number;
}

const NEVER: Period = { from: 0, to: 0 };

export class Monitor implements PolledComponent {
  readonly startedAtMs: number;
  readonly sampler: Sampler;
  readonly events: EventLog;
  readonly slowRequests: SlowRequestLog;
  readonly timeline: LogTimeline = new LogTimeline();
  /** Returns when the oldest log write in flight started, or Infinity. */
  writingSince: () => number = () => Number.POSITIVE_INFINITY;
  readonly #context: NodeContext;
  readonly #clock: Clock;
  readonly #slowRequestMs: number;
  readonly #traces = new Map<CallId, Trace>();
  #probe: EventLoopProbe | undefined;
  #now = 0;
  /** The last period in which the node's thread was blocked for any reason, and the last in which an inline append blocked it. */
  #stall = NEVER;
  #inlineAppend = NEVER;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#clock = context.environment.clock;
    this.#slowRequestMs = context.options.slowRequestMs ?? SLOW_REQUEST_MS_DEFAULT;
    this.startedAtMs = Math.round(this.#clock.wallNow());
    this.sampler = new Sampler(this.#clock, context.state);
    this.events = new EventLog(this.#clock);
    this.slowRequests = new SlowRequestLog(context.post);
  }

  start(): void {
    this.#probe = new EventLoopProbe(this.#clock, (delayMs, now) => {
      this.#onLate(now - delayMs, now);
      this.sampler.advance(now);
      this.sampler.onDelay("node", delayMs);
    });
  }

  stop(): void {
    this.#probe?.stop();
  }

  /** `dueAt` is when the iteration should have started at the latest. */
  onIteration(now: number, dueAt: number): void {
    this.#now = now;
    this.#onLate(Math.min(dueAt, this.#probe?.dueAt ?? dueAt), now);
    this.sampler.advance(now);
    this.slowRequests.flush(now);
  }

  #onLate(dueAt: number, now: number): void {
    if (now - dueAt < NODE_STALL_MS_MIN) return;
    this.#stall = { from: dueAt <= this.#stall.to ? Math.min(dueAt, this.#stall.from) : dueAt, to: now };
  }

  isIdle(raft: Raft): boolean {
    return raft.commitIndex === this.timeline.commitIndex;
  }

  poll(raft: Raft, now: number): void {
    this.timeline.onCommitted(raft.commitIndex, Math.max(now, this.#inlineAppend.to));
  }

  /** Called with each call that the node admits. */
  onCall(call: ToNode, now: number): void {
    const { kind } = call;
    if (kind === "cancel") return this.#finish(call.call, "ABORTED");
    if (kind !== "write" && kind !== "read" && kind !== "range" && kind !== "readTxn") return;
    const issuedAt = Math.min(call.issuedAt ?? now, now);
    const never = Number.POSITIVE_INFINITY;
    this.#traces.set(call.call, { call, issuedAt, submittedAt: never, indexKnownAt: never, index: 0 });
  }

  /** Called when a write is proposed at `index`, or with 0 when it is forwarded or a read index is requested. */
  onSubmitted(call: CallId, index: number): void {
    const trace = this.#traces.get(call);
    if (trace === undefined) return;
    trace.submittedAt = Math.min(trace.submittedAt, this.#now);
    trace.index = index;
  }

  onReadIndex(call: CallId): void {
    const trace = this.#traces.get(call);
    if (trace !== undefined) trace.indexKnownAt = this.#now;
  }

  /** Called when a log write that started at `startedAt` is durable. `write` is its number in the timeline. */
  onLogWritten(write: number, startedAt: number, isInline: boolean): void {
    const now = this.#clock.now();
    this.timeline.onWriteEnded(write, now);
    if (isInline) this.#inlineAppend = { from: startedAt, to: now };
    this.sampler.syncs.add(this.#context.storage.syncMs, 1);
    this.sampler.onDelay(DISK_THREAD, now - startedAt);
  }

  onThreadReport({ sender, reads, delayMs }: Call<"threadReport">): void {
    const number = threadOfCall(sender);
    const thread =
      number === 0 ? "application" : number <= ATTACHMENTS_MAX ? `server-${number}` : `process-${number - ATTACHMENTS_MAX}`;
    this.sampler.reads += reads;
    this.sampler.onDelay(thread, delayMs);
  }

  /** Called with each message from the node to its callers. */
  onMessage(message: FromNode): void {
    if (message.kind === "log") this.events.onLog(message);
    else if (message.kind === "status") this.events.onStatus(message.status);
    else if ("call" in message) this.#finish(message.call, message.kind === "failed" ? message.error.code : undefined);
  }

  /** Includes a log write that is still in flight, since a disk that hangs completes none. */
  threads(): readonly ThreadDelay[] {
    if (this.#context.options.directory !== undefined)
      this.sampler.onDelay(DISK_THREAD, Math.max(0, this.#now - this.writingSince()));
    return this.sampler.threads();
  }

  #finish(id: CallId, error: string | undefined): void {
    const trace = this.#traces.get(id);
    if (trace === undefined) return;
    this.#traces.delete(id);
    const { call } = trace;
    const now = this.#clock.now();
    const durationMs = now - trace.issuedAt;
    if (error === undefined && call.kind === "write") this.sampler.writes.add(durationMs, call.commands);
    else if (error === undefined) this.sampler.reads += countCalls(call);
    if (durationMs >= this.#slowRequestMs) this.#logSlowRequest(trace, now, error);
  }

  #logSlowRequest(trace: Trace, now: number, error: string | undefined): void {
    this.slowRequests.add(now - trace.issuedAt, now, () => ({
      recordedAtMs: Math.round(this.#clock.wallNow()),
      ...describeBatch(trace.call),
      count: countCalls(trace.call),
      ...this.#splitIntoPhases(trace, now, error === undefined),
      error,
    }));
  }

  #splitIntoPhases(
    trace: Trace,
    now: number,
    hasSucceeded: boolean,
  ): Pick<EncodedSlowRequest, `${"duration" | "queue" | "sync" | "replication" | "apply"}Ms`> {
    const { appliedIndex } = this.#context.state;
    const isWrite = trace.call.kind === "write";
    // A successful write is the entry that was just applied. The index of a failed forwarded write is unknown,
    // so assume the next.
    const index = hasSucceeded ? appliedIndex : trace.index || appliedIndex + 1;
    const submittedAt = Math.min(trace.submittedAt, trace.indexKnownAt, now);
    const committedAt = Math.min(Math.max(isWrite ? this.timeline.findCommitTime(index) : trace.indexKnownAt, submittedAt), now);
    const queued = { from: trace.issuedAt, to: submittedAt };
    const submitted = { from: submittedAt, to: committedAt };
    const writing = intersect(submitted, (isWrite ? this.timeline.findWrite(index) : undefined) ?? NEVER);
    // A stall that overlaps an inline append counts as disk time.
    const stalled = lengthOf(intersect(this.#stall, this.#inlineAppend)) > 0 ? NEVER : intersect(submitted, this.#stall);
    const queuedForDiskMs = lengthOf(intersect(queued, this.#inlineAppend));
    const writingMs = lengthOf(writing) - lengthOf(intersect(writing, stalled));
    return {
      durationMs: roundMs(now - trace.issuedAt),
      queueMs: roundMs(lengthOf(queued) - queuedForDiskMs + lengthOf(stalled)),
      syncMs: roundMs(writingMs + queuedForDiskMs),
      replicationMs: roundMs(Math.max(0, lengthOf(submitted) - lengthOf(stalled) - writingMs)),
      applyMs: roundMs(now - committedAt),
    };
  }
}

function intersect(left: Period, right: Period): Period {
  return { from: Math.max(left.from, right.from), to: Math.min(left.to, right.to) };
}

function lengthOf({ from, to }: Period): number {
  return Math.max(0, to - from);
}

/** A longer key is truncated, which bounds the size of a report. */
const SLOW_REQUEST_KEY_BYTES_MAX = 200;

type TracedCall = Call<"write" | "read" | "range" | "readTxn">;

function countCalls(call: TracedCall): number {
  return call.kind === "write" ? call.commands : call.kind === "read" ? call.count : 1;
}

/** Describes a batch of calls by its first one. Never reveals a value. */
function describeBatch(call: TracedCall): Pick<EncodedSlowRequest, "operation" | "key" | "user"> {
  if (call.kind === "read") return { operation: "get", key: formatKey(new ByteStringReader(call.reads).next()), user: undefined };
  if (call.kind === "range") return { operation: "range", key: formatKey(call.request.interval.start), user: undefined };
  if (call.kind === "readTxn") return { operation: "txn", key: formatKey(firstKeyOfTxn(call.txn)), user: undefined };
  const callers = new CallerReader();
  callers.open(readBatchCallers(call.record.subarray(ENTRY_HEADER_BYTES)));
  const reader = new command.CommandReader();
  reader.open(call.record.subarray(BATCH_PREFIX_BYTES), FEATURE_LEVEL);
  const key = reader.next() !== undefined ? undefined : reader.op === OP_TXN ? firstKeyOfTxn(reader.value()) : reader.key();
  return { operation: declarationOf(reader.op)?.name ?? "write", key: formatKey(key), user: callers.next()?.user || undefined };
}

function firstKeyOfTxn(bytes: Uint8Array): Uint8Array | undefined {
  const txn = readTxn(bytes);
  const required: readonly RequiredPermission[] = typeof txn === "string" ? [] : txnPermissions(txn);
  const where = required.find((permission) => "where" in permission)?.where;
  return where instanceof Uint8Array ? where : where?.start;
}

/** Escapes control characters, so that a key cannot forge a log line or control a terminal. */
function formatKey(key: Uint8Array | undefined): string | undefined {
  if (key === undefined || key.length === 0) return undefined;
  const head = key.slice(0, SLOW_REQUEST_KEY_BYTES_MAX);
  const text = decodeText(head);
  const escape = (byte: number): string =>
    byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, "0")}`;
  const printable = text === undefined || /[\p{C}\p{Zl}\p{Zp}]/u.test(text) ? Array.from(head, escape).join("") : text;
  return head.length < key.length ? `${printable}...` : printable;
}
