/** The process's file descriptors, as Linux reports them. */
import { readdirSync, readFileSync, statSync } from "node:fs";

/** Returns the process's open-file limit, or undefined if the OS does not report it. */
export function maxOpenFiles(): number | undefined {
  try {
    const max = /^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8"))?.[1];
    return max === undefined ? undefined : Number(max);
  } catch {
    return undefined;
  }
}

/** Returns the number of open descriptors, or undefined if the OS does not report it. */
export function countOpenFiles(): number | undefined {
  try {
    // Since Linux 6.2 the directory's size is the count, which saves listing it. A listing includes its own descriptor.
    return statSync("/proc/self/fd").size || readdirSync("/proc/self/fd").length - 1;
  } catch {
    return undefined;
  }
}
