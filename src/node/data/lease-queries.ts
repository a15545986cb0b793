/**
 * Serves lease queries: all IDs, or one lease with its keys. Work is done in slices between
 * entries, after reads.ts has established that the read may be served.
 *
 * A lease's remaining TTL is computed from this member's reading of the lease clock, which trails
 * the leader's by one message delay.
 */
import { LeaseLister, type LeaseReader } from "../../core/kv/reads/lease-reads.ts";
import { EngineError, overLimitError } from "../../errors.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import { getUnreadBytes } from "../../protocol/call-table.ts";
import { queueTimeoutError } from "../call-errors.ts";
import type { ReadContext } from "./read-context.ts";

/** Keys of a lease read per slice, so that a large lease does not prolong an iteration. */
const LEASE_QUERY_SLICE_RECORDS = 500;
/** Comparisons per slice of listing leases, which take under a millisecond. */
const LEASE_LIST_SLICE_COMPARISONS = 20_000;
/** Time budget for lease queries in one iteration. */
const LEASE_QUERY_ITERATION_MS_MAX = 2;

export type LeaseCall = ToNode & { readonly kind: "lease" | "leases" };

interface PendingQuery {
  readonly call: LeaseCall;
  readonly deadline: number;
  reader: LeaseReader | LeaseLister | undefined;
}

export class LeaseQueries {
  readonly #context: ReadContext;
  /** Bounded by the limit on callers' pending calls. */
  #queue: PendingQuery[] = [];

  constructor(context: ReadContext) {
    this.#context = context;
  }

  /** Queues a call that may now read the state. */
  add(call: LeaseCall, now: number): void {
    this.#queue.push({ call, deadline: now + call.timeoutMs, reader: undefined });
  }

  /**
   * Does one iteration's work. Returns whether more can be done immediately. Nothing starts in the
   * middle of an entry, so iterations must continue until the entry is applied.
   */
  step(): boolean {
    if (this.#queue.length === 0) return false;
    const now = this.#context.now();
    const blocked: PendingQuery[] = [];
    let visited = 0;
    while (visited < this.#queue.length) {
      const query = this.#queue[visited]!;
      if (now >= query.deadline) this.#timeOut(query);
      else if (this.#mustWait(query)) blocked.push(query);
      else if (!this.#respond(query)) break;
      visited++;
      if (this.#context.now() - now >= LEASE_QUERY_ITERATION_MS_MAX) break;
    }
    this.#queue = blocked.concat(this.#queue.slice(visited));
    return this.#queue.length > blocked.length && !this.#context.machine.applying;
  }

  #mustWait({ call, reader }: PendingQuery): boolean {
    return reader === undefined && (call.kind === "leases" || call.keys) && this.#context.unread.freeBytes(call.call) <= 0;
  }

  #post(response: FromNode & { readonly kind: "lease" | "leases" }): void {
    this.#context.unread.onSent(response.call, getUnreadBytes(response));
    this.#context.post(response);
  }

  /** Returns true once the response has been sent. */
  #respond(query: PendingQuery): boolean {
    const { call } = query;
    const { machine, maxResponseBytes } = this.#context;
    if (query.reader === undefined) {
      if (machine.applying) return false;
      query.reader =
        call.kind === "leases" ? new LeaseLister(machine.leaseColumns()) : machine.lease(call.lease, call.keys, maxResponseBytes);
      if (query.reader === undefined) {
        this.#context.post({ kind: "lease", call: call.call, info: undefined });
        return true;
      }
    }
    if (query.reader instanceof LeaseLister) {
      if (!query.reader.step(LEASE_LIST_SLICE_COMPARISONS)) return false;
      this.#post({ kind: "leases", call: call.call, ...query.reader.result() });
      return true;
    }
    if (!query.reader.step(LEASE_QUERY_SLICE_RECORDS)) return false;
    const result = query.reader.result();
    if (result === "tooLarge") {
      const message = "the lease's keys exceed the maximum response size: read the lease without its keys";
      this.#context.fail(call.call, overLimitError(message, "responseBytes", maxResponseBytes, 0));
      return true;
    }
    const { ttlMs, dueMs, keys, count } = result;
    const remainingMs = Math.min(ttlMs, Math.max(0, dueMs - this.#context.clockMs()));
    this.#post({ kind: "lease", call: call.call, info: { ttlMs, remainingMs, keys, count } });
    return true;
  }

  cancel(call: CallId): void {
    const position = this.#queue.findIndex((query) => query.call.call === call);
    if (position >= 0) this.#queue.splice(position, 1)[0]!.reader?.cancel();
  }

  /** All reads restart. */
  onStateReplaced(): void {
    for (const query of this.#queue) {
      query.reader?.cancel();
      query.reader = undefined;
    }
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call, reader } of this.#queue.splice(0)) {
      reader?.cancel();
      this.#context.fail(call.call, createError(false));
    }
  }

  #timeOut({ call, reader }: PendingQuery): void {
    reader?.cancel();
    const { timeoutMs } = call;
    this.#context.fail(call.call, queueTimeoutError(`lease query timed out after ${timeoutMs} ms`, timeoutMs));
  }
}
