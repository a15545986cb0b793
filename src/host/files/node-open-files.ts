/** The process's file descriptors, as Linux reports them. */
import { readdirSync, statSync } from "node:fs";
import { bestEffort } from "../best-effort.ts";
import { readSystemFile } from "../time/node-clock.ts";

/** Returns the process's open-file limit, or undefined if the OS does not report it. */
export function maxOpenFiles(): number | undefined {
  const max = /^Max open files +(\d+)/m.exec(readSystemFile("/proc/self/limits"))?.[1];
  return max === undefined ? undefined : Number(max);
}

/** Returns the number of open descriptors, or undefined if the OS does not report it. */
export function countOpenFiles(): number | undefined {
  // Since Linux 6.2 the directory's size is the count, which saves listing it. A listing includes its own descriptor.
  return bestEffort(() => statSync("/proc/self/fd").size || readdirSync("/proc/self/fd").length - 1);
}
