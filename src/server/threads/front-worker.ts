/**
 * Entry point of a server worker thread. It attaches an engine to the process's node and serves
 * that engine.
 */
import { parentPort, workerData } from "node:worker_threads";
import { attachEngine } from "../../client/opening/attached-engine.ts";
import type { Engine } from "../../client/engine.ts";
import { asEngineError, toWire } from "../../errors.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { FrontEnd, type FrontLog } from "./front-end.ts";
import type { FrontOrder, FrontReport, FrontWorkerStart } from "./front-threads.ts";
import type { ListenerTls } from "../serve-options.ts";

const port = parentPort;
if (port !== null) {
  const report = (said: FrontReport): void => port.postMessage(said);
  run(workerData as FrontWorkerStart, (...line) => report({ kind: "log", line })).then(
    ({ engine, front }) => {
      port.on("message", (order: FrontOrder) => {
        if (order.kind === "renew") return renew(front, order.tls);
        const end = (): void => port.close();
        front
          .close(order.graceMs)
          .then(() => engine.close())
          .then(end, end);
      });
      report({ kind: "listening" });
    },
    (error: unknown) => {
      report({ kind: "failed", error: toWire(asEngineError(error)) });
      port.close();
    },
  );
}

async function run(start: FrontWorkerStart, log: FrontLog): Promise<{ readonly engine: Engine; readonly front: FrontEnd }> {
  checkThreadVersion(start.version);
  const { options, places, clientUrls } = start;
  const engine = await attachEngine(start.handle);
  const front = new FrontEnd(engine, options, start, () => clientUrls, log);
  try {
    await Promise.all(places.map((place) => front.open(place, true)));
  } catch (error) {
    await front.close(0);
    await engine.close();
    throw error;
  }
  return { engine, front };
}

function renew(front: FrontEnd, tls: ListenerTls): void {
  try {
    front.renew(tls);
  } catch {
    // The first server thread has tried the same certificates. If they failed there, no other
    // thread uses them either.
  }
}
