/**
 * Serves questions about leases: the ids of all, or one lease with its keys. It works in slices,
 * between entries. reads.ts has decided before that the answer may be given now.
 *
 * The time that a lease has left is computed with this member's reading of the lease clock. That
 * reading is behind the leader's by the time that one message takes.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { LeaseListing, type LeaseReading } from "../../core/kv/reads/lease-reads.ts";
import { ANSWER_BYTES_MAX } from "../../core/kv/limits.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { unreadBytesOf } from "../context/call-table.ts";
import type { UnreadAnswers } from "./unread-answers.ts";

const SLICE_RECORDS = 500;
/** The share of a listing in one slice. It takes less than a millisecond. */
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
  /** Returns the lease clock as this member knows it. */
  clockMs(): number;
  post(message: FromNode): void;
  /** Bounds the keys in one answer. Default: ANSWER_BYTES_MAX. */
  readonly answerBytesMax?: number;
  /** Long answers wait until their thread has looked at earlier ones. */
  readonly unread: UnreadAnswers;
}

export class LeaseReads {
  readonly #options: LeaseReadsOptions;
  readonly #bytesMax: number;
  #machine: KvMachine;
  /** The number of calls that callers may have pending bounds this list. */
  #queue: Waiting[] = [];

  constructor(options: LeaseReadsOptions) {
    this.#options = options;
    this.#machine = options.machine;
    this.#bytesMax = options.answerBytesMax ?? ANSWER_BYTES_MAX;
  }

  /** The state may be read now. */
  add(call: LeaseCall, now: number): void {
    this.#queue.push({ call, deadline: now + call.timeoutMs, reading: undefined });
  }

  /**
   * Does the share of one turn. Returns true if there is more to do at once. Nothing begins while
   * an entry is being applied, so turns must go on until then.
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

  /** Returns true once the call is answered. */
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
        new EngineError("OVERLOADED", "the keys of the lease exceed what one answer may hold: read it without them", {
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

  /** A snapshot has replaced the state. All reading begins anew. */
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
      new EngineError("TIMEOUT", `the lease was not read within ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" }),
    );
  }

  #fail(call: CallId, error: EngineError): void {
    this.#options.post({ kind: "failed", call, error: toWire(error) });
  }
}
