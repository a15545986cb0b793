/**
 * Entry point of a server worker thread. It attaches an engine to the process's node and serves
 * that engine.
 */
import { parentPort, workerData } from "node:worker_threads";
import { flushCompileCache } from "../../host/threads/node-compile-cache.ts";
import { closeParentPort } from "../../host/node-runtime.ts";
import { attachEngine } from "../../engine/attached-engine.ts";
import type { Engine } from "../../engine/engine.ts";
import { asEngineError, toWire } from "../../errors.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { ServerStack } from "./server-stack.ts";
import type { ServerWorkerCommand, ServerWorkerReport, ServerWorkerData } from "./server-worker-pool.ts";
import type { ServerThreadLog } from "../server-thread-log.ts";

if (parentPort !== null) {
  const port = parentPort;
  flushCompileCache();
  run(workerData as ServerWorkerData, port).catch((error: unknown) => {
    port.postMessage({ kind: "failed", error: toWire(asEngineError(error)) } satisfies ServerWorkerReport);
    closeParentPort(port);
  });
}

async function run(data: ServerWorkerData, port: NonNullable<typeof parentPort>): Promise<void> {
  checkThreadVersion(data.version);
  const report = (message: ServerWorkerReport): void => port.postMessage(message);
  const log: ServerThreadLog = (...line) => report({ kind: "log", line });
  const engine = await attachEngine(data.handle);
  const stack = new ServerStack(engine, data.options, data, () => data.clientUrls, log);
  const shutDown = (graceMs: number): Promise<void> => stack.close(graceMs).then(() => engine.close());
  try {
    await Promise.all(data.addresses.map((address) => stack.listeners.open(address, true)));
  } catch (error) {
    await shutDown(0);
    throw error;
  }
  const closePort = (): void => closeParentPort(port);
  let closing: Promise<void> | undefined;
  const close = (graceMs: number): void => void (closing ??= shutDown(graceMs).then(closePort, closePort));
  port.on("message", (command: ServerWorkerCommand) => {
    if (command.kind === "close") return close(command.graceMs);
    try {
      stack.listeners.setCertificates(command.tls);
    } catch (error) {
      log("error", "a server thread failed to load the new certificates, and keeps the old ones", { reason: String(error) });
    }
  });
  // If a recovery has replaced the node, the pool starts another thread on the next one.
  void waitUntilClosed(engine).then(() => close(0));
  report({ kind: "listening" });
}

async function waitUntilClosed(engine: Engine): Promise<void> {
  for await (const { kind } of engine.watchState()) if (kind === "closed") return;
}
