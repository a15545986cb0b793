/**
 * The network between the members of a cluster that has faults. There are two kinds: Linux's own
 * (namespace-network.ts), and a proxy that works on every machine (proxy-network.ts).
 */
import type { EngineOptions } from "d-engine";

export type NetworkKind = "namespaces" | "proxy";

/** Says what happens to the bytes that one member sends to another. */
export type LinkFault =
  /** They do not arrive until the link heals. Nobody is told, as when a cable is pulled. */
  | { readonly kind: "held" }
  /** Connections end, and new ones are refused. */
  | { readonly kind: "cut" }
  | { readonly kind: "slow"; readonly delayMs: number };

/** One direction of a link, by the names of the members. */
export type LinkDirection = readonly [from: string, to: string];

/** Says where a member is in the network, and how its process gets there. */
export interface NetworkPlace {
  readonly peer: NonNullable<EngineOptions["peer"]> & { readonly listen: string };
  /** Where the member serves etcd's clients. Faults of the network do not concern them. */
  readonly clientAddress: string;
  /** The words before the command that starts the member. */
  readonly launcher: readonly string[];
  /** The ports that the member dials instead of those of the others. */
  readonly routes: Readonly<Record<string, number>>;
}

export interface ChaosNetwork {
  placeOf(name: string): NetworkPlace;
  /** Gives these directions a fault while `meanwhile` runs. There is one such fault at a time. */
  withFault(fault: LinkFault, directions: readonly LinkDirection[], meanwhile: () => Promise<void>): Promise<void>;
  /** Ends all connections between members, as when a router has forgotten them. */
  reset(): Promise<void>;
  close(): Promise<void>;
}
