/** Sends the commands and lookups of queues. See the QueueCalls interface. */
import { mapKey } from "../../../core/bytes.ts";
import { queuePermissions } from "../../../core/kv/commands/command-permissions.ts";
import { isWideQueueCommand } from "../../../core/kv/commands/wide-commands.ts";
import { readExchangeResult, type ExchangeResult } from "../commands/exchange-result.ts";
import { packQueueCommand, type Exchange, type QueueCommand } from "../commands/queue-command.ts";
import {
  decodeFoundJobs,
  type FoundJob,
  type FoundJobs,
  type QueueLookup,
  type WorkerState,
} from "../state/queue-lookups.ts";
import type { QueueListing, QueueListingItems } from "../state/queue-listings.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import type { ResultReader } from "../../../core/kv/results/result.ts";
import { EngineError } from "../../../errors.ts";
import { dateOf } from "../../../host/clock.ts";
import { decodeJson, decodeText } from "../../../host/text.ts";
import { withDeniedKeys } from "../../../client/calls/auth-errors.ts";
import type { SenderContext } from "../../../client/calls/client-context.ts";
import { withQueueName } from "./queue-errors.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { toQueueCounts, type LongPollOptions, type QueueAddress, type QueueCalls } from "./queue-calls.ts";
import type { QueueActivity, QueueCounts } from "../api.ts";
import type { AddResult, JobOp } from "../../../client/transaction.ts";
import { lookUp, malformedLookupError } from "../../../client/data/lookups.ts";

const readSucceeded = (result: ResultReader): boolean => result.succeeded;

export class LocalQueueCalls implements QueueCalls {
  readonly #context: SenderContext;

  constructor(context: SenderContext) {
    this.#context = context;
  }

  run(queue: QueueAddress, command: QueueCommand, options?: CallOptions): Promise<boolean> {
    return this.#send(queue, command, options, readSucceeded);
  }

  add(queue: QueueAddress, id: string, command: QueueCommand, options?: CallOptions): Promise<AddResult> {
    return this.#send(queue, command, options, (result) => {
      return result.succeeded ? { id, added: true } : { id: decodeText(result.body()) || id, added: false };
    });
  }

  exchange(queue: QueueAddress, exchange: Exchange): Promise<ExchangeResult> {
    const { lease, serial, settlements, maxJobs, maxBytes, wantsSuspect } = exchange;
    return this.#send(
      queue,
      { kind: "exchange", lease, serial, settlements, maxJobs, maxBytes, wantsSuspect },
      undefined,
      (reader) => {
        const result = reader.truncated ? undefined : readExchangeResult(reader.body());
        if (result?.settled.length === exchange.settlements.length) return result;
        const details = { limit: "responseBytes", max: exchange.maxBytes, retryAfterMs: 0 };
        throw new EngineError("OVERLOADED", "the claimed jobs could not be returned", details, { mayHaveApplied: true });
      },
    );
  }

  toOp({ key }: QueueAddress, id: string, command: QueueCommand): JobOp {
    return { id, job: { key, command: packQueueCommand(command).slice() } };
  }

  async counts({ key }: QueueAddress, options?: CallOptions): Promise<QueueCounts> {
    return toQueueCounts(await this.#lookUpJson(key, { kind: "counts" }, options));
  }

  async settings({ key }: QueueAddress, options?: CallOptions): Promise<StoredSettings> {
    const stored = await this.#lookUpJson<object>(key, { kind: "settings" }, options);
    const settings = Object.entries(stored).map(([name, value]: [string, unknown]) => [name, value ?? Number.POSITIVE_INFINITY]);
    return Object.fromEntries(settings) as StoredSettings;
  }

  async getJob(
    { key }: QueueAddress,
    id: Uint8Array,
    options?: CallOptions | LongPollOptions,
    version?: number,
  ): Promise<FoundJob | undefined> {
    const result = await lookUp(this.#context, key, { kind: "job", id: mapKey(id), version }, options);
    return (decodeFoundJobs(result) ?? malformedLookupError()).jobs[0];
  }

  async listJobs({ key }: QueueAddress, query: Parameters<QueueCalls["listJobs"]>[1], options: CallOptions): Promise<FoundJobs> {
    return decodeFoundJobs(await lookUp(this.#context, key, { kind: "jobs", ...query }, options)) ?? malformedLookupError();
  }

  list<Kind extends keyof QueueListingItems>(
    { key }: QueueAddress,
    query: { readonly kind: Kind },
    options: CallOptions,
  ): Promise<QueueListing<Kind>> {
    return this.#lookUpJson(key, query, options);
  }

  async activity({ key }: QueueAddress, options?: CallOptions): Promise<QueueActivity> {
    const { intervalMs, intervals } = await this.#lookUpJson<QueueActivity>(key, { kind: "activity" }, options);
    return { intervalMs, intervals: intervals.map((each) => ({ ...each, startedAt: dateOf(Number(each.startedAt)) })) };
  }

  async waitForJobs({ key }: QueueAddress, query: QueueLookup, options: LongPollOptions): Promise<boolean> {
    return (await this.#lookUpJson<unknown[]>(key, query, options))[0] === true;
  }

  waitForWorker({ key }: QueueAddress, query: QueueLookup, options: CallOptions | LongPollOptions): Promise<WorkerState> {
    return this.#lookUpJson(key, query, options);
  }

  async #lookUpJson<T>(key: Uint8Array, query: object, options: CallOptions | LongPollOptions | undefined): Promise<T> {
    return (decodeJson(await lookUp(this.#context, key, query, options)) as T | undefined) ?? malformedLookupError();
  }

  #send<T>(
    { key }: QueueAddress,
    command: QueueCommand,
    options: CallOptions | undefined,
    read: (result: ResultReader) => T,
  ): Promise<T> {
    const context = this.#context;
    try {
      const signal = options?.signal;
      const enrichError = (error: EngineError): EngineError =>
        withDeniedKeys(withQueueName(error, [key]), () => queuePermissions(key, command));
      const result = context.command(
        { signal, timeoutMs: context.timeout(options?.timeoutMs, signal), enrichError },
        (batch) => batch.queue(key, packQueueCommand(command), isWideQueueCommand(command)),
        read,
      );
      if (command.kind === "exchange") context.calls.onCostlyWork(command.settlements.length);
      else if (command.kind === "add") context.calls.onCostlyWork(1);
      return result;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }
}
