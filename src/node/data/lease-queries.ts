/**
 * Serves lease queries: all IDs, or one lease with its keys. Work is done in slices between
 * entries, after reads.ts has established that the read may be served.
 *
 * A lease's remaining TTL is computed from this member's reading of the lease clock, which trails
 * the leader's by one message delay.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { LeaseListing, type LeaseReading } from "../../core/kv/reads/lease-reads.ts";
import { ANSWER_BYTES_MAX } from "../../core/kv/limits.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { unreadBytesOf } from "../context/call-table.ts";
import type { UnreadAnswers } from "./unread-answers.ts";

const SLICE_RECORDS = 500;
/** Listing work per slice, which takes under a millisecond. */
const SLICE_COMPARISONS = 20_000;
const TURN_MS_MAX = 2;

export type LeaseCall = ToNode & { readonly kind: "lease" | "leases" };

interface Waiting {
  readonly call: LeaseCall;
  readonly deadline: number;
  reading: LeaseReading | LeaseListing | undefined;
}

export interface LeaseReadsOptions {
  readonly machine: KvMachine;
  now(): number;
  /** Returns this member's reading of the lease clock. */
  clockMs(): number;
  post(message: FromNode): void;
  /** Limit on the size of the keys in one response. Default: ANSWER_BYTES_MAX. */
  readonly answerBytesMax?: number;
  /** Backpressure: large responses wait until their thread has consumed earlier ones. */
  readonly unread: UnreadAnswers;
}

export class LeaseReads {
  readonly #options: LeaseReadsOptions;
  readonly #bytesMax: number;
  #machine: KvMachine;
  /** Bounded by the limit on callers' pending calls. */
  #queue: Waiting[] = [];

  constructor(options: LeaseReadsOptions) {
    this.#options = options;
    this.#machine = options.machine;
    this.#bytesMax = options.answerBytesMax ?? ANSWER_BYTES_MAX;
  }

  /** Queues a call that may now read the state. */
  add(call: LeaseCall, now: number): void {
    this.#queue.push({ call, deadline: now + call.timeoutMs, reading: undefined });
  }

  /**
   * Does one iteration's work. Returns whether more can be done immediately. Nothing starts in the
   * middle of an entry, so iterations must continue until the entry is applied.
   */
  step(): boolean {
    if (this.#queue.length === 0) return false;
    const now = this.#options.now();
    const held: Waiting[] = [];
    let taken = 0;
    while (taken < this.#queue.length) {
      const waiting = this.#queue[taken]!;
      if (now >= waiting.deadline) this.#timeOut(waiting);
      else if (this.#mustWait(waiting)) held.push(waiting);
      else if (!this.#answer(waiting)) break;
      taken++;
      if (this.#options.now() - now >= TURN_MS_MAX) break;
    }
    this.#queue = held.concat(this.#queue.slice(taken));
    return this.#queue.length > held.length && !this.#machine.applying;
  }

  #mustWait({ call, reading }: Waiting): boolean {
    return reading === undefined && (call.kind === "leases" || call.keys) && this.#options.unread.roomFor(call.call) <= 0;
  }

  #post(answer: FromNode & { readonly kind: "lease" | "leases" }): void {
    this.#options.unread.sent(answer.call, unreadBytesOf(answer));
    this.#options.post(answer);
  }

  /** Returns true once the response has been sent. */
  #answer(waiting: Waiting): boolean {
    const { call } = waiting;
    const machine = this.#machine;
    if (waiting.reading === undefined) {
      if (machine.applying) return false;
      waiting.reading =
        call.kind === "leases" ? new LeaseListing(machine.leaseColumns()) : machine.lease(call.lease, call.keys, this.#bytesMax);
      if (waiting.reading === undefined) {
        this.#options.post({ kind: "lease", call: call.call, found: undefined });
        return true;
      }
    }
    if (waiting.reading instanceof LeaseListing) {
      if (!waiting.reading.step(SLICE_COMPARISONS)) return false;
      this.#post({ kind: "leases", call: call.call, ...waiting.reading.result() });
      return true;
    }
    if (!waiting.reading.step(SLICE_RECORDS)) return false;
    const answer = waiting.reading.result();
    if (answer === "tooLarge") {
      this.#fail(
        call.call,
        new EngineError("OVERLOADED", "the lease's keys exceed the maximum response size: read the lease without its keys", {
          limit: "answerBytes",
          max: this.#bytesMax,
          retryAfterMs: 0,
        }),
      );
      return true;
    }
    const { ttlMs, dueMs, keys, count } = answer;
    const remainingMs = Math.min(ttlMs, Math.max(0, dueMs - this.#options.clockMs()));
    this.#post({ kind: "lease", call: call.call, found: { ttlMs, remainingMs, keys, count } });
    return true;
  }

  cancel(call: CallId): void {
    const at = this.#queue.findIndex((one) => one.call.call === call);
    if (at >= 0) this.#queue.splice(at, 1)[0]!.reading?.cancel();
  }

  /** Called when a snapshot has replaced the state. All reads restart. */
  replace(machine: KvMachine): void {
    for (const waiting of this.#queue) {
      waiting.reading?.cancel();
      waiting.reading = undefined;
    }
    this.#machine = machine;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call, reading } of this.#queue.splice(0)) {
      reading?.cancel();
      this.#fail(call.call, make(false));
    }
  }

  #timeOut({ call, reading }: Waiting): void {
    reading?.cancel();
    const { timeoutMs } = call;
    this.#fail(
      call.call,
      new EngineError("TIMEOUT", `lease query timed out after ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" }),
    );
  }

  #fail(call: CallId, error: EngineError): void {
    this.#options.post({ kind: "failed", call, error: toWire(error) });
  }
}
