/**
 * Each effect's name has a job queue, which provides the retries, the workers and the operator's tools. The queues are in the
 * namespace of the machine's prefix, so that its permissions and limits apply to them.
 */
import type { CloseOptions } from "../../../client/background-work.ts";
import type { Client } from "../../../client/client.ts";
import type { JobOp } from "../../../client/transaction.ts";
import { checkCallback, checkOptions, isPlainRecord } from "../../../client/validation.ts";
import type { JobPolicy, Queue, QueueWorker } from "../../queues/api.ts";
import type { EffectHandler, EffectWorkOptions } from "../api.ts";
import { EFFECT_POLICY_DEFAULT } from "../limits.ts";
import type { EffectRow } from "./effect-outbox.ts";
import { decodeData, isJsonData } from "./machine-values.ts";

/** A job's data is the payload itself if JSON represents it, and otherwise an object with only this property. */
const ENCODED = "~encoded";
const KNOWN_WORK: ReadonlySet<string> = new Set(["id", "concurrency", "leaseTtlMs", "maxAppLagMs", "onError", "signal"]);
const KNOWN_POLICY: ReadonlySet<string> = new Set(["maxAttempts", "backoff", "attemptTimeoutMs", "maxStalls"]);
/** An effect that has used up its attempts waits for an operator, for as long as there is space. */
const KEEP_FAILED = { maxCount: Number.POSITIVE_INFINITY, maxAgeMs: Number.POSITIVE_INFINITY };

const isEncoded = (data: unknown): data is Record<typeof ENCODED, string> => isPlainRecord(data) && ENCODED in data;

export class EffectQueues {
  readonly #client: Pick<Client, "queue">;
  readonly #defaults: JobPolicy;
  readonly #queues = new Map<string, Queue>();
  #workers: QueueWorker[] = [];

  /** Throws INVALID_ARGUMENT. */
  constructor(client: Pick<Client, "queue">, effects: Iterable<string>, policy: JobPolicy = {}) {
    checkOptions(policy, KNOWN_POLICY, "effectPolicy");
    const { maxAttempts = EFFECT_POLICY_DEFAULT.maxAttempts, attemptTimeoutMs = EFFECT_POLICY_DEFAULT.attemptTimeoutMs } = policy;
    this.#client = client;
    this.#defaults = { ...policy, maxAttempts, attemptTimeoutMs };
    for (const effect of effects) this.#queueOf(effect);
  }

  #queueOf(effect: string): Queue {
    const options = { defaults: this.#defaults, keepFailed: KEEP_FAILED };
    return this.#queues.getOrInsertComputed(effect, () => this.#client.queue(effect, options));
  }

  toJobOp(effect: string, [, , payload, uuid]: EffectRow): JobOp {
    const json = isJsonData(payload) ? decodeData(payload) : undefined;
    const data = json === undefined || isEncoded(json) ? { [ENCODED]: payload } : json;
    return this.#queueOf(effect).addOp(data, { id: uuid });
  }

  work(effect: string, options: EffectWorkOptions, handler: EffectHandler): QueueWorker {
    checkOptions(options, KNOWN_WORK, "options");
    checkCallback(handler, "handler");
    const worker = this.#queueOf(effect).work(options, async ({ id, data, attempt }, { signal, disableRetries }) => {
      await handler(isEncoded(data) ? decodeData(data[ENCODED]) : data, { effectId: id, attempt, signal, disableRetries });
    });
    this.#workers = [...this.#workers.filter(({ state }) => state !== "closed"), worker];
    return worker;
  }

  /** Returns undefined if there is no worker to wait for. */
  closeWorkers(options: CloseOptions): Promise<unknown> | undefined {
    const open = this.#workers.filter(({ state }) => state !== "closed");
    return open.length === 0 ? undefined : Promise.all(open.map((worker) => worker.close(options)));
  }
}
