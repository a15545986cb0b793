/** Starts the lease renewal thread of a remote client or an attached engine (lease-worker.ts). */
// oxlint-disable-next-line no-restricted-imports -- this file starts the thread
import { Worker } from "node:worker_threads";
import { threadEnvironment } from "../host/threads/node-thread-environment.ts";
import { checkThreadFile, leaseThreadFile } from "../thread-files.ts";
import { VERSION } from "../version.ts";
import type { LeaseWorkerEvent, LeaseWorkerMessage, LeaseWorkerData } from "./lease-worker.ts";
import type { RenewalThread, RenewalThreadEvents } from "./lease-renewer.ts";
import type { LogRecord } from "../client/settings.ts";

/** Throws INVALID_ARGUMENT if the thread's file is missing. */
export function startLeaseThread(
  target: LeaseWorkerData["target"],
  log: (record: LogRecord) => void,
  events: RenewalThreadEvents,
): RenewalThread & { post(message: LeaseWorkerMessage): void } {
  const file = leaseThreadFile();
  checkThreadFile(file, "thread");
  const data: LeaseWorkerData = { version: VERSION, target };
  const worker = new Worker(file, { workerData: data, execArgv: [], env: threadEnvironment(), name: "d-engine leases" });
  let reason = "unknown reason";
  worker.on("message", (event: LeaseWorkerEvent) => {
    if (event.kind === "connected") events.onConnected();
    else if (event.kind === "lost") events.onLost(event.call);
    else log({ ...event.record, fields: { ...event.record.fields, thread: "leases" } });
  });
  worker.on("error", (error) => (reason = String(error)));
  const onExit = (): void => events.onExit(reason);
  worker.on("exit", onExit).unref();
  return {
    post: (message: LeaseWorkerMessage) => worker.postMessage(message, []),
    stop: () => {
      worker.off("exit", onExit).removeAllListeners("message");
      worker.terminate().catch(() => {}); // Nothing waits for the thread anymore.
    },
  };
}
