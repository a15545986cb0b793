import { readdirSync } from "node:fs";
import { readSystemFile } from "../../src/host/time/node-clock.ts";

/** Returns the CPU time that all threads of these processes have used, in milliseconds. Linux only. */
export function cpuTimeMs(pids: readonly number[]): number {
  let nanoseconds = 0;
  for (const pid of pids)
    for (const thread of readdirSync(`/proc/${pid}/task`))
      nanoseconds += Number(readSystemFile(`/proc/${pid}/task/${thread}/schedstat`).split(" ")[0]);
  return nanoseconds / 1e6;
}
