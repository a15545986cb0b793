/** Starts processes that share a data directory (sharing-process.ts). */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import type { EngineOptions } from "d-engine";
import { checkDirectoryInUse } from "../../src/engine/directory-in-use.ts";
import { NodeProcess } from "./process-cluster.ts";
import type { SharingCommand } from "./sharing-process.ts";

export type SharingProcess = NodeProcess<SharingCommand>;

/** The process is killed when the test ends. */
export async function startSharing(
  t: TestContext,
  options: EngineOptions,
  launcher: readonly string[] = [],
): Promise<SharingProcess> {
  const program = new URL("sharing-process.js", import.meta.url);
  const started: SharingProcess = new NodeProcess("process", {
    program,
    launcher,
    args: [JSON.stringify({ timeoutMs: 60_000, ...options })],
  });
  t.after(() => started.kill());
  await started.start();
  return started;
}

/** Returns the PID of the process that runs the node. */
export async function findOwner(dataDir: string): Promise<number> {
  for (;;) {
    const error = await checkDirectoryInUse(dataDir);
    assert.ok(error !== undefined, "no process runs the node");
    // An overloaded holder may not respond in time.
    if (error.details.pid !== undefined) return error.details.pid;
  }
}

/** Keeps three processes under load, and replaces the owner this many times. */
export async function killOwners(t: TestContext, dataDir: string, kills: number): Promise<void> {
  const start = async (): Promise<SharingProcess> => {
    const started = await startSharing(t, { dataDir });
    await started.request({ kind: "load", callers: 8 });
    return started;
  };
  let processes: readonly SharingProcess[] = await Promise.all([start(), start(), start()]);
  for (let kill = 0; kill <= kills; kill++) {
    for (const running of processes) assert.deepEqual(await running.request({ kind: "check" }), [], `after ${kill} kills`);
    if (kill === kills) break;
    const pid = await findOwner(dataDir);
    const owner = processes.find((running) => running.pid === pid)!;
    await owner.kill();
    processes = [...processes.filter((running) => running !== owner), await start()];
  }
  await Promise.all(processes.map((running) => running.kill()));
}
