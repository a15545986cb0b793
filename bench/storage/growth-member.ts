/** A replica for growth.ts. Its arguments are the engine's options as JSON, and the directory of the build to run. */
import { pathToFileURL } from "node:url";
import type * as library from "d-engine";
import type * as sessions from "d-engine/express-session";
import type { SessionData } from "express-session";
import { serveCommands } from "../../test/support/process-cluster.ts";
import { createJob, createSession, createSessionId, DAY_MS, repeatInBatches } from "./growth-data.ts";

export type GrowthCommand =
  | { readonly kind: "write"; readonly count: number }
  /** Resolves with the number of jobs. */
  | { readonly kind: "count" }
  /** Puts a key at a steady rate until "stopProbe", which resolves with the latencies in milliseconds. */
  | { readonly kind: "startProbe" }
  | { readonly kind: "stopProbe" };

const [options, dist] = process.argv.slice(2) as [string, string];
const load = (name: string): Promise<unknown> => import(pathToFileURL(`${dist}/${name}.js`).href);
const [{ Engine }, { createExpressSessionStore }] = (await Promise.all([load("index"), load("express-session")])) as [
  typeof library,
  typeof sessions,
];

const PROBE_INTERVAL_MS = 5;
let probe: { readonly timer: NodeJS.Timeout; readonly latencies: Promise<number>[] } | undefined;

async function timePut(): Promise<number> {
  const startedAt = performance.now();
  await engine.put("probe", "");
  return performance.now() - startedAt;
}

const engine: library.Engine = await serveCommands<library.Engine, GrowthCommand>(
  () => Engine.open(JSON.parse(options) as library.EngineOptions),
  async (command) => {
    const queue = engine.queue("mail");
    switch (command.kind) {
      case "write": {
        const store = createExpressSessionStore(engine);
        const save = (id: string, session: SessionData) =>
          new Promise<void>((resolve, reject) => store.set(id, session, (error) => (error ? reject(error as Error) : resolve())));
        return await repeatInBatches(command.count, () =>
          Promise.all([
            save(createSessionId(), createSession() as unknown as SessionData),
            queue.add(createJob(), { delayMs: DAY_MS }),
          ]),
        );
      }
      case "startProbe": {
        const latencies: Promise<number>[] = [];
        probe = { latencies, timer: setInterval(() => latencies.push(timePut()), PROBE_INTERVAL_MS) };
        return undefined;
      }
      case "stopProbe":
        clearInterval(probe!.timer);
        return await Promise.all(probe!.latencies);
      case "close":
        return await engine.close();
      default:
        return (await queue.getCounts()).delayed;
    }
  },
);
