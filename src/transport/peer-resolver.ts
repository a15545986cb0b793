/**
 * Resolves peer host names ahead of time and caches their addresses.
 *
 * All lookups use c-ares (`Resolver` from node:dns) rather than `dns.lookup`, whose calls occupy
 * libuv's thread pool and queue behind the application's work. c-ares consults neither the hosts
 * file nor search domains, so the caller supplies them as options.
 *
 * A failed lookup keeps the previous addresses, so a cluster survives a DNS outage.
 */
import { createDnsResolver, isIP } from "../host/node-builtins.ts";
import type { Clock, Timer } from "../host/time/clock.ts";
import { nextBackoff } from "../host/time/backoff.ts";
import { PEER_DNS_REFRESH_MS, PEER_DNS_RETRY_MS } from "./limits.ts";

/** Timeout of one DNS query. A failed lookup is retried with backoff. */
const PEER_DNS_TIMEOUT_MS = 2_000;
/** Queries per name server, so that one lost packet does not fail a lookup. */
const PEER_DNS_TRIES = 2;
/** Maximum number of search domains tried, each of which costs a query. */
const PEER_SEARCH_DOMAINS_MAX = 8;
/** Maximum number of IP addresses kept per host name. */
const PEER_HOST_ADDRESSES_MAX = 16;

/** Receives the addresses, or the reason why there are none. */
type DnsCallback = (addresses: readonly string[], problem: string | undefined) => void;
export type DnsQuery = (name: string, callback: DnsCallback) => void;

export interface PeerResolverOptions {
  readonly clock: Clock;
  /**
   * Returns the current contents of the hosts file. Each lookup consults it first, and queries DNS
   * only on a miss. Default: none.
   */
  readonly readHosts?: () => string;
  /**
   * Domains to append, in order, to a name that does not resolve as is. At most eight are tried.
   * Default: none.
   */
  readonly searchDomains?: readonly string[];
  /** Default: c-ares. */
  readonly query?: DnsQuery;
}

interface HostEntry {
  addresses: readonly string[];
  problem: string | undefined;
  timer: Timer | undefined;
  refCount: number;
  /** The backoff after the last of consecutive failures, or 0. */
  backoffMs: number;
  /** When the last lookup started. */
  lookedUpAt: number;
}

export class PeerResolver {
  readonly #clock: Clock;
  readonly #readHosts: () => string;
  readonly #searchDomains: readonly string[];
  readonly #query: DnsQuery;
  readonly #entries = new Map<string, HostEntry>();
  readonly #listeners = new Set<(host: string) => void>();
  /** The hosts file as last read. It is parsed again only when it changes. */
  #hosts = { text: "", names: parseHosts("") };
  #closed = false;

  constructor(options: PeerResolverOptions) {
    this.#clock = options.clock;
    this.#readHosts = options.readHosts ?? (() => "");
    this.#searchDomains = (options.searchDomains ?? []).slice(0, PEER_SEARCH_DOMAINS_MAX);
    this.#query = options.query ?? queryCares;
  }

  /**
   * Calls `listener` with each name whose addresses are resolved or change. Returns a function that
   * unsubscribes.
   */
  onChange(listener: (host: string) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Resolves the host now and periodically, until every retain() has been matched by a release(). */
  retain(host: string): void {
    if (this.#closed || isIP(host) !== 0) return;
    let entry = this.#entries.get(host);
    if (entry === undefined) {
      entry = { addresses: [], problem: "not resolved yet", timer: undefined, refCount: 0, backoffMs: 0, lookedUpAt: 0 };
      this.#entries.set(host, entry);
      this.#lookUp(host, entry);
    }
    entry.refCount += 1;
  }

  /**
   * Resolves the host again after a failed connection, since it may come back with a new address.
   * Happens at most once per PEER_DNS_RETRY_MS. A host that is unknown to DNS keeps its existing retry
   * schedule.
   */
  refresh(host: string): void {
    const entry = this.#entries.get(host);
    // No timer means that a lookup is in flight.
    if (entry?.timer === undefined || (entry.backoffMs > 0 && this.#resolveLocally(host) === undefined)) return;
    entry.timer.cancel();
    const delayMs = Math.max(0, entry.lookedUpAt + PEER_DNS_RETRY_MS - this.#clock.now());
    entry.timer = this.#clock.setTimer(delayMs, () => this.#lookUp(host, entry));
  }

  release(host: string): void {
    const entry = this.#entries.get(host);
    if (entry === undefined) return;
    entry.refCount -= 1;
    if (entry.refCount > 0) return;
    entry.timer?.cancel();
    this.#entries.delete(host);
  }

  /** Returns IP addresses, never names. The list is empty if none is known. */
  addresses(host: string): readonly string[] {
    return isIP(host) === 0 ? (this.#entries.get(host)?.addresses ?? []) : [host];
  }

  /** Returns whether a lookup of a retained host is in flight. */
  isResolving(host: string): boolean {
    return this.#entries.has(host) && this.#entries.get(host)!.timer === undefined;
  }

  /** Returns why the last lookup failed, or undefined if it succeeded. */
  problem(host: string): string | undefined {
    return this.#entries.get(host)?.problem;
  }

  /** Returns "name (reason)" for each name whose last lookup failed, even if earlier addresses are still in use. */
  failures(): readonly string[] {
    return [...this.#entries].flatMap(([host, { backoffMs, problem }]) => (backoffMs > 0 ? `${host} (${problem})` : []));
  }

  close(): void {
    this.#closed = true;
    for (const entry of this.#entries.values()) entry.timer?.cancel();
    this.#entries.clear();
    this.#listeners.clear();
  }

  /** Returns the addresses of a host that resolves without DNS, or undefined. */
  #resolveLocally(host: string): readonly string[] | undefined {
    const text = this.#readHosts();
    if (text !== this.#hosts.text) this.#hosts = { text, names: parseHosts(text) };
    return this.#hosts.names.get(host) ?? (host === "localhost" ? ["127.0.0.1"] : undefined);
  }

  #lookUp(host: string, entry: HostEntry): void {
    entry.timer = undefined;
    entry.lookedUpAt = this.#clock.now();
    const onResult: DnsCallback = (addresses, problem) => {
      if (this.#closed || this.#entries.get(host) !== entry) return;
      if (addresses.length === 0) {
        entry.problem = problem ?? "no addresses";
        entry.backoffMs = nextBackoff(entry.backoffMs, PEER_DNS_RETRY_MS, PEER_DNS_REFRESH_MS);
      } else {
        const changed =
          entry.addresses.length !== addresses.length || entry.addresses.some((address, i) => address !== addresses[i]);
        entry.addresses = addresses;
        entry.problem = undefined;
        entry.backoffMs = 0;
        if (changed) for (const listener of this.#listeners) listener(host);
      }
      entry.timer = this.#clock.setTimer(entry.backoffMs || PEER_DNS_REFRESH_MS, () => this.#lookUp(host, entry));
    };
    const local = this.#resolveLocally(host);
    if (local === undefined) this.#queryEach([host, ...this.#searchDomains.map((domain) => `${host}.${domain}`)], onResult);
    else onResult(local, undefined);
  }

  #queryEach(names: readonly string[], callback: DnsCallback): void {
    const [name, ...others] = names as [string, ...string[]];
    this.#query(name, (addresses, problem) => {
      const ips = [...new Set(addresses.filter((address) => isIP(address) !== 0))].sort().slice(0, PEER_HOST_ADDRESSES_MAX);
      if (ips.length > 0 || others.length === 0 || this.#closed) callback(ips, problem);
      else this.#queryEach(others, callback);
    });
  }
}

/** Each query uses a new resolver, so that changes to the machine's name servers take effect. */
function queryCares(name: string, callback: DnsCallback): void {
  const resolver = createDnsResolver({ timeout: PEER_DNS_TIMEOUT_MS, tries: PEER_DNS_TRIES });
  const results: string[] = [];
  let problem: string | undefined;
  let pending = 2;
  const onResult = (error: NodeJS.ErrnoException | null, addresses: readonly string[] | undefined): void => {
    if (error === null) results.push(...(addresses ?? []));
    else problem ??= error.code ?? error.message;
    pending -= 1;
    if (pending === 0) callback(results, problem);
  };
  resolver.resolve4(name, onResult);
  resolver.resolve6(name, onResult);
}

/**
 * Parses a hosts file into a map from names to addresses. A line holds an address followed by its
 * names, and `#` starts a comment. Other lines are ignored.
 */
export function parseHosts(text: string): ReadonlyMap<string, readonly string[]> {
  const names = new Map<string, string[]>();
  for (const line of text.split("\n")) {
    const [address, ...hosts] = line.replace(/#.*/, "").trim().split(/\s+/);
    if (address === undefined || isIP(address) === 0) continue;
    for (const host of hosts) {
      const addresses = names.getOrInsert(host.toLowerCase(), []);
      if (!addresses.includes(address) && addresses.length < PEER_HOST_ADDRESSES_MAX) addresses.push(address);
    }
  }
  return names;
}
