/** Gives a remote client the real clock, real sockets, and a thread for its leases. */
import type { Client } from "../client/client.ts";
import { createNodeClock } from "../host/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { Credentials } from "./grpc/credentials.ts";
import { createDial } from "./dial.ts";
import { startLeaseThread } from "./lease-thread.ts";
import { resolveConnectOptions, type ConnectOptions } from "./options.ts";
import { openRemoteClient, type RemoteHost } from "./remote-client.ts";

/** Does what connect() promises. */
export function connectOverNetwork(options: ConnectOptions | string): Promise<Client> {
  const settings = resolveConnectOptions(options);
  const clock = createNodeClock();
  const credentials = new Credentials(settings, clock);
  const startThread: RemoteHost["startThread"] = (addresses, events) =>
    startLeaseThread(settings, credentials, addresses, events);
  return openRemoteClient(settings, {
    clock,
    random: createNodeRandom(),
    dial: createDial(settings, credentials, clock),
    startThread: settings.thread === "worker" ? startThread : undefined,
    close: () => credentials.close(),
  });
}
