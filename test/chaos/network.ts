/**
 * The network between the members of a chaos cluster. There are two implementations: Linux
 * namespaces (namespace-network.ts) and a portable proxy (proxy-network.ts).
 */
import type { EngineOptions } from "d-engine";

export type NetworkKind = "namespaces" | "proxy";

/** What happens to the traffic from one member to another. */
export type PeerNetworkFault =
  /** Traffic is silently withheld until the link heals, as if a cable were pulled. */
  | { readonly kind: "held" }
  /** Existing connections are closed and new ones are refused. */
  | { readonly kind: "cut" }
  | { readonly kind: "slow"; readonly delayMs: number };

/** One direction of a link, by member name. */
export type TrafficDirection = readonly [from: string, to: string];

/** A member's addresses in the network, and how to launch its process there. */
export interface NetworkEndpoint {
  readonly peer: NonNullable<EngineOptions["peer"]> & { readonly listen: string };
  /** Listen address for etcd clients, which network faults do not affect. */
  readonly clientAddress: string;
  /** Prefix for the command that starts the member. */
  readonly launcher: readonly string[];
  /** The ports that the member dials in place of its peers' real ports. */
  readonly routes: Readonly<Record<string, number>>;
}

export interface ChaosNetwork {
  endpointOf(name: string): NetworkEndpoint;
  /** Injects a fault in these directions while `during` runs. Only one is active at a time. */
  withFault(fault: PeerNetworkFault, directions: readonly TrafficDirection[], during: () => Promise<void>): Promise<void>;
  /** Resets all peer connections, as if a router had lost its connection state. */
  reset(): Promise<void>;
  close(): Promise<void>;
}
