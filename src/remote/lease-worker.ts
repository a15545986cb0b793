/**
 * Entry point of a remote client's lease renewal thread. It has its own connection and tracks the
 * leader itself, so it does not depend on the application's thread.
 */
// oxlint-disable-next-line no-restricted-imports -- this file is the thread
import { parentPort, workerData } from "node:worker_threads";
import type { LogRecord } from "../client/settings.ts";
import { createNodeClock } from "../host/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { CallId, ToNode } from "../node/context/boundary.ts";
import { checkThreadVersion } from "../thread-files.ts";
import { createDial } from "./dial.ts";
import { Credentials } from "./grpc/credentials.ts";
import { HostResolver } from "./host-resolver.ts";
import type { ConnectSettings } from "./options.ts";
import { Renewals } from "./renewals.ts";
import { Addresses } from "./routing/addresses.ts";
import { Router, type RouterListener } from "./routing/router.ts";

/** The thread's workerData. */
export interface LeaseWorkerStart {
  readonly version: string;
  readonly settings: Omit<ConnectSettings, "log" | "signal">;
  /** All addresses that the client knows so far. The configured endpoints may be gone. */
  readonly addresses: readonly string[];
}

export type LeaseWorkerOrder = readonly ToNode[] | { readonly token: string };

export type LeaseWorkerEvent =
  | { readonly kind: "connected" }
  | { readonly kind: "lost"; readonly call: CallId }
  | { readonly kind: "log"; readonly record: LogRecord };

const port = parentPort;
if (port !== null) {
  const start = workerData as LeaseWorkerStart;
  checkThreadVersion(start.version);
  const tell = (event: LeaseWorkerEvent): void => port.postMessage(event, []);
  const log = (record: LogRecord): void => tell({ kind: "log", record });
  const settings = { ...start.settings, log, signal: undefined };
  const clock = createNodeClock();
  const credentials = new Credentials(settings, clock);
  const addresses = new Addresses(settings.endpoints, settings.auth !== undefined);
  addresses.learn(start.addresses);
  const listener: RouterListener = {
    onAnswer: () => {},
    onUnreachable: () => {},
    onLink: (_link, isRestored) => (isRestored ? renewals.loseAll() : tell({ kind: "connected" })),
  };
  const dial = createDial(settings, credentials, clock, new HostResolver(clock));
  const router = new Router({ ...settings, clock, random: createNodeRandom(), dial, addresses }, listener);
  const renewals = new Renewals({
    clock,
    log,
    write: (write) => router.write(write),
    onLost: (call) => tell({ kind: "lost", call }),
  });
  port.on("message", (order: LeaseWorkerOrder) => {
    if ("token" in order) credentials.token = order.token;
    else renewals.take(order);
  });
}
