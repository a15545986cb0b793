/** The addresses that a client may dial: the configured endpoints and those discovered from members. */
import { isLoopback, isWildcard } from "../../host/network/address.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import { parseEndpoint } from "../../rpc/grpc/address.ts";
import { bestEffort } from "../../host/best-effort.ts";

/** Maximum number of endpoints discovered from the membership; the same as the number that may be configured. */
const DISCOVERED_ENDPOINTS_MAX = 64;

export class EndpointList {
  readonly #configured: readonly string[];
  readonly #needsTls: boolean;
  readonly #isLocal: boolean;
  #discovered: readonly string[] = [];

  /** Every address in `configured` has a scheme. `hasCredentials` means that a password or token is sent. */
  constructor(configured: readonly string[], hasCredentials: boolean) {
    const endpoints = configured.map((address) => parseEndpoint(address, false));
    this.#configured = configured;
    // Like TLS, a Unix socket cannot be eavesdropped on.
    this.#needsTls = endpoints.some(({ isTls, path }) => isTls || (hasCredentials && path !== undefined));
    this.#isLocal = endpoints.some(({ host, path }) => path !== undefined || isLoopback(host));
  }

  /** The configured addresses come first, and are never dropped. */
  get all(): readonly string[] {
    return [...new Set([...this.#configured, ...this.#discovered])];
  }

  isConfigured(address: string): boolean {
    return this.#configured.includes(address);
  }

  setDiscovered(addresses: readonly string[]): void {
    this.#discovered = this.#filterUsable(addresses);
  }

  /** Returns the leader's addresses, unless the leader is the reporting member itself. */
  getLeaderAddresses({ leader, memberId, members }: NodeStatus): readonly string[] {
    return leader === memberId ? [] : this.#filterUsable(members.members.find(({ id }) => id === leader)?.clientAddresses ?? []);
  }

  #filterUsable(addresses: readonly string[]): readonly string[] {
    return addresses.filter((address) => this.#isUsable(address)).slice(0, DISCOVERED_ENDPOINTS_MAX);
  }

  #isUsable(address: string): boolean {
    const endpoint = bestEffort(() => parseEndpoint(address, false));
    if (endpoint === undefined || (this.#needsTls && !endpoint.isTls)) return false;
    // A local address advertised by a remote member would reach an unrelated process on this
    // machine.
    return endpoint.path === undefined && !isWildcard(endpoint.host) && (this.#isLocal || !isLoopback(endpoint.host));
  }
}
