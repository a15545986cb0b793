/** The reads of a rate limiter. Queries are JSON, in which bytes are strings with one character per byte. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { splitRecordKey } from "../../../core/kv/unversioned/record-format.ts";
import { toResult } from "./counter-rules.ts";
import type { CounterCommand } from "../commands/limiter-command.ts";
import type { LimiterMachine } from "./limiter-machine.ts";
import { RATE_LIMIT_PAGE_KEYS } from "../limits.ts";
import { LIMITER_COMMAND_SET } from "../commands/limiter-codecs.generated.ts";

/** A counter's deadline and ID. */
export type CounterPosition = readonly [rank: number, tiebreak: number];

export type LimiterLookup =
  /** Returns the result that a packed command would have (limiter-result.ts). */
  | { readonly kind: "preview"; readonly command: string }
  /** Returns a CounterPage as JSON. A counter whose deadline changes between two pages can appear twice, or not at all. */
  | { readonly kind: "counters"; readonly after?: CounterPosition | undefined };

export interface CounterPage {
  readonly counters: readonly { readonly key: string; readonly used: number; readonly resetAfterMs: number }[];
  readonly next?: CounterPosition | undefined;
}

/** Returns whether a parsed query, which may come from any client, is a valid one of a rate limiter. */
export function isLimiterLookup(parsed: object): parsed is LimiterLookup {
  const query = parsed as LimiterLookup;
  if (query.kind === "preview") return typeof query.command === "string" && previewedCommand(query.command) !== undefined;
  if (query.kind !== "counters") return false;
  const { after } = query;
  return after === undefined || (Array.isArray(after) && after.length === 2 && after.every(Number.isFinite));
}

export function previewedCommand(text: string): CounterCommand | undefined {
  const command = LIMITER_COMMAND_SET.read(mapKeyToBytes(text));
  return command?.kind === "takeShare" || command?.kind === "reset" || command?.kind === "resetAll" ? undefined : command;
}

export function listCounters(
  limiters: LimiterMachine,
  prefix: Uint8Array,
  after: CounterPosition | undefined,
  nowMs: number,
): CounterPage {
  const { unversioned } = limiters.data;
  const list = limiters.counters.listOf(prefix);
  const counters = [];
  let [rank, tiebreak] = after ?? [nowMs, 0];
  for (let visited = 0, ref; (ref = unversioned.seek(list, rank, tiebreak + 1)) !== 0; visited++) {
    if (visited === RATE_LIMIT_PAGE_KEYS) return { counters, next: [rank, tiebreak] };
    ({ rank, tiebreak } = unversioned.header(ref));
    const { used, resetAfterMs } = toResult({ outcome: "done", counter: limiters.liveCounter(ref, nowMs), waitMs: 0 }, 0, nowMs);
    if (resetAfterMs > 0) counters.push({ key: mapKey(splitRecordKey(unversioned.key(ref)).name), used, resetAfterMs });
  }
  return { counters };
}
