/** The commands and lookups that the rate limiters are built on. Not part of the public API. */
import type { CounterCommand, LimiterCommand } from "../commands/limiter-command.ts";
import type { CounterPage, CounterPosition } from "../state/limiter-lookups.ts";
import type { LimiterResult } from "../commands/limiter-result.ts";
import type { CallOptions } from "../../../client/kv.ts";

export { extensionMs } from "../state/counter-rules.ts";
export { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
export type { Consume, Count, Penalty, Take } from "../commands/limiter-command.ts";
export type { CounterPosition, LimiterResult };

/** `prefix` is the limiter's, in the whole store. Lookups are linearizable. */
export interface LimiterCalls {
  /** Resolves with what `read` returns, which saves the most frequent call a promise. May throw instead of rejecting. */
  run<T>(prefix: Uint8Array, command: LimiterCommand, options: CallOptions, read: (result: LimiterResult) => T): Promise<T>;
  /** Resolves with the result that the command would have, and writes nothing. */
  preview(prefix: Uint8Array, command: CounterCommand, options: CallOptions): Promise<LimiterResult>;
  listCounters(prefix: Uint8Array, after: CounterPosition | undefined, options: CallOptions): Promise<CounterPage>;
}
