/**
 * This member's client addresses, combined across all of the engine's servers and passed to the
 * node, which advertises them to the cluster. They are retained when the last server closes,
 * because a member that is down will come back at the same addresses.
 */
import { CLIENT_ADDRESSES_MAX } from "../core/limits.ts";
import { isClientAddress } from "../node/frames/cluster-frames.ts";
import type { Calls } from "../client/calls/calls.ts";

export { CLIENT_ADDRESSES_MAX } from "../core/limits.ts";
export { CLIENT_ADDRESS_BYTES_MAX } from "../node/limits.ts";
export { isClientAddress } from "../node/frames/cluster-frames.ts";

/** One per engine. */
export class ClientAddresses {
  readonly #calls: Calls;
  /** One list per open server. */
  readonly #lists = new Set<readonly string[]>();

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Adds a server's valid addresses, and returns a function that removes them. */
  add(addresses: readonly string[]): () => void {
    const list = addresses.filter(isClientAddress);
    this.#lists.add(list);
    this.#advertise();
    return () => {
      if (this.#lists.delete(list) && this.#lists.size > 0) this.#advertise();
    };
  }

  #advertise(): void {
    const clientAddresses = [...new Set([...this.#lists].flat())].slice(0, CLIENT_ADDRESSES_MAX);
    this.#calls.send({ kind: "announce", clientAddresses });
  }
}
