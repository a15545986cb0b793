/**
 * Entry point of a server worker thread. It attaches an engine to the process's node and serves
 * that engine.
 */
import { parentPort, workerData } from "node:worker_threads";
import { flushCompileCache } from "../../host/node-compile-cache.ts";
import { closeParentPort } from "../../host/node-runtime.ts";
import { attachEngine } from "../../engine/attached-engine.ts";
import type { Engine } from "../../engine/engine.ts";
import { asEngineError, toWire } from "../../errors.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { ServerStack, type ServerThreadLog } from "./server-stack.ts";
import type { ServerWorkerCommand, ServerWorkerReport, ServerWorkerData } from "./server-worker-pool.ts";
import type { ListenerTls } from "../serve-options.ts";

const port = parentPort;
if (port !== null) {
  flushCompileCache();
  const report = (message: ServerWorkerReport): void => port.postMessage(message);
  const log: ServerThreadLog = (...line) => report({ kind: "log", line });
  run(workerData as ServerWorkerData, log).then(
    ({ engine, stack }) => {
      const closePort = (): void => closeParentPort(port);
      let closing: Promise<void> | undefined;
      const close = (graceMs: number): Promise<void> =>
        (closing ??= stack
          .close(graceMs)
          .then(() => engine.close())
          .then(closePort, closePort));
      port.on("message", (command: ServerWorkerCommand) =>
        command.kind === "renew" ? setCertificates(stack, command.tls, log) : void close(command.graceMs),
      );
      // If a recovery has replaced the node, the pool starts another thread on the next one.
      void waitUntilClosed(engine).then(() => close(0));
      report({ kind: "listening" });
    },
    (error: unknown) => {
      report({ kind: "failed", error: toWire(asEngineError(error)) });
      closeParentPort(port);
    },
  );
}

async function run(
  data: ServerWorkerData,
  log: ServerThreadLog,
): Promise<{ readonly engine: Engine; readonly stack: ServerStack }> {
  checkThreadVersion(data.version);
  const { options, addresses, clientUrls } = data;
  const engine = await attachEngine(data.handle);
  const stack = new ServerStack(engine, options, data, () => clientUrls, log);
  try {
    await Promise.all(addresses.map((address) => stack.open(address, true)));
  } catch (error) {
    await stack.close(0);
    await engine.close();
    throw error;
  }
  return { engine, stack };
}

async function waitUntilClosed(engine: Engine): Promise<void> {
  for await (const { kind } of engine.watchState()) if (kind === "closed") return;
}

function setCertificates(stack: ServerStack, tls: ListenerTls, log: ServerThreadLog): void {
  try {
    stack.setCertificates(tls);
  } catch (error) {
    log("error", "a server thread failed to load the new certificates, and keeps the old ones", { reason: String(error) });
  }
}
