/** Serves the lookups of machines' logs, and parks the long polls of the processes that have applied all entries. */
import { ByteWriter, mapKey } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { FeatureLookups, LookupContext, LookupWait, LookupWaits } from "../../../node/feature-hooks.ts";
import type { Call } from "../../../protocol/call-table.ts";
import type { CallId } from "../../../protocol/messages.ts";
import { isLogLookup, LOG_HEAD, LOG_PAGE, type LogLookup } from "../commands/log-queries.ts";
import { MACHINE_POLL_SCAN_INTERVAL_MS } from "../limits.ts";

export class LogLookups implements FeatureLookups<LogLookup>, LookupWaits<LogLookup> {
  readonly waits: LookupWaits<LogLookup> = this;
  readonly accepts: (query: object) => boolean = isLogLookup;
  deadline: number = Number.POSITIVE_INFINITY;
  readonly #context: LookupContext;
  readonly #writer = new ByteWriter(1_024, true);
  readonly #byCall = new Map<CallId, LookupWait<LogLookup>>();
  readonly #byPrefix = new Map<string, Set<LookupWait<LogLookup>>>();

  constructor(context: LookupContext) {
    this.#context = context;
  }

  onMachine({ features }: KvMachine): void {
    features.machineLogs.onAppended = (prefix) => {
      if (this.count > 0) for (const wait of this.#byPrefix.get(mapKey(prefix)) ?? []) this.#end(wait);
    };
  }

  read({ key }: Call<"lookup">, query: LogLookup): Uint8Array {
    const { machineLogs } = this.#context.machine.features;
    const writer = this.#writer;
    writer.length = 0;
    if (query.kind === "machineHead") LOG_HEAD.write(writer, machineLogs.headOf(key, query.countAfter));
    else LOG_PAGE.write(writer, machineLogs.pageOf(key, query));
    return writer.written().slice();
  }

  get count(): number {
    return this.#byCall.size;
  }

  mustWait({ key }: Call<"lookup">, query: LogLookup): boolean {
    if (query.kind !== "machineEntries") return false;
    const { isLost, lastRevision } = this.#context.machine.features.machineLogs.pageOf(key, query, 0);
    return !isLost && lastRevision <= query.after;
  }

  add(wait: LookupWait<LogLookup>): void {
    this.#byCall.set(wait.call.call, wait);
    this.#byPrefix.getOrInsertComputed(mapKey(wait.call.key), () => new Set()).add(wait);
    this.deadline = Math.min(this.deadline, wait.waitUntil);
  }

  step(now: number): void {
    if (now < this.deadline) return;
    let next = Number.POSITIVE_INFINITY;
    for (const wait of this.#byCall.values()) {
      if (wait.waitUntil <= now) this.#end(wait);
      else next = Math.min(next, wait.waitUntil);
    }
    this.deadline = Math.max(next, now + MACHINE_POLL_SCAN_INTERVAL_MS);
  }

  #end(wait: LookupWait<LogLookup>): void {
    this.cancel(wait.call.call);
    this.#context.resume(wait);
  }

  cancel(call: CallId): void {
    const wait = this.#byCall.get(call);
    if (wait === undefined) return;
    const prefix = mapKey(wait.call.key);
    const waits = this.#byPrefix.get(prefix)!;
    this.#byCall.delete(call);
    if (waits.delete(wait) && waits.size === 0) this.#byPrefix.delete(prefix);
  }

  clear(): LookupWait<LogLookup>[] {
    const waits = [...this.#byCall.values()];
    this.#byCall.clear();
    this.#byPrefix.clear();
    this.deadline = Number.POSITIVE_INFINITY;
    return waits;
  }
}
