/** A reference model of rate limiters. It keeps plain objects, and drains its buckets one millisecond at a time. */
import type { Count, LimiterCommand, Take } from "../commands/limiter-command.ts";
import type { LimiterOutcome, LimiterResult } from "../commands/limiter-result.ts";
import { textOf } from "../../../core/kv/test/model.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";

interface ModelWindow {
  used: number;
  endsAt: number;
  blockEndsAt?: number | undefined;
  shares?: number;
}

/** A token is `windowMs` parts, and `max` parts return per millisecond. */
interface ModelBucket {
  missingParts: number;
  readonly max: number;
  readonly windowMs: number;
}

type ModelCounter = ModelWindow | ModelBucket;
/** The model predicts the encoding, which the results of all commands share (limiter-result.ts). */
type ModelResult = Omit<LimiterResult, "windowId">;

export class LimiterModel {
  readonly #limiters = new Map<string, Map<string, ModelCounter>>();
  #nowMs = 0;

  get lastDeadline(): number {
    return Math.max(0, ...[...this.#limiters.values()].flatMap((keys) => [...keys.values()].map((each) => this.#goneAt(each))));
  }

  run(owner: string, command: LimiterCommand, nowMs: number): ModelResult {
    this.#advance(nowMs);
    const keys = this.#limiters.get(owner) ?? new Map<string, ModelCounter>();
    this.#limiters.set(owner, keys);
    const key = textOf(command.key);
    const nothing = { used: 0, resetAfterMs: 0, waitMs: 0 };
    if (command.kind === "reset") return { ...nothing, outcome: keys.delete(key) ? "done" : "denied" };
    if (command.kind === "resetAll") {
      this.#limiters.delete(owner);
      return { ...nothing, outcome: "done", used: keys.size };
    }
    const old = keys.get(key);
    const [outcome, counter, waitMs] = this.#decide(old && { ...old }, command);
    if (counter === undefined) return { ...nothing, outcome, waitMs };
    if (old === undefined && "maxKeys" in command && keys.size >= command.maxKeys)
      return { ...nothing, outcome: "full", waitMs: Math.min(...[...keys.values()].map((each) => this.#goneAt(each))) - nowMs };
    keys.set(key, counter);
    const resetAfterMs = Math.max(0, ("used" in counter ? counter.endsAt : this.#goneAt(counter)) - nowMs);
    const used = "used" in counter ? counter.used : Math.ceil(counter.missingParts / counter.windowMs);
    return { outcome, used: resetAfterMs === 0 ? 0 : used, resetAfterMs, waitMs };
  }

  #advance(nowMs: number): void {
    const elapsedMs = nowMs - this.#nowMs;
    this.#nowMs = nowMs;
    for (const keys of this.#limiters.values()) {
      for (const [key, counter] of keys) {
        if ("max" in counter)
          for (let ms = 0; ms < elapsedMs && counter.missingParts > 0; ms++) counter.missingParts -= counter.max;
        if (this.#goneAt(counter) <= nowMs) keys.delete(key);
      }
    }
  }

  #goneAt(counter: ModelCounter): number {
    return "used" in counter
      ? (counter.blockEndsAt ?? counter.endsAt)
      : this.#nowMs + Math.ceil(counter.missingParts / counter.max);
  }

  #decide(
    counter: ModelCounter | undefined,
    command: Exclude<LimiterCommand, { kind: "reset" | "resetAll" }>,
  ): [LimiterOutcome, ModelCounter | undefined, number] {
    const nowMs = this.#nowMs;
    const window = counter !== undefined && "used" in counter ? counter : undefined;
    const open = window !== undefined && window.endsAt > nowMs ? window : undefined;
    if (command.kind === "take") return this.#take(counter, command);
    if (command.kind === "takeShare") {
      if (open === undefined || open.blockEndsAt !== undefined || open.shares === 32) return ["denied", counter, 0];
      open.shares = (open.shares ?? 0) + 1;
      return ["done", open, open.shares];
    }
    if (command.kind === "consume") {
      const bucket = counter !== undefined && "max" in counter ? counter : undefined;
      const next = open ?? {
        used: bucket ? Math.ceil(bucket.missingParts / bucket.windowMs) : 0,
        endsAt: nowMs + command.windowMs,
      };
      if (next.used + command.cost > command.max)
        return ["denied", counter, (bucket ? this.#goneAt(bucket) : next.endsAt) - nowMs];
      return ["done", { ...next, used: next.used + command.cost }, 0];
    }
    let next = counter;
    if (command.kind === "set") next = { used: command.used, endsAt: nowMs + command.windowMs };
    else if (command.kind === "count") next = this.#count(open, window?.blockEndsAt, command);
    else if (command.kind === "refund" && counter !== undefined) {
      if ("max" in counter) counter.missingParts = Math.max(0, counter.missingParts - command.amount * counter.windowMs);
      else if (open !== undefined && open.used > 0) open.used = Math.max(0, open.used - command.amount);
    }
    return ["done", next, next !== undefined && "used" in next ? (next.blockEndsAt ?? nowMs) - nowMs : 0];
  }

  #count(open: ModelWindow | undefined, blockEndsAt: number | undefined, command: Count): ModelWindow {
    const { cost, max, windowMs, penalty } = command;
    const nowMs = this.#nowMs;
    const isFresh = open === undefined || (command.restartsIfUnused && open.used === 0);
    const window = isFresh ? { used: 0, endsAt: nowMs + windowMs, blockEndsAt, shares: open?.shares ?? 0 } : open;
    window.used += cost;
    if (window.used <= max) return window;
    if (penalty === "block") window.blockEndsAt ??= nowMs + command.blockMs;
    if (penalty === "extend") window.endsAt = nowMs + windowMs;
    if (penalty === "backoff")
      window.endsAt = nowMs + Math.min(windowMs * 2 ** (window.used - max - 1), RATE_LIMIT_WINDOW_MS_MAX);
    return window;
  }

  #take(counter: ModelCounter | undefined, command: Take): [LimiterOutcome, ModelCounter | undefined, number] {
    const { cost, max, windowMs, maxBurst } = command;
    if (cost > maxBurst) return ["denied", counter, windowMs];
    let missing = 0;
    if (counter !== undefined && "max" in counter) missing = Math.ceil((counter.missingParts * windowMs) / counter.windowMs);
    else if (counter !== undefined && counter.endsAt > this.#nowMs) missing = Math.max(0, counter.used) * windowMs;
    const missingParts = missing + cost * windowMs;
    let waitMs = 0;
    while (missingParts - waitMs * max > maxBurst * windowMs) waitMs++;
    return waitMs > command.maxWaitMs ? ["denied", counter, waitMs] : ["done", { missingParts, max, windowMs }, waitMs];
  }
}
