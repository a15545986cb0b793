/** The ways in which an application's engine reaches the log. */
import type { TestContext } from "node:test";
import { Engine, type EngineOptions } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

async function open(context: TestContext, options: Partial<EngineOptions>): Promise<Engine> {
  const engine = await Engine.open({ dataDir: temporaryDirectory(), timeoutMs: 60_000, ...options });
  context.after(() => engine.close());
  return engine;
}

export const ROLES: Readonly<Record<string, (context: TestContext, log: EngineOptions["log"]) => Promise<Engine>>> = {
  "an owner": (context, log) => open(context, { dataDir: "memory:", log }),
  "an attached process": async (context, log) => {
    const dataDir = temporaryDirectory();
    const program = new URL("../integration/cache-process.ts", import.meta.url);
    const owner = new NodeProcess("owner", { program, args: [JSON.stringify({ dataDir })] });
    try {
      await owner.start();
      return await open(context, { dataDir, log });
    } finally {
      context.after(() => owner.kill());
    }
  },
  "a follower": async (context, log) => {
    const bootstrap = await freeAddresses(["a", "b"]);
    const members = Object.entries(bootstrap).map(([name, listen]) => open(context, { name, bootstrap, peer: { listen }, log }));
    const engines = await Promise.all(members);
    await engines[0]!.put("ready", "");
    return engines.find((engine) => !engine.isLeader())!;
  },
};
