/** The addresses that a client may dial: the configured endpoints and those discovered from members. */
import { isLoopback, isWildcard } from "../../host/address.ts";
import type { NodeStatus } from "../../node/context/boundary.ts";
import { parseEndpoint, type EndpointAddress } from "../../rpc/grpc/address.ts";

/** Maximum number of discovered addresses. */
const DISCOVERED_MAX = 64;

export class Addresses {
  readonly #given: readonly string[];
  readonly #needsTls: boolean;
  readonly #isLocal: boolean;
  #discovered: readonly string[] = [];

  /** Every address in `given` has a scheme. `hasCredentials` means that a password or token is sent. */
  constructor(given: readonly string[], hasCredentials: boolean) {
    const places = given.map((address) => parseEndpoint(address, false));
    this.#given = given;
    // Like TLS, a Unix socket cannot be eavesdropped on.
    this.#needsTls = places.some(({ isTls, path }) => isTls || (hasCredentials && path !== undefined));
    this.#isLocal = places.some(({ host, path }) => path !== undefined || isLoopback(host));
  }

  /** The configured addresses come first, and are never dropped. */
  get all(): readonly string[] {
    return [...new Set([...this.#given, ...this.#discovered])];
  }

  isGiven(address: string): boolean {
    return this.#given.includes(address);
  }

  /** Replaces the discovered addresses. */
  learn(addresses: readonly string[]): void {
    this.#discovered = this.#usable(addresses);
  }

  /** Returns the leader's addresses, unless the leader is the reporting member itself. */
  ofOtherLeader({ leader, memberId, members }: NodeStatus): readonly string[] {
    return leader === memberId ? [] : this.#usable(members.members.find(({ id }) => id === leader)?.clientAddresses ?? []);
  }

  #usable(addresses: readonly string[]): readonly string[] {
    return addresses.filter((address) => this.#isUsable(address)).slice(0, DISCOVERED_MAX);
  }

  #isUsable(address: string): boolean {
    let place: EndpointAddress;
    try {
      place = parseEndpoint(address, false);
    } catch {
      return false;
    }
    if (this.#needsTls && !place.isTls) return false;
    // A local address advertised by a remote member would reach an unrelated process on this
    // machine.
    return place.path === undefined && !isWildcard(place.host) && (this.#isLocal || !isLoopback(place.host));
  }
}
