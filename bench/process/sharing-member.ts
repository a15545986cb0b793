/** A process of the benchmark in sharing.ts. Its argument is the data directory, which it opens on request. */
import { Engine } from "d-engine";
import { serveCommands, type CommonCommand } from "../../test/support/process-cluster.ts";

export type SharingMemberCommand = { readonly kind: "open" | "serve" } | { readonly kind: "kill"; readonly pid: number };

const dataDir = process.argv[2]!;
let engine: Engine;
await serveCommands(() => Promise.resolve(), handleRequest);

async function handleRequest(command: SharingMemberCommand | CommonCommand): Promise<unknown> {
  const startedAt = performance.now();
  if (command.kind === "kill") {
    process.kill(command.pid, "SIGKILL");
    // The dying node may still serve a write, so the pause is over only when this process leads in a later term.
    const { term } = engine.leader()!;
    do await engine.put("probe", "");
    while (engine.leader()?.term === term);
    return performance.now() - startedAt;
  }
  engine = await Engine.open({ dataDir });
  const openMs = performance.now() - startedAt;
  if (command.kind === "serve")
    return (await (await import("d-engine/server")).serve(engine, { listen: "127.0.0.1:0" })).addresses[0];
  await engine.put("probe", "");
  return { openMs, firstWriteMs: performance.now() - startedAt };
}
