/** Sends the commands and lookups of rate limiters. See the LimiterCalls interface. */
import { mapKey } from "../../../core/bytes.ts";
import { limiterPermissions } from "../../../core/kv/commands/command-permissions.ts";
import { packLimiterCommand, type CounterCommand, type LimiterCommand } from "../commands/limiter-command.ts";
import type { CounterPage, CounterPosition } from "../state/limiter-lookups.ts";
import { readLimiterResultAt, type LimiterResult } from "../commands/limiter-result.ts";
import type { EngineError } from "../../../errors.ts";
import { decodeJson } from "../../../host/text.ts";
import { withDeniedKeys } from "../../../client/calls/auth-errors.ts";
import type { SenderContext } from "../../../client/calls/client-context.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { LimiterCalls } from "./limiter-calls.ts";
import { lookUp, malformedLookupError, missingResultError } from "../../../client/data/lookups.ts";

export class LocalLimiterCalls implements LimiterCalls {
  readonly #context: SenderContext;

  constructor(context: SenderContext) {
    this.#context = context;
  }

  run<T>(
    prefix: Uint8Array,
    command: LimiterCommand,
    { signal, timeoutMs }: CallOptions,
    read: (result: LimiterResult) => T,
  ): Promise<T> {
    const context = this.#context;
    const enrichError = (error: EngineError): EngineError =>
      withDeniedKeys(error, () => limiterPermissions(prefix, command.kind));
    return context.command(
      { signal, timeoutMs: context.timeout(timeoutMs, signal), enrichError },
      (batch) => batch.rateLimit(prefix, packLimiterCommand(command)),
      (reader) => read(reader.decodeBody(readLimiterResultAt) ?? missingResultError("the rate limiter's")),
    );
  }

  async preview(prefix: Uint8Array, command: CounterCommand, { signal, timeoutMs }: CallOptions): Promise<LimiterResult> {
    const query = { kind: "preview", command: mapKey(packLimiterCommand(command)) };
    const bytes = await lookUp(this.#context, prefix, query, { signal, timeoutMs });
    return readLimiterResultAt(new DataView(bytes.buffer), bytes.byteOffset, bytes.length) ?? malformedLookupError();
  }

  async listCounters(prefix: Uint8Array, after: CounterPosition | undefined, options: CallOptions): Promise<CounterPage> {
    const page = decodeJson(await lookUp(this.#context, prefix, { kind: "counters", after }, options)) as CounterPage | undefined;
    return Array.isArray(page?.counters) ? page : malformedLookupError();
  }
}
