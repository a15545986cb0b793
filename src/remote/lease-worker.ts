/**
 * Entry point of a remote client's lease renewal thread. It has its own connection and tracks the
 * leader itself, so it does not depend on the application's thread.
 */
// oxlint-disable-next-line no-restricted-imports -- this file is the thread
import { parentPort, workerData } from "node:worker_threads";
import type { LogRecord } from "../client/settings.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { CallId, ToNode } from "../protocol/messages.ts";
import { checkThreadVersion } from "../thread-files.ts";
import { createDial } from "./dial.ts";
import { Credentials } from "./grpc/credentials.ts";
import { HostResolver } from "./host-resolver.ts";
import type { ConnectSettings } from "./options.ts";
import { LeaseRenewer } from "./lease-renewer.ts";
import { createLocalRouter, reconnectToNode } from "./local/local-router.ts";
import { EndpointList } from "./routing/endpoint-list.ts";
import { Router, type RouterListener } from "./routing/router.ts";

export interface LeaseWorkerData {
  readonly version: string;
  readonly target:
    | {
        readonly settings: Omit<ConnectSettings, "log" | "signal">;
        /** All addresses that the client knows so far. The configured endpoints may be gone. */
        readonly addresses: readonly string[];
      }
    /** For an attached engine, the directory of its node's socket. */
    | { readonly directory: string };
}

export type LeaseWorkerMessage = readonly ToNode[] | { readonly token: string };

export type LeaseWorkerEvent =
  | { readonly kind: "connected" }
  | { readonly kind: "lost"; readonly call: CallId }
  | { readonly kind: "log"; readonly record: LogRecord };

const port = parentPort;
if (port !== null) {
  const data = workerData as LeaseWorkerData;
  checkThreadVersion(data.version);
  const emit = (event: LeaseWorkerEvent): void => port.postMessage(event, []);
  const log = (record: LogRecord): void => emit({ kind: "log", record });
  const { target } = data;
  const clock = createNodeClock();
  const random = createNodeRandom();
  const listener: RouterListener = {
    onResponse: () => {},
    onUnreachable: () => {},
    onConnection: (_connection, isRestored) => (isRestored ? renewals.loseAll() : emit({ kind: "connected" })),
  };
  let credentials: Credentials | undefined;
  let router: Router;
  if ("directory" in target) {
    const options = { ...target, clock, isSuccessor: false, signal: new AbortController().signal };
    router = createLocalRouter({ clock, random }, () => reconnectToNode(options), listener);
  } else {
    const settings = { ...target.settings, log };
    credentials = new Credentials(settings, clock);
    const addresses = new EndpointList(settings.endpoints, settings.auth !== undefined);
    addresses.setDiscovered(target.addresses);
    const dial = createDial(settings, credentials, clock, new HostResolver(clock));
    router = new Router({ ...settings, clock, random, dial, addresses }, listener);
  }
  const renewals = new LeaseRenewer({
    clock,
    log,
    write: (write) => router.write(write),
    confirmLeadership: (...request) => router.confirmLeadership(...request),
    onLost: (call) => emit({ kind: "lost", call }),
  });
  port.on("message", (message: LeaseWorkerMessage) => {
    if ("token" in message) credentials!.token = message.token;
    else renewals.intercept(message);
  });
}
