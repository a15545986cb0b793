/** A member that writes one key as soon as it can. Its argument is the options of Engine.open, as JSON. */
import { Engine, type EngineOptions } from "d-engine";
import { serveCommands } from "../../test/support/process-cluster.ts";

await serveCommands(
  async () => {
    const engine = await Engine.open(JSON.parse(process.argv[2]!) as EngineOptions);
    await engine.put(engine.name, "", { timeoutMs: 60_000 });
  },
  () => Promise.resolve(),
);
