/** Logs progress while a node is slow to open. A fast open logs nothing. */
import type { Clock } from "../../host/clock.ts";
import type { FromNode } from "./boundary.ts";

/** "replaying" reads and verifies the files, and "loading" builds the data from them. */
export type OpeningPhase = "replaying" | "loading";

const REPORT_EVERY_MS = 1_000;

/** Returns a callback that takes the phase and its progress, from 0 to 1. */
export function createOpeningReport(
  clock: Clock,
  deliver: (messages: readonly FromNode[]) => void,
): (phase: OpeningPhase, done: number) => void {
  let toldAt = clock.now();
  return (phase, done) => {
    const now = clock.now();
    if (now - toldAt < REPORT_EVERY_MS) return;
    toldAt = now;
    deliver([{ kind: "log", level: "info", message: "opening", fields: { phase, percent: Math.floor(done * 100) } }]);
  };
}
