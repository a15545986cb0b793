/** Sends listings and the commands of locks. See the InternalCalls interface. */
import { countingPutPermissions } from "../../core/kv/commands/command-permissions.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import { EngineError } from "../../errors.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import type { Tracing } from "../../host/tracing.ts";
import { ANY_STALENESS } from "../../protocol/messages.ts";
import type { ListingQuery, ListingResult } from "../../core/listings.ts";
import type { SenderContext } from "../calls/client-context.ts";
import { toKey, toValue } from "../calls/arguments.ts";
import { withDeniedKeys } from "../calls/auth-errors.ts";
import type { CallOptions, LeaseId, Revision, Value } from "../kv.ts";
import type { LeasedKey, InternalCalls, ListingReadOptions, Placement } from "../internal-calls.ts";
import { traceCall, type Propagate } from "../traced-operations.ts";
import { LocalChannelCalls } from "../../features/channels/client/local-channel-calls.ts";
import { LocalLimiterCalls } from "../../features/rate-limits/client/local-limiter-calls.ts";
import { LocalQueueCalls } from "../../features/queues/client/local-queue-calls.ts";
import { LocalWebSessionCalls } from "../../features/web-sessions/client/local-web-session-calls.ts";

function readWasDeleted({ deleted }: ResultReader): boolean {
  return deleted > 0;
}

function readPlacement({ revision, counter }: ResultReader): Placement {
  return { revision, keysAhead: counter };
}

export class LocalInternalCalls implements InternalCalls {
  readonly queues: LocalQueueCalls;
  readonly limiters: LocalLimiterCalls;
  readonly webSessions: LocalWebSessionCalls;
  readonly channels: LocalChannelCalls;
  readonly putCandidate: InternalCalls["putCandidate"];
  readonly deleteCandidate: InternalCalls["deleteCandidate"];
  readonly #context: SenderContext;

  constructor(context: SenderContext, tracing?: Tracing, propagate?: Propagate) {
    this.#context = context;
    this.putCandidate = traceCall("put", this.#putCandidate.bind(this), tracing, propagate);
    this.deleteCandidate = traceCall("delete", this.#deleteCandidate.bind(this), tracing, propagate);
    this.queues = new LocalQueueCalls(context);
    this.limiters = new LocalLimiterCalls(context);
    this.webSessions = new LocalWebSessionCalls(context);
    this.channels = new LocalChannelCalls(context.calls);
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

  #putCandidate(key: string, value: Value, lease: LeaseId, timeoutMs: number): Promise<Placement> {
    const enrichError = (error: EngineError): EngineError =>
      withDeniedKeys(error, () => countingPutPermissions(Buffer.from(key), lease));
    const placement = this.#context.command(
      { signal: undefined, timeoutMs: Math.min(timeoutMs, Number.MAX_SAFE_INTEGER), enrichError },
      (batch) => batch.countingPut(toKey(key), toValue(value), lease),
      readPlacement,
    );
    this.#context.calls.onCostlyWork(1);
    return placement;
  }

  #deleteCandidate(key: string, createRevision: Revision, lease: LeaseId, timeoutMs: number): Promise<boolean> {
    const wasHeld = this.#context.command(
      { signal: undefined, timeoutMs },
      (batch) => batch.deleteIfHeld(toKey(key), createRevision, lease),
      readWasDeleted,
    );
    this.#context.calls.onCostlyWork(1);
    return wasHeld;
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
