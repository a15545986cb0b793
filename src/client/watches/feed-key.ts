/** Identifies the watches that can share a feed (feed.ts). */
import { mapKey } from "../../core/bytes.ts";
import type { Call } from "../../protocol/call-table.ts";

type KeyFields = Pick<Call<"watch">, "interval" | "fromRevision" | "prevKv" | "only" | "ifCompacted" | "progressMs">;

/** Returns the same key for all watch requests that one feed can serve. */
export function feedKey({ interval: { start, end }, fromRevision, prevKv, only, ifCompacted, progressMs }: KeyFields): string {
  const flags = Number(prevKv) | (only === "puts" ? 2 : 0) | (only === "deletes" ? 4 : 0) | (ifCompacted === "reset" ? 8 : 0);
  // join() creates one flat string, whereas a concatenation would retain its parts.
  return [flags, fromRevision, progressMs, start.length, end?.length, mapKey(start), end && mapKey(end)].join();
}
