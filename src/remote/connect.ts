import type { ConnectOptions, RemoteClient } from "./options.ts";

/**
 * Connects to a cluster of d-engine or of etcd, for a process that is no member of it. A text stands
 * for one endpoint. The client keeps the process running until close() or unref().
 *
 * Resolves when a member has answered, even if that has no leader. Rejects with INVALID_ARGUMENT,
 * UNAUTHENTICATED or ABORTED, or with UNAVAILABLE if none has responded within `connectTimeoutMs`
 * (not counting DNS lookups) or `waitForServerMs`, whichever is longer.
 */
export async function connect(options: ConnectOptions | string): Promise<RemoteClient> {
  // Imported lazily, so that applications that only embed an engine do not load HTTP/2 and gRPC.
  const { connectOverNetwork } = await import("./network-client.ts");
  return await connectOverNetwork(options);
}
