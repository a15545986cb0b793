/** Warns that a cache evicts entries, because an application that comes from a Redis with `noeviction` may rely on them. */
import { decodeText } from "../../../host/text.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import { CACHES_PREFIX, EVICTION_WARNING_INTERVAL_MS } from "../limits.ts";

/** An older entry is being replayed, and has been reported before. */
const ENTRY_AGE_MS_MAX = 60_000;
/** At most this many caches are named per interval. */
const WARNED_CACHES_MAX = 20;
const ADVICE =
  "store what must last with put() and ttlMs, which is never evicted, " +
  "or raise limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES)";

export class EvictionLog {
  readonly #context: LookupContext;
  readonly #warned = new Set<string>();
  #intervalEndsAt = 0;

  constructor(context: LookupContext) {
    this.#context = context;
  }

  onEvicted(prefix: Uint8Array): void {
    const context = this.#context;
    const now = context.clockMs();
    if (now - context.machine.clockMs > ENTRY_AGE_MS_MAX) return;
    if (now >= this.#intervalEndsAt) {
      this.#intervalEndsAt = now + EVICTION_WARNING_INTERVAL_MS;
      this.#warned.clear();
    }
    const name = decodeText(prefix)?.replace(CACHES_PREFIX, "").slice(0, -1) ?? "";
    if (this.#warned.has(name) || this.#warned.size === WARNED_CACHES_MAX) return;
    this.#warned.add(name);
    const message = `cache ${JSON.stringify(name)} evicts entries before their TTL, because the caches are full`;
    context.log({ level: "warn", message, fields: { reason: ADVICE }, isRoutine: true, isUrgent: true });
  }
}
