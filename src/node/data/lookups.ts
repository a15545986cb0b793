/**
 * Serves reads of unversioned records, after reads.ts has established that they may be served. Such records have no past
 * versions, so each lookup is served in one step between two entries. One that waits is parked by its feature.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { isRecordPrefix } from "../../core/kv/unversioned/record-format.ts";
import { invalidArgument, overLimitError, type EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { decodeJson } from "../../host/text.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { FeatureFinding } from "../../protocol/diagnostics-messages.ts";
import type { CallId } from "../../protocol/messages.ts";
import { queueTimeoutError } from "../call-errors.ts";
import { NODE_FEATURES } from "../../features/node.ts";
import type { FeatureLookups, LookupContext, LookupWaits, LookupWait } from "../feature-hooks.ts";
import { ClientLeases, type ClientLeasesOptions } from "./client-leases.ts";
import type { ReadContext } from "./read-context.ts";
import { diagnoseSpace } from "../listings/space-findings.ts";

/** Time per iteration for reading unversioned records. One page of jobs may take a few milliseconds more. */
const LOOKUP_ITERATION_MS_MAX = 2;
/** Maximum number of lookups that wait for a change. Further ones are rejected, and their callers poll. */
const LOOKUP_WAITS_MAX = 50_000;
/** A wait responds this long before its call would time out. */
const LOOKUP_WAIT_MARGIN_MS = 1_000;

/** `waitUntil` is 0 if the lookup is not a long poll, or if its wait has ended. */
interface PendingLookup extends LookupWait {
  readonly feature: FeatureLookups;
  readonly deadline: number;
  /** Set if its wait has produced the result, which other lookups may share. */
  readonly result?: Uint8Array | undefined;
}

export class Lookups implements LookupContext {
  readonly clients: ClientLeases;
  readonly #context: ReadContext;
  readonly #features: readonly FeatureLookups[];
  readonly #waits: readonly LookupWaits[];
  /** Bounded by the limit on callers' pending calls. */
  readonly #pending = new Map<CallId, PendingLookup>();
  #findings: readonly FeatureFinding[] = [];

  constructor(context: ReadContext, options: ClientLeasesOptions) {
    this.clients = new ClientLeases(this, options);
    this.#context = context;
    this.#features = [this.clients, ...NODE_FEATURES.flatMap(({ createLookups }) => createLookups?.(this) ?? [])];
    this.#waits = this.#features.flatMap(({ waits }) => waits ?? []);
    for (const feature of this.#features) feature.onMachine?.(this.machine);
  }

  get machine(): KvMachine {
    return this.#context.machine;
  }

  clockMs(): number {
    return Math.max(this.machine.clockMs, this.#context.clockMs());
  }

  log(record: Parameters<LookupContext["log"]>[0]): void {
    this.#context.post({ kind: "log", ...record });
  }

  resume({ call, query }: LookupWait, result?: Uint8Array, waitUntil = 0): void {
    const feature = this.#featureOf(query)!;
    this.#pending.set(call.call, { call, query, feature, deadline: Number.POSITIVE_INFINITY, waitUntil, result });
  }

  #featureOf(query: object): FeatureLookups | undefined {
    return this.#features.find((feature) => feature.accepts(query));
  }

  /** When a wait next ends by itself. While an entry is being applied, iterations continue anyway. */
  get deadline(): number {
    let earliest = Number.POSITIVE_INFINITY;
    if (!this.machine.applying) for (const { deadline } of this.#waits) earliest = Math.min(earliest, deadline);
    return earliest;
  }

  /** In the middle of an entry, it repeats the last findings. */
  diagnose(now: number): readonly FeatureFinding[] {
    if (this.machine.applying) return this.#findings;
    const findings = this.#features.flatMap((feature) => feature.diagnose?.(now) ?? []);
    const others = NODE_FEATURES.flatMap(({ diagnose }) => diagnose?.(this) ?? []);
    this.#findings = [...findings, ...others, ...diagnoseSpace(this.machine, NODE_FEATURES)];
    return this.#findings;
  }

  /** Queues a call that may now read the state. */
  add(call: Call<"lookup">, now: number): void {
    const query = decodeJson(call.query);
    const feature = query !== undefined && isRecordPrefix(call.key) ? this.#featureOf(query) : undefined;
    if (query === undefined || feature === undefined)
      return this.#context.fail(call.call, invalidArgument("query", "is malformed, or needs a newer version on this member"));
    feature.onArrived?.(call, query);
    const waitMs = Math.min(call.waitMs, call.timeoutMs - LOOKUP_WAIT_MARGIN_MS);
    const waitUntil = waitMs > 0 ? now + waitMs : 0;
    this.#pending.set(call.call, { call, query, feature, deadline: now + call.timeoutMs, waitUntil });
  }

  /** Does one iteration's work. Returns whether more can be done immediately. */
  step(now: number): boolean {
    if (this.machine.applying) return false;
    const hasMore = this.#pending.size > 0 && this.#servePending(now);
    const { size } = this.#pending;
    for (const waits of this.#waits) waits.step(now);
    return hasMore || (this.#pending.size > size && this.#servePending(now));
  }

  /** Returns whether it ran out of time. */
  #servePending(now: number): boolean {
    const { unread, post } = this.#context;
    const startedAt = this.#context.now();
    for (const [id, lookup] of this.#pending) {
      const { call, deadline } = lookup;
      // A restored cluster defers lookups until its first time mark, because it would otherwise return records that have expired.
      if (now < deadline && (unread.freeBytes(id) <= 0 || this.machine.unversioned.hasStaleClocks)) continue;
      this.#pending.delete(id);
      if (now >= deadline) this.#context.fail(id, queueTimeoutError(`read timed out after ${call.timeoutMs} ms`, call.timeoutMs));
      else if (!this.#park(lookup)) {
        const result = lookup.result?.slice() ?? lookup.feature.read(call, lookup.query);
        unread.onSent(id, result.length);
        post({ kind: "listing", call: id, result });
      }
      if (this.#context.now() - startedAt >= LOOKUP_ITERATION_MS_MAX) return true;
    }
    return false;
  }

  /** Returns false if the lookup has nothing to wait for. */
  #park({ call, query, feature: { waits }, waitUntil }: PendingLookup): boolean {
    if (waitUntil === 0 || waits?.mustWait(call, query) !== true) return false;
    const max = LOOKUP_WAITS_MAX;
    if (waits.count < max) waits.add({ call, query, waitUntil });
    else this.#context.fail(call.call, overLimitError("too many long polls on this node", "waits", max, RETRY_AFTER_RESOURCE_MS));
    return true;
  }

  cancel(call: CallId): void {
    this.#pending.delete(call);
    for (const waits of this.#waits) waits.cancel(call);
  }

  /** All waits check their conditions again. */
  onStateReplaced(): void {
    for (const feature of this.#features) feature.onMachine?.(this.machine);
    for (const wait of this.#clearWaits()) this.resume(wait, undefined, wait.waitUntil);
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call } of [...this.#clearWaits(), ...this.#pending.values()]) this.#context.fail(call.call, createError(false));
    this.#pending.clear();
  }

  #clearWaits(): LookupWait[] {
    return this.#waits.flatMap((waits) => waits.clear());
  }
}
