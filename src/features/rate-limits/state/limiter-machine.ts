/**
 * Applies the commands of rate limiters (limiter-command.ts). A hit on an existing key writes at most one record.
 *
 * No command is rejected for lack of space. A key that would exceed `maxKeys`, the limiter's budget, or a user or prefix
 * limit gets the outcome "full" instead. Nothing is evicted, because a flood could then reset its own counters.
 */
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { ExpiringEntries } from "../../../core/kv/unversioned/expiring-entries.ts";
import { HEADER_BYTES, NO_LIST, recordBytes, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../../core/kv/unversioned/unversioned-store.ts";
import {
  COUNTER_VALUE_BYTES,
  COUNTERS,
  deadlineOf,
  decodeCounterRecord,
  encodeCounterRecord,
  type Counter,
} from "./counter-records.ts";
import { decide, toResult } from "./counter-rules.ts";
import type { CounterCommand, LimiterCommand } from "../commands/limiter-command.ts";
import type { LimiterOutcome, LimiterResult } from "../commands/limiter-result.ts";
import { RATE_LIMIT_PAGE_KEYS } from "../limits.ts";

/** When a new key should be retried if other data, and not its limiter's own keys, has taken the space. Replicated. */
const RATE_LIMIT_FULL_RETRY_MS = 1_000;

/** One per state machine. In its methods, `nowMs` is on the window clock, and `user` is one of the auth store. */
export class LimiterMachine {
  readonly counters: ExpiringEntries;
  readonly #data: MvccStore;
  readonly #records: UnversionedStore;

  constructor(data: MvccStore) {
    this.#data = data;
    this.#records = data.unversioned;
    this.counters = new ExpiringEntries(data.unversioned, COUNTERS);
  }

  run(owner: Uint8Array, command: LimiterCommand, nowMs: number, user: string | undefined): LimiterResult {
    const { counters } = this;
    if (command.kind === "resetAll") {
      const keys = counters.deleteFirst(owner, RATE_LIMIT_PAGE_KEYS, Number.POSITIVE_INFINITY, nowMs);
      return plainResult(counters.listOf(owner) === NO_LIST ? "done" : "denied", keys, 0);
    }
    const ref = counters.find(owner, command.key);
    const counter = this.liveCounter(ref, nowMs);
    if (command.kind === "reset") {
      if (ref !== 0) counters.delete(owner, ref);
      return plainResult(counter === undefined ? "denied" : "done", 0, 0);
    }
    const decision = decide(counter, command, nowMs);
    const changed = decision.counter;
    if (changed === undefined || changed === counter) return toResult(decision, counter?.id ?? 0, nowMs);
    if (ref === 0 && !this.#hasCapacity(owner, command, user)) {
      counters.deleteFirst(owner, 1, nowMs, nowMs);
      if (!this.#hasCapacity(owner, command, user)) return this.#full(owner, nowMs);
    }
    return toResult(decision, this.#save(owner, command.key, ref, changed), nowMs);
  }

  /** Returns what run() would, without writing. It also reports whether "get" has found the limiter full. */
  preview(owner: Uint8Array, command: CounterCommand, nowMs: number, user: string | undefined): LimiterResult {
    const ref = this.counters.find(owner, command.key);
    const decision = decide(this.liveCounter(ref, nowMs), command, nowMs);
    const needsCapacity = ref === 0 && decision.outcome === "done" && !this.#hasCapacity(owner, command, user);
    if (needsCapacity && this.#records.firstRank(this.counters.listOf(owner)) > nowMs) return this.#full(owner, nowMs);
    return toResult(decision, decision.counter?.id ?? 0, nowMs);
  }

  liveCounter(ref: RecordRef, nowMs: number): Counter | undefined {
    const counter = ref === 0 ? undefined : decodeCounterRecord(this.#records.read(ref));
    return counter !== undefined && deadlineOf(counter) > nowMs ? counter : undefined;
  }

  /** Returns the counter's ID. */
  #save(owner: Uint8Array, key: Uint8Array, ref: RecordRef, counter: Counter): number {
    const records = this.#records;
    const deadline = deadlineOf(counter);
    const header = ref === 0 ? undefined : records.header(ref);
    const scheduled = header === undefined || deadline < header.rank ? this.counters.schedule(owner, deadline) : NO_LIST;
    const id = counter.id || records.sequence + 1;
    const value = encodeCounterRecord(counter, header?.list ?? scheduled, id);
    if (ref === 0) records.put(recordKey(owner, COUNTERS.entryTag, key), value);
    else records.replace(ref, value);
    return id;
  }

  #hasCapacity(owner: Uint8Array, command: CounterCommand, user: string | undefined): boolean {
    if (command.kind === "refund") return true;
    const data = this.#data;
    const list = this.counters.listOf(owner);
    if (this.#records.countOf(list) >= command.maxKeys) return false;
    const keys = list === NO_LIST ? 2 : 1;
    const bytes = keys * (owner.length + 2) + command.key.length + COUNTER_VALUE_BYTES + (keys - 1) * HEADER_BYTES;
    const growthBytes = keys * recordBytes(0, 0) + bytes;
    if (this.#records.bytesOf(list) + growthBytes > data.budget.maxLimiterBytes(growthBytes)) return false;
    if (!data.usageCounters.isActive) return true;
    return data.checkUsageGrowth(recordKey(owner, COUNTERS.ownerTag), { keys, bytes }, user) === undefined;
  }

  #full(owner: Uint8Array, nowMs: number): LimiterResult {
    const freedAt = this.#records.firstRank(this.counters.listOf(owner));
    return plainResult("full", 0, freedAt === Number.POSITIVE_INFINITY ? RATE_LIMIT_FULL_RETRY_MS : Math.max(1, freedAt - nowMs));
  }
}

function plainResult(outcome: LimiterOutcome, used: number, waitMs: number): LimiterResult {
  return { outcome, windowId: 0, used, resetAfterMs: 0, waitMs };
}
