/** Leader election: a lock whose holder publishes a value. See the Election interface. */
import { EngineError } from "../../../errors.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import { checkOptions, checkSubscribeOptions, optionsOrCallback, checkNonEmptyString } from "../../../client/validation.ts";
import type { KeyValue, ReadOptions, Revision } from "../../../client/kv.ts";
import type { CampaignOptions, Election, Leadership } from "../api.ts";
import type { WatchEvent } from "../../../client/watch.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError, isOutage } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { isCandidate, readHolder } from "./lock-keys.ts";
import { HeldLeadership } from "./held-lock.ts";
import { toLockRequest } from "./lock-request.ts";
import { acquire, ACQUIRE_OPTIONS, toWaitOptions } from "./locks.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { READ_OPTIONS } from "../../../client/calls/client-context.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";

const KNOWN_CAMPAIGN: ReadonlySet<string> = new Set([...ACQUIRE_OPTIONS, "value"]);

export class NamedElection implements Election {
  readonly #scope: Scope;
  readonly #name: string;

  constructor(scope: Scope, name: string) {
    checkNonEmptyString(name, "name");
    this.#scope = scope;
    this.#name = name;
  }

  async campaign(options: CampaignOptions = {}, extra?: unknown): Promise<Leadership> {
    checkOptions(optionsOrCallback(options, extra), KNOWN_CAMPAIGN, "options");
    const request = toLockRequest(this.#name, options, this.#scope.host);
    // Copy the value, because it is written again if the candidate requeues.
    const value = options.value === undefined ? request.value : new Uint8Array(toBytes(options.value, "value"));
    const waitOptions = toWaitOptions(options, Number.POSITIVE_INFINITY);
    const acquiring = acquire(this.#scope, { ...request, resource: "leadership", kind: "election", value }, waitOptions);
    return new HeldLeadership((await this.#scope.awaitStart(acquiring))!);
  }

  async leader(options: ReadOptions = {}): Promise<KeyValue | undefined> {
    checkOptions(options, READ_OPTIONS, "options");
    return (await readHolder(this.#scope.client, this.#name, options)).holder;
  }

  watchLeader(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterableIterator<KeyValue | undefined> {
    const cancellation = new Cancellation();
    const leaders = this.#leaders(cancellation, checkSubscribeOptions(options));
    return closingIterator(leaders, () => cancellation.cancel(() => closedError("observer")));
  }

  async *#leaders(cancellation: Cancellation, signal: AbortSignal | undefined): AsyncGenerator<KeyValue | undefined, void> {
    const { client, host } = this.#scope;
    this.#scope.registerWait(cancellation, signal);
    let lastYielded: Revision | undefined = -1;
    while (!cancellation.isCancelled()) {
      try {
        const { holder, revision } = await cancellation.race(readHolder(client, this.#name));
        if (holder?.modRevision !== lastYielded) yield holder;
        lastYielded = holder?.modRevision;
        await this.#awaitChange(cancellation, holder, revision);
      } catch (error) {
        if (cancellation.isCancelled()) break;
        if (!isOutage(error) && !EngineError.is(error, "COMPACTED")) {
          cancellation.cancel(() => closedError("observer"));
          throw error;
        }
        await cancellation.sleep(host.clock, OUTAGE_RETRY_DELAY_MS);
      }
    }
    if (cancellation.reason?.code === "ABORTED") cancellation.throwIfCancelled();
  }

  #awaitChange(cancellation: Cancellation, holder: KeyValue | undefined, revision: Revision): Promise<void> {
    const name = this.#name;
    const isChange = (event: WatchEvent): boolean =>
      holder !== undefined || (event.kind === "put" && isCandidate(name, event.kv));
    const watch = this.#scope.client.watch(holder?.key ?? { prefix: `${name}/` }, { fromRevision: revision + 1, progressMs: 0 });
    return cancellation.consumeWatch(watch, (batch) => batch.kind === "events" && batch.events.some(isChange));
  }
}
