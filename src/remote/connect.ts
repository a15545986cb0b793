import type { Client } from "../client/client.ts";
import type { ConnectOptions } from "./options.ts";

/**
 * Connects to a cluster of d-engine or of etcd, for a process that is no member of it. A text stands
 * for one endpoint. The client keeps the process running until it is closed.
 *
 * Resolves when a member has answered, even if that has no leader. Rejects with INVALID_ARGUMENT,
 * with UNAUTHENTICATED, or with UNAVAILABLE if none has answered within `connectTimeoutMs`.
 */
export async function connect(options: ConnectOptions | string): Promise<Client> {
  // An application that only embeds an engine does not load HTTP/2 and gRPC.
  const { connectOverNetwork } = await import("./network-client.ts");
  return await connectOverNetwork(options);
}
