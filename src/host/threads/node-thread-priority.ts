/** Lowers the scheduling priority of a background thread. */
import { getPriority, setPriority } from "node:os";
import { bestEffort } from "../best-effort.ts";

const NICE_MAX = 19;

/** Only Linux has per-thread priorities. Elsewhere this would slow down the whole process, so it does nothing. */
export function lowerThreadPriority(niceIncrement: number): void {
  // A sandbox may forbid this, leaving the thread at the process's priority.
  if (process.platform === "linux") bestEffort(() => setPriority(Math.min(NICE_MAX, getPriority() + niceIncrement)));
}
