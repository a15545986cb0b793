/** One case of the conformance suite for clients (client-suite.ts). */
import type { Client } from "../client.ts";

export interface ClientCase {
  readonly name: string;
  /** etcd measures lease TTLs in seconds and does not report why a key was deleted. */
  run(client: Client, server?: "etcd"): Promise<void>;
}
