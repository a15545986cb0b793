/** Starts processes that share a data directory (sharing-process.ts). */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { Engine, type EngineOptions } from "d-engine";
import { checkDirectoryInUse } from "../../src/member/directory-lock.ts";
import { until } from "../../src/host/test/until.ts";
import { NodeProcess, type ProcessOptions } from "./process-cluster.ts";
import type { SharingCommand } from "./sharing-process.ts";

export type SharingProcess = NodeProcess<SharingCommand>;

/** The process is killed when the test ends. */
export async function startSharing(
  t: TestContext,
  options: EngineOptions,
  { launcher = [], program = new URL("sharing-process.ts", import.meta.url) }: Partial<ProcessOptions> = {},
): Promise<SharingProcess> {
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
export async function findHost(dataDir: string): Promise<number> {
  for (;;) {
    const error = await checkDirectoryInUse(dataDir);
    assert.ok(error !== undefined, "no process runs the node");
    // An overloaded holder may not respond in time.
    if (error.details.pid !== undefined) return error.details.pid;
  }
}

/** Keeps three processes under load, and replaces the host this many times. */
export async function killHosts(
  t: TestContext,
  dataDir: string,
  kills: number,
  build: Partial<ProcessOptions> = {},
): Promise<void> {
  const start = async (): Promise<SharingProcess> => {
    const started = await startSharing(t, { dataDir }, build);
    await started.request({ kind: "load", callers: 8 });
    return started;
  };
  let processes: readonly SharingProcess[] = await Promise.all([start(), start(), start()]);
  for (let kill = 0; kill <= kills; kill++) {
    for (const running of processes) {
      const violations = await running.request<readonly string[]>({ kind: "check" });
      assert.deepEqual(violations, [], `after ${kill} kills: ${violations.join("; ")}`);
    }
    if (kill === kills) break;
    const pid = await findHost(dataDir);
    const host = processes.find((running) => running.pid === pid)!;
    await host.kill();
    processes = [...processes.filter((running) => running !== host), await start()];
  }
  await Promise.all(processes.map((running) => running.kill()));
}

/** Waits until the host has checked all processes, which it has once it has cleaned up after one more. */
export async function waitForSweep(t: TestContext, dataDir: string): Promise<void> {
  const list = (): string[] => readdirSync(path.join(dataDir, "processes")).filter((name) => name.startsWith("leases-"));
  for (let sweep = 0; sweep < 2; sweep++) {
    const before = list();
    const extra = await startSharing(t, { dataDir });
    const record = list().find((name) => !before.includes(name))!;
    await extra.kill();
    await until(() => !list().includes(record));
  }
}

/** Pauses a process that holds a lock and a job, replaces the host, and checks that it keeps both. */
export async function disconnectPausedHolder(
  t: TestContext,
  dataDir: string,
  build: Partial<ProcessOptions> = {},
): Promise<{ readonly engine: Engine; readonly paused: SharingProcess }> {
  const host = await startSharing(t, { dataDir }, build);
  const paused = await startSharing(t, { dataDir }, build);
  await paused.request({ kind: "hold", ttlMs: 3_600_000 });
  paused.signal("SIGSTOP");
  await host.kill();
  await startSharing(t, { dataDir }, build);
  const engine = await Engine.open({ dataDir, timeoutMs: 60_000 });
  t.after(() => engine.close());
  await waitForSweep(t, dataDir);
  for (const prefix of ["lock/", "job/"])
    assert.ok((await engine.count({ prefix })) > 0, `${prefix} of a live process was released`);
  return { engine, paused };
}
