/**
 * A budget shared by unauthenticated clients. It never rejects a new holder, because whoever filled
 * it first could then lock everyone else out. Instead it evicts the oldest holder on the connection
 * with the highest usage, within the network source with the highest usage, so a flood displaces
 * only itself.
 */

/** One holder's part of a FairShare. Both methods do nothing after a release or an eviction. */
export interface Share {
  /** May evict any holder, including this one, before it returns. */
  grow(amount: number): void;
  release(): void;
}

interface Holder {
  amount: number;
  readonly evict: () => void;
}

/** Members are kept in order of arrival. */
interface Usage<Key, Member> {
  amount: number;
  readonly members: Map<Key, Member>;
}

type Connection = Usage<Holder, Share>;

export class FairShare {
  readonly #capacity: number;
  readonly #sources = new Map<string, Usage<object, Connection>>();
  #amount = 0;

  constructor(max: number) {
    this.#capacity = max;
  }

  get amount(): number {
    return this.#amount;
  }

  /** Adds a holder with an empty share. `evict` must free what it holds; its share is already released by then. */
  add(address: string, connectionKey: object, evict: () => void): Share {
    const sourceKey = networkSource(address);
    const source = this.#sources.get(sourceKey) ?? { amount: 0, members: new Map() };
    const connection: Connection = source.members.get(connectionKey) ?? { amount: 0, members: new Map() };
    const holder = { amount: 0, evict };
    const adjustAmount = (amount: number): void => {
      for (const level of [holder, connection, source]) level.amount += amount;
      this.#amount += amount;
    };
    const share: Share = {
      grow: (amount) => {
        if (!connection.members.has(holder)) return;
        adjustAmount(amount);
        while (this.#amount > this.#capacity) this.#evict();
      },
      release: () => {
        if (!connection.members.delete(holder)) return;
        adjustAmount(-holder.amount);
        if (connection.members.size === 0) source.members.delete(connectionKey);
        if (source.members.size === 0) this.#sources.delete(sourceKey);
      },
    };
    this.#sources.set(sourceKey, source);
    source.members.set(connectionKey, connection);
    connection.members.set(holder, share);
    return share;
  }

  #evict(): void {
    const [holder, share] = largest(largest(this.#sources).members).members.entries().next().value!;
    share.release();
    holder.evict();
  }
}

/** Ties go to the oldest. */
function largest<T extends { readonly amount: number }>(usages: ReadonlyMap<unknown, T>): T {
  let best: T | undefined;
  for (const usage of usages.values()) if (best === undefined || usage.amount > best.amount) best = usage;
  return best!;
}

/** Returns the unit of fairness for an address. An IPv6 host can pick any address in its /64, so that is one source. */
export function networkSource(address: string): string {
  if (!address.includes(":")) return address;
  if (address.includes(".")) return address.slice(address.lastIndexOf(":") + 1);
  const [head = [], tail = []] = address.split("::").map((part) => (part === "" ? [] : part.split(":")));
  const zeros = Array.from({ length: Math.max(0, 8 - head.length - tail.length) }, () => "0");
  return [...head, ...zeros, ...tail].slice(0, 4).join(":");
}
