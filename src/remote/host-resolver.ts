/**
 * Resolves the host names of a remote client, independently of its connection attempts. A lookup
 * that outlasts an attempt serves the next one, and the last known addresses are used while DNS is
 * slow or down.
 *
 * Unlike members (transport/peer-resolver.ts), a client uses the system resolver, so that names
 * resolve as they do in the rest of the application. That takes a thread of libuv's pool, so each
 * name has at most one lookup in flight.
 */
// oxlint-disable-next-line no-restricted-imports -- see above
import { isIP } from "node:net";
import { loadDns } from "../host/node-builtins.ts";
import { raceTimer, type Clock } from "../host/time/clock.ts";
import { DNS_LOOKUP_INTERVAL_MS_MIN } from "./limits.ts";

/** With earlier addresses to fall back on, a connection attempt waits only this long for a lookup. */
const DNS_FRESH_WAIT_MS = 100;
/** Maximum number of cached host names: twice the number of configured and discovered endpoints. */
const DNS_CACHE_NAMES_MAX = 256;
/** Maximum number of IP addresses cached per host name. Further records are ignored. */
const DNS_ADDRESSES_PER_NAME_MAX = 16;

/** Resolves with the IP addresses of a host, or rejects. */
export type Lookup = (host: string) => Promise<readonly string[]>;

async function systemLookup(host: string): Promise<readonly string[]> {
  const dns = loadDns();
  // oxlint-disable-next-line no-restricted-globals -- the hints of net.connect() depend on the platform
  const hints = process.platform === "win32" ? 0 : dns.ADDRCONFIG;
  return (await dns.promises.lookup(host, { all: true, hints })).map(({ address }) => address);
}

interface HostEntry {
  addresses: readonly string[];
  error?: unknown;
  pending?: Promise<void> | undefined;
  nextLookupAt: number;
  /** How many times the addresses have been returned. Used to rotate them. */
  uses: number;
}

export class HostResolver {
  readonly #clock: Clock;
  readonly #lookup: Lookup;
  readonly #cache = new Map<string, HostEntry>();

  constructor(clock: Clock, lookup: Lookup = systemLookup) {
    this.#clock = clock;
    this.#lookup = lookup;
  }

  /** Resolves when the host has been looked up, successfully or not. */
  async prefetch(host: string): Promise<void> {
    if (isHostName(host)) await this.#refresh(host).pending;
  }

  /**
   * Resolves with the addresses of a name, or with undefined for anything else. Each call starts
   * with the next address, so that one unhealthy server behind a name does not hide the others.
   * Rejects with the resolver's error if the name has never had an address.
   */
  async resolve(host: string): Promise<readonly string[] | undefined> {
    if (!isHostName(host)) return undefined;
    const entry = this.#refresh(host);
    const { pending } = entry;
    if (pending !== undefined)
      await (entry.addresses.length === 0 ? pending : raceTimer(this.#clock, DNS_FRESH_WAIT_MS, pending));
    const { addresses, error } = entry;
    if (addresses.length === 0) throw error;
    const first = entry.uses++ % addresses.length;
    return [...addresses.slice(first), ...addresses.slice(0, first)];
  }

  #refresh(host: string): HostEntry {
    const entry = this.#cache.get(host) ?? { addresses: [], nextLookupAt: -Infinity, uses: 0 };
    this.#cache.delete(host);
    this.#cache.set(host, entry);
    if (this.#cache.size > DNS_CACHE_NAMES_MAX) this.#cache.delete(this.#cache.keys().next().value!);
    if (this.#clock.now() >= entry.nextLookupAt)
      entry.pending ??= this.#lookUp(host, entry).finally(() => (entry.pending = undefined));
    return entry;
  }

  async #lookUp(host: string, entry: HostEntry): Promise<void> {
    const startedAt = this.#clock.now();
    try {
      const resolved = await this.#lookup(host);
      // Keep the existing order if the set is unchanged, or round-robin DNS could cancel out the
      // rotation in resolve().
      const isSame = resolved.length === entry.addresses.length && resolved.every((address) => entry.addresses.includes(address));
      if (!isSame) entry.addresses = resolved.slice(0, DNS_ADDRESSES_PER_NAME_MAX);
    } catch (error) {
      entry.error = error;
    }
    const now = this.#clock.now();
    entry.nextLookupAt = now + Math.max(DNS_LOOKUP_INTERVAL_MS_MIN, now - startedAt);
  }
}

/** The host of a Unix socket is empty. */
function isHostName(host: string): boolean {
  return host !== "" && isIP(host) === 0;
}
