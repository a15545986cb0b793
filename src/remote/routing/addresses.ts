/** The addresses that a client may dial: those that it was given, and those that members have told. */
import { isLoopback, isWildcard } from "../../host/address.ts";
import type { NodeStatus } from "../../node/context/boundary.ts";
import { parseEndpoint, type EndpointAddress } from "../../rpc/grpc/address.ts";

/** A client remembers at most this many addresses of members. */
const DISCOVERED_MAX = 64;

export class Addresses {
  readonly #given: readonly string[];
  readonly #needsTls: boolean;
  readonly #isLocal: boolean;
  #discovered: readonly string[] = [];

  /** Each of `given` has a scheme. `hasCredentials` says that a password or a token is sent. */
  constructor(given: readonly string[], hasCredentials: boolean) {
    const places = given.map((address) => parseEndpoint(address, false));
    this.#given = given;
    // Nobody can listen in on a Unix socket either.
    this.#needsTls = places.some(({ isTls, path }) => isTls || (hasCredentials && path !== undefined));
    this.#isLocal = places.some(({ host, path }) => path !== undefined || isLoopback(host));
  }

  /** The given addresses come first, and are never forgotten. */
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

  /** Returns the addresses of the leader, if that is another member than the one that tells. */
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
    // Such an address of a member on another machine leads to a stranger on this one.
    return place.path === undefined && !isWildcard(place.host) && (this.#isLocal || !isLoopback(place.host));
  }
}
