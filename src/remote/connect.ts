import { checkNodeVersion } from "../host/node-runtime.ts";
import { platformCloseTimeoutMs } from "../client/close-deadline.ts";
import { SignalHandler } from "../client/scope/signal-handler.ts";
import type { ConnectOptions, RemoteClient } from "./options.ts";

/**
 * Connects to a d-engine or etcd cluster from a process that is not a member. A string is shorthand
 * for a single endpoint. The client keeps the process running until close() or unref().
 *
 * Resolves once a member responds, even if it has no leader. Rejects with INVALID_ARGUMENT,
 * UNAUTHENTICATED or ABORTED, or with UNAVAILABLE if none has responded within `connectTimeoutMs`
 * (not counting DNS lookups) or `waitForServerMs`, whichever is longer.
 */
export async function connect(options: ConnectOptions | string): Promise<RemoteClient> {
  checkNodeVersion();
  if (typeof options !== "object" || options?.handleSignals !== true) return await openClient(options);
  // oxlint-disable-next-line node/no-process-env, no-restricted-globals -- the application has opted in
  const { closeTimeoutMs = platformCloseTimeoutMs(process.env) } = options;
  return await new SignalHandler().open(options.signal, (signal) => openClient({ ...options, closeTimeoutMs, signal }));
}

async function openClient(options: ConnectOptions | string): Promise<RemoteClient> {
  // Imported lazily, so that applications that only embed an engine do not load HTTP/2 and gRPC.
  const { connectOverNetwork } = await import("./network-client.ts");
  return await connectOverNetwork(options);
}
