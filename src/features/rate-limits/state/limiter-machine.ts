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
  DEBT_MAX,
  WINDOW_SHARES_MAX,
  decodeCounterRecord,
  encodeCounterRecord,
  type Counter,
} from "./counter-records.ts";
import { decide, issueShare, toResult } from "./counter-rules.ts";
import type { CounterCommand, LimiterCommand } from "../commands/limiter-command.ts";
import {
  packLimiterResult,
  packResetAllResult,
  packResetResult,
  packShareResult,
  type LimiterResult,
  type ResetAllResult,
  type ResetResult,
  type ShareResult,
} from "../commands/limiter-result.ts";
import { RATE_LIMIT_PAGE_KEYS, RATE_LIMIT_FULL_RETRY_MS } from "../limits.ts";
import type { FeatureMachine, RecordContext } from "../../../core/kv/state/feature-machine.ts";
import { assert } from "../../../core/assert.ts";
import { localUserOf, type Caller } from "../../../core/kv/auth/caller.ts";
import { userHashOf, type SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";

const COUNTER_SPACE: SpaceKind = {
  name: "rate-limit counters",
  types: [COUNTERS.headType, COUNTERS.entryType],
  minShare: 1 / 64,
};

/** One per state machine. In its methods, `nowMs` is on the window clock. */
export class LimiterMachine implements FeatureMachine<LimiterCommand> {
  readonly recordTypes: readonly number[] = COUNTER_SPACE.types;
  readonly spaceKinds: readonly SpaceKind[] = [COUNTER_SPACE];
  readonly counters: ExpiringEntries;
  readonly data: MvccStore;
  readonly #context: RecordContext;
  readonly #records: UnversionedStore;

  constructor(context: RecordContext) {
    this.#context = context;
    this.data = context.data;
    this.#records = context.data.unversioned;
    this.counters = new ExpiringEntries(this.#records, COUNTERS);
  }

  apply(prefix: Uint8Array, command: LimiterCommand): void {
    const context = this.#context;
    const nowMs = context.windowMs;
    switch (command.kind) {
      case "takeShare":
        return context.respond(true, packShareResult(this.#takeShare(prefix, command.key, nowMs)));
      case "reset":
        return context.respond(true, packResetResult(this.#reset(prefix, command.key, nowMs)));
      case "resetAll":
        return context.respond(true, packResetAllResult(this.#resetAll(prefix, nowMs)));
      default: {
        const result = this.#run(prefix, command, nowMs, context.caller);
        if (context.wantsResult) context.respond(true, packLimiterResult(result));
      }
    }
  }

  onTimer(ref: RecordRef): void {
    this.counters.onTimer(ref, this.#context.windowMs);
  }

  #run(prefix: Uint8Array, command: CounterCommand, nowMs: number, caller: Caller | undefined): LimiterResult {
    const { counters } = this;
    const ref = counters.find(prefix, command.key);
    const counter = this.liveCounter(ref, nowMs);
    const decision = decide(counter, command, nowMs);
    const changed = decision.counter;
    assert(decision.waitMs >= 0, "a wait is never negative");
    assert(decision.outcome === "done" || changed === counter, "a denied command changes nothing");
    if (changed === undefined || changed === counter) return toResult(decision, counter?.id ?? 0, nowMs);
    assert(counter !== undefined || "maxKeys" in command, "only a command that is subject to maxKeys creates a counter");
    if (ref === 0 && !this.#hasCapacity(prefix, command, caller)) {
      // An expired counter may still take up space until its timer fires.
      counters.deleteFirst(prefix, 1, nowMs, nowMs);
      if (!this.#hasCapacity(prefix, command, caller)) return this.#full(prefix, nowMs);
    }
    return toResult(decision, this.#save(prefix, command.key, ref, changed), nowMs);
  }

  #takeShare(prefix: Uint8Array, key: Uint8Array, nowMs: number): ShareResult {
    const ref = this.counters.find(prefix, key);
    const counter = this.liveCounter(ref, nowMs);
    const shared = issueShare(counter, nowMs);
    if (shared !== undefined) this.#save(prefix, key, ref, shared);
    const { windowId, used, resetAfterMs } = toResult({ outcome: "done", counter, waitMs: 0 }, counter?.id ?? 0, nowMs);
    return { windowId, used, resetAfterMs, shareNumber: shared?.shares ?? 0 };
  }

  #reset(prefix: Uint8Array, key: Uint8Array, nowMs: number): ResetResult {
    const ref = this.counters.find(prefix, key);
    const wasAbsent = this.liveCounter(ref, nowMs) === undefined;
    if (ref !== 0) this.counters.delete(prefix, ref);
    return { wasAbsent };
  }

  #resetAll(prefix: Uint8Array, nowMs: number): ResetAllResult {
    const keys = this.counters.deleteFirst(prefix, RATE_LIMIT_PAGE_KEYS, Number.POSITIVE_INFINITY, nowMs);
    return { keys, hasMore: this.counters.listOf(prefix) !== NO_LIST };
  }

  /** Returns what apply() would, without writing. Unlike there, "get" also reports whether the limiter is full. */
  preview(prefix: Uint8Array, command: CounterCommand, nowMs: number, caller: Caller | undefined): LimiterResult {
    const ref = this.counters.find(prefix, command.key);
    const decision = decide(this.liveCounter(ref, nowMs), command, nowMs);
    const needsCapacity = ref === 0 && decision.outcome === "done" && !this.#hasCapacity(prefix, command, caller);
    if (needsCapacity && this.#records.firstRank(this.counters.listOf(prefix)) > nowMs) return this.#full(prefix, nowMs);
    return toResult(decision, decision.counter?.id ?? 0, nowMs);
  }

  liveCounter(ref: RecordRef, nowMs: number): Counter | undefined {
    if (ref === 0) return undefined;
    const counter = decodeCounterRecord(this.#records.read(ref));
    assert(counter !== undefined, "a record with a counter's key is a well-formed counter");
    return deadlineOf(counter) > nowMs ? counter : undefined;
  }

  /** Returns the counter's ID. */
  #save(prefix: Uint8Array, key: Uint8Array, ref: RecordRef, counter: Counter): number {
    const records = this.#records;
    assertInRange(counter);
    const deadline = deadlineOf(counter);
    const header = ref === 0 ? undefined : records.header(ref);
    const scheduled = header === undefined || deadline < header.rank ? this.counters.schedule(prefix, deadline) : NO_LIST;
    const list = header?.list ?? scheduled;
    assert(list !== NO_LIST, "every counter is in its limiter's list, or it would never expire");
    assert(counter.id === 0 || counter.id === header?.tiebreak, "a window keeps its ID, and a new one gets a higher ID");
    const id = counter.id || records.sequence + 1;
    const userHash = header?.userHash ?? userHashOf(this.#context.caller);
    const value = encodeCounterRecord(counter, list, id, userHash);
    if (ref === 0) records.put(recordKey(prefix, COUNTERS.entryTag, key), value);
    else records.replace(ref, value);
    return id;
  }

  #hasCapacity(prefix: Uint8Array, command: CounterCommand, caller: Caller | undefined): boolean {
    if (!("maxKeys" in command)) return true;
    const { data } = this;
    const list = this.counters.listOf(prefix);
    if (this.#records.countOf(list) >= command.maxKeys) return false;
    const keys = list === NO_LIST ? 2 : 1;
    const bytes = keys * (prefix.length + 2) + command.key.length + COUNTER_VALUE_BYTES + (keys - 1) * HEADER_BYTES;
    const growthBytes = keys * recordBytes(0, 0) + bytes;
    // A limiter may be as large as the space that would remain available, so a flooded one stops at half of the space.
    const maxBytes = data.budget.availableBytes(COUNTER_SPACE, userHashOf(caller)) - growthBytes;
    if (this.#records.bytesOf(list) + growthBytes > maxBytes) return false;
    if (!data.usageCounters.isActive) return true;
    return data.checkUsageGrowth(recordKey(prefix, COUNTERS.headTag), { keys, bytes }, localUserOf(caller)) === undefined;
  }

  /** Returns a limiter's size, and the size at which it is full for the creator of a recent counter. */
  usageOf(prefix: Uint8Array): Readonly<Record<"bytes" | "maxBytes", number>> | undefined {
    const list = this.counters.listOf(prefix);
    const recent = list === NO_LIST ? 0 : this.#records.last(list);
    if (recent === 0) return undefined;
    const bytes = this.#records.bytesOf(list);
    return {
      bytes,
      maxBytes: (bytes + this.data.budget.availableBytes(COUNTER_SPACE, this.#records.header(recent).userHash)) / 2,
    };
  }

  #full(prefix: Uint8Array, nowMs: number): LimiterResult {
    const freedAt = this.#records.firstRank(this.counters.listOf(prefix));
    const waitMs = freedAt === Number.POSITIVE_INFINITY ? RATE_LIMIT_FULL_RETRY_MS : Math.max(1, freedAt - nowMs);
    return { outcome: "full", windowId: 0, used: 0, resetAfterMs: 0, waitMs };
  }
}

/** A restore would reject a counter that violates this. */
function assertInRange(counter: Counter): void {
  if (counter.kind === "window") {
    assert(Number.isSafeInteger(counter.used), "a window's count saturates before it becomes inexact");
    assert(counter.shares >= 0 && counter.shares <= WINDOW_SHARES_MAX, "a window issues a limited number of shares");
  } else {
    assert(counter.debt >= 0 && counter.debt <= DEBT_MAX, "a bucket never holds more than its burst, and its debt saturates");
    assert(counter.max > 0 && counter.windowMs > 0, "a bucket refills");
  }
}
