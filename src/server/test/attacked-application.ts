/**
 * An application that repeatedly serves its engine to hostile clients, stopping the engine a
 * different way each time. Its arguments are the first seed and the number of rounds. It installs
 * no rejection or exception handlers, so anything that the server leaves unhandled crashes it.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import type { Engine } from "../../engine/engine.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import { resolveOptions } from "../../options/resolve-options.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import type { Environment } from "../../node/context/environment.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import { createInlineEnvironment } from "../../node/real-environment.ts";
import { FailingFileSystem } from "../../node/test/failing-file-system.ts";
import { openInlineNode } from "../../node/threads/inline-port.ts";
import { openDiskStorage } from "../../storage/thread/disk-storage.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { serve } from "../serve.ts";
import { abandonCall, attack } from "./hostile-clients.ts";

const BURSTS = 60;

async function runRound(seed: number): Promise<void> {
  const random = new SimRandom(seed);
  const directory = mkdtempSync(path.join(tmpdir(), "d-engine-attacked-"));
  const fileSystem = new FailingFileSystem();
  const resolved = resolveOptions({
    dataDir: path.join(directory, "data"),
    thread: "inline",
    limits: { maxPendingCalls: random.pick([2, 10, 100_000]), maxWatches: random.pick([1, 10, 10_000]) },
  });
  const options: NodeOptions = resolved.node;
  const environment: Environment = {
    ...createInlineEnvironment(options),
    openStorage: () =>
      openDiskStorage({
        directory: options.directory!,
        unsafeNoFsync: true,
        thread: "inline",
        segmentBytes: options.logSegmentBytes,
        fileSystem,
      }),
  };
  const engine = await openEmbeddedEngine(await openInlineNode(environment, options), createNodeClock(), resolved.settings);
  await engine.waitReady();
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  const attackDone = attack(server.addresses[0]!, random, BURSTS);
  await new Promise((resolve) => setTimeout(resolve, random.below(300)));
  const shutdownMode = random.pick(["engine first", "server first", "failed disk", "in order"]);
  if (shutdownMode === "failed disk") fileSystem.fail(random.pick(["write", "dataSync"]), "EIO");
  if (shutdownMode === "engine first") await engine.close();
  if (shutdownMode === "server first") await server.close({ graceMs: random.pick([0, 50]) });
  await attackDone;
  if (shutdownMode === "in order") {
    // The attack's calls must end first, because the limit on pending calls could reject this one.
    await waitForWatchCleanup(engine);
    await abandonCall(server.addresses[0]!);
    // The handler's read completes before this later one.
    await engine.get("abandoned");
    await waitForWatchCleanup(engine);
  }
  await server.close({ graceMs: 0 });
  await engine.close();
  rmSync(directory, { recursive: true, force: true });
}

/** Waits until the disconnected clients have left nothing behind. */
async function waitForWatchCleanup(engine: Engine): Promise<void> {
  const inspect = async (): Promise<number> => {
    try {
      return (await internalsOf(engine)!.context.calls.inspect(5_000).reply).inspection.watches;
    } catch {
      return Number.NaN; // Some of their calls are still running.
    }
  };
  for (let tries = 1; ; tries++) {
    const watches = await inspect();
    if (watches === 0) return;
    if (tries === 100) throw new Error(`${watches} watches are left after their clients disconnected`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

const [first = 1, count = 1] = process.argv.slice(2).map(Number);
for (let seed = first; seed < first + count; seed++) {
  process.stdout.write(`${seed}\n`);
  await runRound(seed);
}
