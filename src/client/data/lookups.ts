/** Reads unversioned records. */
import { EngineError } from "../../errors.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { withUnrefTimers } from "../../host/clock.ts";
import { encodeJson } from "../../host/text.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { CallOptions } from "../kv.ts";

/** Interval at which a caller polls for a change while its member has no capacity for another long poll. */
const LOOKUP_POLL_INTERVAL_MS = 1_000;

/**
 * Sends a linearizable lookup for the owner `key`. With `waitMs`, the node may wait that long for the query's condition.
 * If it has no capacity for another long poll, the lookup is made after a short delay instead.
 */
export async function lookUp(
  context: SenderContext,
  key: Uint8Array,
  query: object,
  { signal, timeoutMs: callTimeoutMs, waitMs = 0 }: CallOptions & { readonly waitMs?: number } = {},
): Promise<Uint8Array> {
  const timeoutMs = Math.min(Number.MAX_SAFE_INTEGER, context.timeout(callTimeoutMs, signal) + waitMs);
  const { call, reply } = context.calls.request<"listing">(timeoutMs, (id) => {
    return {
      kind: "lookup",
      call: id,
      key,
      query: encodeJson(query),
      waitMs,
      consistency: "linearizable",
      minRevision: 0,
      timeoutMs,
    };
  });
  try {
    return (await context.cancellable(signal, call, reply)).result;
  } catch (error) {
    if (waitMs === 0 || !EngineError.is(error, "OVERLOADED")) throw error;
  }
  const delay = new Cancellation();
  const undo = delay.cancelOnAbort(signal);
  await delay.sleep(withUnrefTimers(context.clock), LOOKUP_POLL_INTERVAL_MS);
  undo();
  return await lookUp(context, key, query, { signal, timeoutMs: callTimeoutMs });
}

export function malformedLookupError(): never {
  throw new EngineError("UNSUPPORTED", "the member returned a malformed result", { feature: "lookup", server: "member" });
}

export function missingResultError(whose: string): never {
  const details = { limit: "responseBytes", max: 0, retryAfterMs: 0 };
  throw new EngineError("OVERLOADED", `${whose} result could not be returned`, details, { mayHaveApplied: true });
}
