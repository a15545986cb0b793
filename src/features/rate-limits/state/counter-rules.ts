/** What each command does to one key's counter. These functions are pure, so a member can also preview a command. */
import {
  DEBT_MAX,
  deadlineOf,
  WINDOW_SHARES_MAX,
  type BucketCounter,
  type Counter,
  type WindowCounter,
} from "./counter-records.ts";
import type { Consume, Count, CounterCommand, Take } from "../commands/limiter-command.ts";
import type { LimiterOutcome, LimiterResult } from "../commands/limiter-result.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";

export interface Decision {
  readonly outcome: LimiterOutcome;
  /** It is the same object as before if the command changes nothing. */
  readonly counter: Counter | undefined;
  readonly waitMs: number;
}

/**
 * `counter` is undefined if the key has none, or it has expired. A hit converts a counter of the other algorithm, so that
 * callers which disagree, as during a deployment, cannot reset it for each other.
 */
export function decide(counter: Counter | undefined, command: CounterCommand, nowMs: number): Decision {
  switch (command.kind) {
    case "consume":
      return consume(counter, command, nowMs);
    case "take":
      return take(counter, command, nowMs);
    case "count":
      return done(count(counter, command, nowMs), nowMs);
    case "set":
      return done(createWindow(undefined, command.used, nowMs + command.windowMs, 0), nowMs);
    case "get":
      return done(counter, nowMs);
    case "refund":
      return done(counter && refund(counter, command.amount, nowMs), nowMs);
    case "report": {
      const open = openWindow(counter, nowMs);
      if (open?.id !== command.windowId) return done(counter, nowMs);
      return done({ ...open, used: Math.min(open.used + command.cost, Number.MAX_SAFE_INTEGER) }, nowMs);
    }
  }
}

/** Returns the window with one more of its shares issued, or undefined if it has none to issue. */
export function issueShare(counter: Counter | undefined, nowMs: number): WindowCounter | undefined {
  const open = openWindow(counter, nowMs);
  if (open === undefined || open.shares === WINDOW_SHARES_MAX || open.blockedUntil > 0) return undefined;
  return { ...open, shares: open.shares + 1 };
}

/** `id` is that of the counter, which a new one does not have yet. */
export function toResult({ outcome, counter, waitMs }: Decision, id: number, nowMs: number): LimiterResult {
  const endsAt = counter === undefined ? 0 : counter.kind === "window" ? counter.endsAt : deadlineOf(counter);
  if (counter === undefined || endsAt <= nowMs) return { outcome, windowId: 0, used: 0, resetAfterMs: 0, waitMs };
  const used = counter.kind === "window" ? counter.used : tokensOwed(counter, nowMs);
  return { outcome, windowId: id, used, resetAfterMs: endsAt - nowMs, waitMs };
}

/** Returns how long a hit that brings the count to `used` holds its window open, or 0 if it does not. */
export function extensionMs({ penalty, max, windowMs }: Pick<Count, "penalty" | "max" | "windowMs">, used: number): number {
  if (used <= max || (penalty !== "extend" && penalty !== "backoff")) return 0;
  let ms = windowMs;
  if (penalty === "backoff") for (let hits = max + 1; hits < used && ms < RATE_LIMIT_WINDOW_MS_MAX; hits++) ms *= 2;
  return Math.min(ms, RATE_LIMIT_WINDOW_MS_MAX);
}

function consume(counter: Counter | undefined, { cost, max, windowMs }: Consume, nowMs: number): Decision {
  const open = openWindow(counter, nowMs);
  const bucket = counter?.kind === "bucket" ? counter : undefined;
  const used = (bucket === undefined ? (open?.used ?? 0) : tokensOwed(bucket, nowMs)) + cost;
  const endsAt = open?.endsAt ?? nowMs + windowMs;
  if (used > max) return { outcome: "denied", counter, waitMs: (bucket === undefined ? endsAt : deadlineOf(bucket)) - nowMs };
  return { outcome: "done", counter: createWindow(open, used, endsAt, open?.blockedUntil ?? 0), waitMs: 0 };
}

function count(counter: Counter | undefined, command: Count, nowMs: number): WindowCounter {
  const open = openWindow(counter, nowMs);
  const hasBatch = command.batchId === (open?.id ?? 0);
  const before = (open?.used ?? 0) + (hasBatch ? command.batchCost : 0);
  const used = Math.max(Number.MIN_SAFE_INTEGER, Math.min(before + command.cost, Number.MAX_SAFE_INTEGER));
  let endsAt = Math.max(open?.endsAt ?? 0, hasBatch ? nowMs + command.batchHoldMs : 0);
  const extendedMs = extensionMs(command, used);
  if (extendedMs > 0) endsAt = nowMs + extendedMs;
  else if (endsAt <= nowMs || (command.restartsIfUnused && before === 0)) endsAt = nowMs + command.windowMs;
  let blockedUntil = counter?.kind === "window" ? counter.blockedUntil : 0;
  if (command.penalty === "block" && used > command.max && blockedUntil === 0 && command.blockMs > 0)
    blockedUntil = nowMs + command.blockMs;
  return createWindow(open, used, endsAt, blockedUntil);
}

function take(counter: Counter | undefined, { cost, max, windowMs, maxBurst, maxWaitMs }: Take, nowMs: number): Decision {
  if (cost > maxBurst) return { outcome: "denied", counter, waitMs: windowMs };
  const bucket = counter?.kind === "bucket" ? counter : undefined;
  let owed = bucket === undefined ? Math.max(0, openWindow(counter, nowMs)?.used ?? 0) * windowMs : debtAt(bucket, nowMs);
  if (bucket !== undefined && bucket.windowMs !== windowMs) owed = Math.ceil((owed * windowMs) / bucket.windowMs);
  const debt = Math.min(owed + cost * windowMs, DEBT_MAX);
  const waitMs = Math.max(0, Math.ceil((debt - maxBurst * windowMs) / max));
  if (waitMs > maxWaitMs) return { outcome: "denied", counter, waitMs };
  return { outcome: "done", counter: { kind: "bucket", id: bucket?.id ?? 0, debt, updatedAt: nowMs, max, windowMs }, waitMs };
}

function refund(counter: Counter, amount: number, nowMs: number): Counter {
  if (counter.kind === "bucket")
    return { ...counter, debt: Math.max(0, debtAt(counter, nowMs) - amount * counter.windowMs), updatedAt: nowMs };
  return counter.endsAt <= nowMs || counter.used <= 0 ? counter : { ...counter, used: Math.max(0, counter.used - amount) };
}

function done(counter: Counter | undefined, nowMs: number): Decision {
  return { outcome: "done", counter, waitMs: counter?.kind === "window" ? Math.max(0, counter.blockedUntil - nowMs) : 0 };
}

function openWindow(counter: Counter | undefined, nowMs: number): WindowCounter | undefined {
  return counter?.kind === "window" && counter.endsAt > nowMs ? counter : undefined;
}

/** Continues the `open` window, or starts one. */
function createWindow(open: WindowCounter | undefined, used: number, endsAt: number, blockedUntil: number): WindowCounter {
  return { kind: "window", id: open?.id ?? 0, used, endsAt, blockedUntil, shares: open?.shares ?? 0 };
}

function tokensOwed(bucket: BucketCounter, nowMs: number): number {
  return Math.ceil(debtAt(bucket, nowMs) / bucket.windowMs);
}

function debtAt({ debt, updatedAt, max }: BucketCounter, nowMs: number): number {
  return Math.max(0, debt - Math.max(0, nowMs - updatedAt) * max);
}
