/** A write workload with back-to-back backups in the same process, consumed on the callers' thread. */
import type { Engine } from "d-engine";
import { runLoad, type LoadResult } from "./load.ts";

/** Runs the workload, then aborts the backup in progress. */
export async function runBackedUpLoad(
  engine: Engine,
  load: { readonly clients: number; readonly seconds: number },
  put: (client: number, count: number) => Promise<unknown>,
): Promise<LoadResult> {
  const ending = new AbortController();
  let bytes = 0;
  const backUp = async (): Promise<void> => {
    while (!ending.signal.aborted) {
      try {
        for await (const part of engine.maintenance.backup({ signal: ending.signal })) bytes += part.byteLength;
      } catch (error) {
        if (!ending.signal.aborted) throw error;
      }
    }
  };
  const backingUp = backUp();
  const result = await runLoad(load, put);
  ending.abort();
  await backingUp;
  process.stderr.write(`backups: ${Math.round(bytes / result.seconds / 2 ** 20)} MiB/s\n`);
  return result;
}
