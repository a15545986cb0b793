/**
 * Serves reads of unversioned records, after reads.ts has established that they may be served. Such records have no past
 * versions, so each lookup is served in one step between two entries. One that waits is parked until its queue changes.
 */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { localUserOf } from "../../core/kv/auth/caller.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import {
  countJobs,
  encodeFoundJob,
  isQueueLookup,
  listJobs,
  readWorkerState,
  type QueueLookup,
} from "../../features/queues/state/queue-lookups.ts";
import { listNamedRecords } from "../../features/queues/state/queue-listings.ts";
import { COMPLETED, listOf, READY, SUSPECT } from "../../features/queues/state/queue-records.ts";
import { DEFAULT_SETTINGS } from "../../features/queues/commands/queue-settings.ts";
import {
  isLimiterLookup,
  listCounters,
  previewedCommand,
  type LimiterLookup,
} from "../../features/rate-limits/state/limiter-lookups.ts";
import { packLimiterResult } from "../../features/rate-limits/commands/limiter-result.ts";
import { isOwnerKey } from "../../core/kv/unversioned/record-format.ts";
import { isWebSessionLookup, type WebSessionLookup } from "../../features/web-sessions/state/web-session-machine.ts";
import { invalidArgument, overLimitError, toWire, type EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { CallId, FromNode } from "../../protocol/messages.ts";
import { queueTimeoutError } from "../shutdown.ts";
import type { UnreadResponses } from "./unread-responses.ts";
import { hasWorkerChanged, QueueWaits } from "../../features/queues/node/queue-waits.ts";

/** Time per iteration for reading unversioned records. One page of jobs may take a few milliseconds more. */
const LOOKUP_ITERATION_MS_MAX = 2;
/** Maximum number of lookups that wait for a change. Further ones are rejected, and their callers poll. */
const LOOKUP_WAITS_MAX = 50_000;
/** A wait responds this long before its call would time out. */
const LOOKUP_WAIT_MARGIN_MS = 1_000;

type Lookup = QueueLookup | LimiterLookup | WebSessionLookup;

interface PendingLookup {
  readonly call: Call<"lookup">;
  readonly query: Lookup;
  readonly deadline: number;
  /** 0 if the lookup does not wait, or has waited. */
  readonly waitUntil: number;
  /** Set if its wait has produced the result, which other lookups may share. */
  readonly result?: Uint8Array | undefined;
}

export interface LookupsOptions {
  readonly machine: KvMachine;
  now(): number;
  /** The lease clock, which is ahead of the last applied entry. */
  clockMs(): number;
  post(message: FromNode): void;
  /** Backpressure: responses wait until their thread has consumed earlier ones. */
  readonly unread: UnreadResponses;
}

export class Lookups {
  readonly #options: LookupsOptions;
  readonly #waits: QueueWaits;
  #machine: KvMachine;
  /** Bounded by the limit on callers' pending calls. */
  readonly #pending = new Map<CallId, PendingLookup>();

  constructor(options: LookupsOptions) {
    this.#options = options;
    this.#waits = new QueueWaits(({ call, query }, result) =>
      this.#pending.set(call.call, { call, query, deadline: Number.POSITIVE_INFINITY, waitUntil: 0, result }),
    );
    this.#machine = options.machine;
    this.#machine.queues.store.listener = this.#waits;
  }

  /** When a wait next ends by itself. While an entry is being applied, iterations continue anyway. */
  get deadline(): number {
    return this.#machine.applying ? Number.POSITIVE_INFINITY : this.#waits.deadline;
  }

  /** Queues a call that may now read the state. */
  add(call: Call<"lookup">, now: number): void {
    const query = decodeJson(call.query) as QueueLookup | undefined;
    if (
      query === undefined ||
      !isOwnerKey(call.key) ||
      !(isWebSessionLookup(query) || isLimiterLookup(query) || isQueueLookup(query))
    )
      return this.#fail(call.call, invalidArgument("query", "is malformed, or needs a newer version on this member"));
    const waitMs = Math.min(call.waitMs, call.timeoutMs - LOOKUP_WAIT_MARGIN_MS);
    this.#pending.set(call.call, { call, query, deadline: now + call.timeoutMs, waitUntil: waitMs > 0 ? now + waitMs : 0 });
  }

  /** Does one iteration's work. Returns whether more can be done immediately. */
  step(now: number): boolean {
    if (this.#machine.applying) return false;
    const hasMore = this.#pending.size > 0 && this.#servePending(now);
    const { size } = this.#pending;
    this.#waits.step(this.#machine.queues, now);
    return hasMore || (this.#pending.size > size && this.#servePending(now));
  }

  /** Returns whether it ran out of time. */
  #servePending(now: number): boolean {
    const { unread, post } = this.#options;
    const startedAt = this.#options.now();
    for (const [id, lookup] of this.#pending) {
      const { call, deadline } = lookup;
      if (now < deadline && unread.freeBytes(id) <= 0) continue;
      this.#pending.delete(id);
      if (now >= deadline) this.#fail(id, queueTimeoutError(`read timed out after ${call.timeoutMs} ms`, call.timeoutMs));
      else if (!this.#park(lookup)) {
        const result = lookup.result?.slice() ?? this.#read(call, lookup.query);
        unread.onSent(id, result.length);
        post({ kind: "listing", call: id, result });
      }
      if (this.#options.now() - startedAt >= LOOKUP_ITERATION_MS_MAX) return true;
    }
    return false;
  }

  /** Returns false if the lookup has nothing to wait for. */
  #park({ call, query, waitUntil }: PendingLookup): boolean {
    const { store } = this.#machine.queues;
    if (waitUntil === 0 || (query.kind !== "job" && query.kind !== "worker" && query.kind !== "claimable")) return false;
    if (query.kind === "worker" && hasWorkerChanged(readWorkerState(store, call.key, query.lease), query)) return false;
    if (query.kind === "job") {
      const ref = store.findJob(call.key, mapKeyToBytes(query.id));
      if (ref === 0 || listOf(store.records.header(ref)) >= COMPLETED) return false;
      if (query.version !== undefined && query.version !== store.records.sequenceOf(ref)) return false;
    }
    if (this.#waits.count < LOOKUP_WAITS_MAX) this.#waits.add({ call, query, waitUntil });
    else
      this.#fail(
        call.call,
        overLimitError("too many long polls on this node", "waits", LOOKUP_WAITS_MAX, RETRY_AFTER_RESOURCE_MS),
      );
    return true;
  }

  #readLimiter({ key, caller }: Call<"lookup">, query: LimiterLookup): Uint8Array {
    const machine = this.#machine;
    const nowMs = Math.floor(Math.max(machine.clockMs, this.#options.clockMs())) + machine.unversioned.windowOffsetMs;
    if (query.kind === "counters") return encodeJson(listCounters(machine, key, query.after, nowMs));
    const result = machine.limiters.preview(key, previewedCommand(query.command)!, nowMs, localUserOf(caller));
    return packLimiterResult(result).written().slice();
  }

  #readWebSessions({ key }: Call<"lookup">, query: WebSessionLookup): Uint8Array {
    const machine = this.#machine;
    const clockMs = Math.floor(Math.max(machine.clockMs, this.#options.clockMs()));
    return machine.webSessions.lookUp(key, query, machine.wallClockAt(clockMs) ?? clockMs);
  }

  #read(call: Call<"lookup">, query: Lookup): Uint8Array {
    if (query.kind === "webSessions") return this.#readWebSessions(call, query);
    if (query.kind === "preview" || query.kind === "counters") return this.#readLimiter(call, query);
    const { key, waitMs } = call;
    const { queues } = this.#machine;
    const { store } = queues;
    const queue = store.findQueue(key);
    switch (query.kind) {
      case "counts":
        return encodeJson(countJobs(store, queue));
      case "settings":
        return encodeJson(queue?.settings ?? DEFAULT_SETTINGS);
      case "job": {
        const id = mapKeyToBytes(query.id);
        const ref = queue === undefined ? 0 : store.findJob(key, id);
        const job = ref === 0 ? undefined : store.job(ref);
        return encodeFoundJob(
          id,
          job,
          ref && store.records.sequenceOf(ref),
          job?.extraBytes && waitMs === 0 ? store.payload(queue!, id, job) : undefined,
        );
      }
      case "jobs":
        return listJobs(store, queue, query);
      case "worker":
        return encodeJson(readWorkerState(store, key, query.lease));
      case "groups":
      case "schedules":
      case "workers":
        return encodeJson(listNamedRecords(queues, queue, query));
      case "activity":
        return encodeJson(this.#waits.activity.read(mapKey(key)));
      case "claimable": {
        const lists = query.wantsSuspect ? [READY, SUSPECT] : [READY];
        return encodeJson([queue !== undefined && lists.some((list) => queues.countClaimable(queue, list) > 0)]);
      }
    }
  }

  cancel(call: CallId): void {
    this.#pending.delete(call);
    this.#waits.cancel(call);
  }

  /** Called when a snapshot has replaced the state. All waits check their conditions again. */
  replace(machine: KvMachine): void {
    this.#machine = machine;
    machine.queues.store.listener = this.#waits;
    for (const wait of this.#waits.clear()) this.#pending.set(wait.call.call, { ...wait, deadline: Number.POSITIVE_INFINITY });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call } of [...this.#waits.clear(), ...this.#pending.values()]) this.#fail(call.call, createError(false));
    this.#pending.clear();
  }

  #fail(call: CallId, error: EngineError): void {
    this.#options.post({ kind: "failed", call, error: toWire(error) });
  }
}
