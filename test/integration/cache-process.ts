/** A replica of cache-processes.integration.test.ts. Its first argument has the engine's options. */
import { Engine, type EngineOptions } from "d-engine";
import { serveCommands, type CommonCommand } from "../support/process-cluster.ts";

export type CacheProcessCommand =
  | { readonly kind: "isReady" }
  | { readonly kind: "set"; readonly entries: Readonly<Record<string, unknown>> }
  | { readonly kind: "getMany"; readonly keys: readonly string[] }
  /** Replies once it holds the key's claim, with a loader that never finishes. */
  | { readonly kind: "load"; readonly key: string };

const options = JSON.parse(process.argv[2]!) as EngineOptions;
const engine = await serveCommands(() => Engine.open({ ...options, timeoutMs: 60_000 }), execute);

async function execute(command: CacheProcessCommand | CommonCommand): Promise<unknown> {
  const cache = engine.cache("c");
  switch (command.kind) {
    case "isReady":
      return engine.health().ready;
    case "set":
      return await Promise.all(Object.entries(command.entries).map(([key, value]) => cache.set(key, value)));
    case "getMany":
      return await cache.getMany(command.keys);
    case "load":
      return await new Promise((resolve, reject) => {
        cache.getOrLoad(command.key, () => new Promise(() => resolve(undefined))).catch(reject);
      });
    case "leader":
      return { isLeader: engine.isLeader() };
    case "close":
      return await engine.close();
  }
}
