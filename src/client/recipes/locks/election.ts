/** Leader election: a lock whose holder publishes a value. See the Election interface. */
import { EngineError } from "../../../errors.ts";
import { toBytes } from "../../calls/arguments.ts";
import { checkOptions, followSignal } from "../../checks.ts";
import type { KeyValue, ReadOptions, Revision } from "../../kv.ts";
import type { CampaignOptions, Election, Leadership } from "../../lock.ts";
import type { WatchEvent } from "../../watch.ts";
import { Ending } from "../ending.ts";
import { closedError, isOutage, OUTAGE_PAUSE_MS } from "../failures.ts";
import type { Scope } from "../scope.ts";
import { isCandidate, readHolder } from "./candidates.ts";
import { HeldLeadership } from "./held-lock.ts";
import { checkWords, toLockRequest } from "./lock-request.ts";
import { acquire, LOCK_OPTIONS, patienceOf } from "./locks.ts";

const KNOWN_CAMPAIGN: ReadonlySet<string> = new Set([...LOCK_OPTIONS, "value"]);
const KNOWN_LEADER: ReadonlySet<string> = new Set([
  "signal",
  "timeoutMs",
  "consistency",
  "revision",
  "minRevision",
  "stalenessMsMax",
]);

export class NamedElection implements Election {
  readonly #scope: Scope;
  readonly #name: string;

  constructor(scope: Scope, name: string) {
    checkWords(name, "name");
    this.#scope = scope;
    this.#name = name;
  }

  async campaign(options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions(options, KNOWN_CAMPAIGN, "options");
    const request = toLockRequest(this.#name, options);
    // Copy the value, because it is written again if the candidate requeues.
    const value = options.value === undefined ? request.value : new Uint8Array(toBytes(options.value, "value"));
    const patience = patienceOf(options, Number.POSITIVE_INFINITY);
    return new HeldLeadership((await acquire(this.#scope, { ...request, what: "leadership", value }, patience))!);
  }

  async leader(options: ReadOptions = {}): Promise<KeyValue | undefined> {
    checkOptions(options, KNOWN_LEADER, "options");
    return (await readHolder(this.#scope.client, this.#name, options)).holder;
  }

  observe(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterableIterator<KeyValue | undefined> {
    const ending = new Ending();
    const leaders = this.#leaders(ending, followSignal(options));
    return {
      next: () => leaders.next(),
      return: () => {
        // The generator would otherwise wait for the next change before returning.
        ending.end(() => closedError("observer"));
        return leaders.return();
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  async *#leaders(ending: Ending, signal: AbortSignal | undefined): AsyncGenerator<KeyValue | undefined, void> {
    const { client, host } = this.#scope;
    const owned = { close: async (): Promise<void> => ending.end(() => closedError("observer")) };
    this.#scope.own(owned);
    ending.onEnd(ending.endOnAbort(signal));
    ending.onEnd(() => this.#scope.forget(owned));
    let shown: Revision | undefined = -1;
    while (!ending.isOver()) {
      try {
        const { holder, revision } = await ending.race(readHolder(client, this.#name));
        if (holder?.modRevision !== shown) yield holder;
        shown = holder?.modRevision;
        await this.#awaitChange(ending, holder, revision);
      } catch (error) {
        if (ending.isOver()) return;
        if (!isOutage(error) && !EngineError.is(error, "COMPACTED")) {
          await owned.close();
          throw error;
        }
        await ending.sleep(host.clock, OUTAGE_PAUSE_MS);
      }
    }
  }

  #awaitChange(ending: Ending, holder: KeyValue | undefined, revision: Revision): Promise<void> {
    const name = this.#name;
    const isChange = (event: WatchEvent): boolean =>
      holder !== undefined || (event.kind === "put" && isCandidate(name, event.kv));
    const watch = this.#scope.client.watch(holder?.key ?? { prefix: `${name}/` }, { fromRevision: revision + 1, progressMs: 0 });
    return ending.read(watch, (batch) => batch.kind === "events" && batch.events.some(isChange));
  }
}
