/** A write workload with back-to-back backups in the same process, consumed on the callers' thread. */
import type { Engine } from "d-engine";
import { runLoad, type LoadResult } from "./load.ts";

/** Runs the workload, then aborts the backup in progress. */
export async function runLoadWithBackups(
  engine: Engine,
  load: { readonly clients: number; readonly seconds: number },
  put: (client: number, count: number) => Promise<unknown>,
): Promise<LoadResult> {
  const controller = new AbortController();
  let bytes = 0;
  const backupLoop = async (): Promise<void> => {
    while (!controller.signal.aborted) {
      try {
        for await (const chunk of engine.maintenance.snapshot({ signal: controller.signal })) bytes += chunk.byteLength;
      } catch (error) {
        if (!controller.signal.aborted) throw error;
      }
    }
  };
  const backups = backupLoop();
  const result = await runLoad(load, put);
  controller.abort();
  await backups;
  process.stderr.write(`backups: ${Math.round(bytes / result.seconds / 2 ** 20)} MiB/s\n`);
  return result;
}
