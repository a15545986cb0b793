/** Logs progress while a node is slow to open. A fast open logs nothing. */
import type { Clock } from "../../host/time/clock.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { OPEN_PROGRESS_INTERVAL_MS } from "../limits.ts";

/** "replaying" reads and verifies the files, and "loading" builds the data from them. */
export type OpeningPhase = "replaying" | "loading";

/** Returns a callback that takes the phase and its progress, from 0 to 1. */
export function createOpenProgressLogger(
  clock: Clock,
  deliver: (messages: readonly FromNode[]) => void,
): (phase: OpeningPhase, progress: number) => void {
  let loggedAt = clock.now();
  return (phase, progress) => {
    const now = clock.now();
    if (now - loggedAt < OPEN_PROGRESS_INTERVAL_MS) return;
    loggedAt = now;
    deliver([{ kind: "log", level: "info", message: "opening", fields: { phase, percent: Math.floor(progress * 100) } }]);
  };
}
