/** Sends listings and the command that drains a lease. See the InternalCalls interface. */
import { EngineError } from "../../errors.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import { ANY_STALENESS } from "../../protocol/messages.ts";
import type { ListingQuery, ListingResult } from "../../core/listings.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { CallOptions } from "../kv.ts";
import type { LeasedKey, InternalCalls, ListingReadOptions } from "../internal-calls.ts";
import { LocalLimiterCalls } from "./local-limiter-calls.ts";
import { LocalQueueCalls } from "./local-queue-calls.ts";

export class LocalInternalCalls implements InternalCalls {
  readonly queues: LocalQueueCalls;
  readonly limiters: LocalLimiterCalls;
  readonly #context: SenderContext;

  constructor(context: SenderContext) {
    this.#context = context;
    this.queues = new LocalQueueCalls(context);
    this.limiters = new LocalLimiterCalls(context);
  }

  async list<Query extends ListingQuery>(query: Query, options: ListingReadOptions): Promise<ListingResult<Query["kind"]>> {
    const context = this.#context;
    const { signal, consistency = "linearizable" } = options;
    const timeoutMs = context.timeout(options.timeoutMs, signal);
    const freshness = { consistency, minRevision: 0, maxStalenessMs: options.consistency && ANY_STALENESS } as const;
    const { call, reply } = context.calls.request<"listing">(timeoutMs, (id) => {
      return { kind: "listing", call: id, query: encodeJson(query), ...freshness, timeoutMs };
    });
    const result = decodeJson((await context.cancellable(signal, call, reply)).result) as
      | ListingResult<Query["kind"]>
      | undefined;
    if (Array.isArray(result?.items)) return result;
    throw new EngineError("UNSUPPORTED", "the member returned a malformed listing", { feature: "inspect", server: "member" });
  }

  async drainLease({ key, createRevision, lease }: LeasedKey, options: CallOptions): Promise<boolean> {
    const context = this.#context;
    const { signal } = options;
    const timeoutMs = context.timeout(options.timeoutMs, signal);
    try {
      await context.command({ signal, timeoutMs }, (batch) => batch.drainLease(lease, key, createRevision));
      return true;
    } catch (error) {
      if (EngineError.is(error, "NOT_FOUND")) return false;
      throw error;
    }
  }
}
