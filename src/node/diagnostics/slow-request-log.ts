/** Logs slow requests at a limited rate, and retains the latest. */
import type { EncodedSlowRequest } from "../../protocol/diagnostics-messages.ts";
import type { NodeContext } from "../context/node-context.ts";

/** Slow requests logged per window. One that is twice as slow as all of those is logged too, so the worst are never hidden. */
export const SLOW_REQUESTS_PER_WINDOW = 5;
const SLOW_REQUEST_WINDOW_MS = 10_000;
/** Slow requests that a member retains. A full report stays under 500 KB. */
const SLOW_REQUESTS_MAX = 100;

export class SlowRequestLog {
  /** Oldest first. */
  readonly recent: EncodedSlowRequest[] = [];
  /** Number of slow batches, including the suppressed ones. */
  total = 0;
  readonly #post: NodeContext["post"];
  #windowEndsAt = Number.NEGATIVE_INFINITY;
  #loggedInWindow = 0;
  #slowestInWindowMs = 0;
  /** Suppressed since the last record, and since the last log message. */
  #unrecorded = 0;
  #unlogged = 0;

  constructor(post: NodeContext["post"]) {
    this.#post = post;
  }

  /** `describe` is called only if the request is not suppressed. */
  add(durationMs: number, now: number, describe: () => Omit<EncodedSlowRequest, "suppressed">): void {
    this.total++;
    if (now >= this.#windowEndsAt) {
      this.#windowEndsAt = now + SLOW_REQUEST_WINDOW_MS;
      this.#loggedInWindow = 0;
      this.#slowestInWindowMs = 0;
    }
    if (this.#loggedInWindow >= SLOW_REQUESTS_PER_WINDOW && durationMs <= 2 * this.#slowestInWindowMs) {
      this.#unrecorded++;
      this.#unlogged++;
      return;
    }
    this.#loggedInWindow++;
    this.#slowestInWindowMs = Math.max(this.#slowestInWindowMs, durationMs);
    const request = describe();
    if (this.recent.push({ ...request, suppressed: this.#unrecorded }) > SLOW_REQUESTS_MAX) this.recent.shift();
    const entries = Object.entries({ ...request, recordedAtMs: undefined, suppressed: this.#unlogged || undefined });
    const fields = Object.fromEntries(entries.filter(([, value]) => value !== undefined)) as Record<string, string | number>;
    this.#unrecorded = 0;
    this.#unlogged = 0;
    this.#post({ kind: "log", level: "warn", message: "slow request", fields, isRoutine: true });
  }

  /** Logs how many requests were suppressed at the end of a burst. */
  flush(now: number): void {
    if (this.#unlogged === 0 || now < this.#windowEndsAt) return;
    const fields = { suppressed: this.#unlogged };
    this.#unlogged = 0;
    this.#post({ kind: "log", level: "warn", message: "more slow requests were not logged", fields, isRoutine: true });
  }
}
