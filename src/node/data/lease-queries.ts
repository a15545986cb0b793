/**
 * Serves lease queries: all IDs, or one lease with its keys. Work is done in slices between
 * entries, after reads.ts has established that the read may be served.
 *
 * A lease's remaining TTL is computed from this member's reading of the lease clock, which trails
 * the leader's by one message delay.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { LeaseLister, type LeaseReader } from "../../core/kv/reads/lease-reads.ts";
import { RESULT_BYTES_MAX } from "../../core/limits.ts";
import { EngineError, toWire, overLimitError } from "../../errors.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import { getUnreadBytes } from "../../protocol/call-table.ts";
import type { ResponderOptions } from "./unread-responses.ts";
import { queueTimeoutError } from "../shutdown.ts";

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
  readonly #options: ResponderOptions;
  readonly #maxBytes: number;
  #machine: KvMachine;
  /** Bounded by the limit on callers' pending calls. */
  #queue: PendingQuery[] = [];

  /** `maxResponseBytes` limits the size of the keys in one response. */
  constructor(options: ResponderOptions & { readonly maxResponseBytes?: number }) {
    this.#options = options;
    this.#machine = options.machine;
    this.#maxBytes = options.maxResponseBytes ?? RESULT_BYTES_MAX;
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
    const now = this.#options.now();
    const blocked: PendingQuery[] = [];
    let visited = 0;
    while (visited < this.#queue.length) {
      const query = this.#queue[visited]!;
      if (now >= query.deadline) this.#timeOut(query);
      else if (this.#mustWait(query)) blocked.push(query);
      else if (!this.#respond(query)) break;
      visited++;
      if (this.#options.now() - now >= LEASE_QUERY_ITERATION_MS_MAX) break;
    }
    this.#queue = blocked.concat(this.#queue.slice(visited));
    return this.#queue.length > blocked.length && !this.#machine.applying;
  }

  #mustWait({ call, reader }: PendingQuery): boolean {
    return reader === undefined && (call.kind === "leases" || call.keys) && this.#options.unread.freeBytes(call.call) <= 0;
  }

  #post(response: FromNode & { readonly kind: "lease" | "leases" }): void {
    this.#options.unread.onSent(response.call, getUnreadBytes(response));
    this.#options.post(response);
  }

  /** Returns true once the response has been sent. */
  #respond(query: PendingQuery): boolean {
    const { call } = query;
    const machine = this.#machine;
    if (query.reader === undefined) {
      if (machine.applying) return false;
      query.reader =
        call.kind === "leases" ? new LeaseLister(machine.leaseColumns()) : machine.lease(call.lease, call.keys, this.#maxBytes);
      if (query.reader === undefined) {
        this.#options.post({ kind: "lease", call: call.call, info: undefined });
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
      this.#fail(call.call, overLimitError(message, "responseBytes", this.#maxBytes, 0));
      return true;
    }
    const { ttlMs, dueMs, keys, count } = result;
    const remainingMs = Math.min(ttlMs, Math.max(0, dueMs - this.#options.clockMs()));
    this.#post({ kind: "lease", call: call.call, info: { ttlMs, remainingMs, keys, count } });
    return true;
  }

  cancel(call: CallId): void {
    const position = this.#queue.findIndex((query) => query.call.call === call);
    if (position >= 0) this.#queue.splice(position, 1)[0]!.reader?.cancel();
  }

  /** Called when a snapshot has replaced the state. All reads restart. */
  replace(machine: KvMachine): void {
    for (const query of this.#queue) {
      query.reader?.cancel();
      query.reader = undefined;
    }
    this.#machine = machine;
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call, reader } of this.#queue.splice(0)) {
      reader?.cancel();
      this.#fail(call.call, createError(false));
    }
  }

  #timeOut({ call, reader }: PendingQuery): void {
    reader?.cancel();
    this.#fail(call.call, queueTimeoutError(`lease query timed out after ${call.timeoutMs} ms`, call.timeoutMs));
  }

  #fail(call: CallId, error: EngineError): void {
    this.#options.post({ kind: "failed", call, error: toWire(error) });
  }
}
