/** Wires a remote client to the real clock, real sockets and a lease renewal thread. */
import { withUnrefTimers, type Timer } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { isDevelopment } from "../host/process/node-process.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";
import { Credentials } from "./grpc/credentials.ts";
import { createDial } from "./dial.ts";
import { HostResolver, type Lookup } from "./host-resolver.ts";
import { startLeaseThread } from "./lease-thread.ts";
import { resolveConnectOptions, type ConnectOptions, type ConnectSettings, type RemoteClient } from "./options.ts";
import { openRemoteClient, type RemoteHost } from "./remote-client.ts";
import { sharedDeclarations, type Declarations } from "../client/scope/declarations.ts";
import { findTracing } from "../host/telemetry/node-tracing.ts";
import { ON_CONNECTION_EVENT, type ConnectionEventOptions } from "./connection-events.ts";

/** Implements connect(). `lookup` replaces the system resolver. */
export function connectOverNetwork(options: ConnectOptions | string, lookup?: Lookup): Promise<RemoteClient> {
  const settings = resolveConnectOptions(options);
  const clock = createNodeClock();
  // Sockets and timers never keep the process alive. Only `keepAliveTimer` does, so unref() has one handle to release.
  const backgroundClock = withUnrefTimers(clock);
  let keepAliveTimer: Timer | undefined;
  const keepAlive = (isEnabled: boolean): void => {
    if (isEnabled === (keepAliveTimer !== undefined)) return;
    keepAliveTimer?.cancel();
    keepAliveTimer = isEnabled ? clock.setTimer(Number.POSITIVE_INFINITY, () => {}) : undefined;
  };
  const credentials = new Credentials(settings, backgroundClock);
  const resolver = new HostResolver(backgroundClock, lookup);
  const startThread: RemoteHost["startThread"] = (addresses, events) => {
    const { log, auth, signal: _, ...plain } = settings;
    // A function cannot be sent to a worker, so this thread calls it and forwards each token.
    const plainAuth = auth !== undefined && "token" in auth ? { token: credentials.token ?? "" } : auth;
    const thread = startLeaseThread({ settings: { ...plain, auth: plainAuth }, addresses }, log, events);
    credentials.onToken = (token) => thread.post({ token });
    return thread;
  };
  return openRemoteClient(settings, {
    clock: backgroundClock,
    featureClock: clock,
    random: createNodeRandom(),
    tracing: findTracing(),
    declarations: findDeclarations(settings),
    dial: createDial(settings, credentials, backgroundClock, resolver),
    resolved: Promise.all(settings.endpoints.map((endpoint) => resolver.prefetch(parseEndpoint(endpoint, false).host))),
    startThread: settings.thread === "worker" ? startThread : undefined,
    keepAlive,
    onConnectionEvent: (options as ConnectionEventOptions)[ON_CONNECTION_EVENT],
    close: () => credentials.close(),
  });
}

/**
 * In development, clients with the same endpoints and user share their declarations, because each hot reload connects again.
 * Anywhere else, such as in a test, each client is an independent replica.
 */
function findDeclarations({ endpoints, auth }: ConnectSettings): Declarations | undefined {
  if (!isDevelopment()) return undefined;
  return sharedDeclarations(JSON.stringify([endpoints, auth !== undefined && "username" in auth && auth.username]));
}
