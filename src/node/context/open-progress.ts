/** Logs progress while a node is slow to open. A fast open logs nothing. */
import type { Clock } from "../../host/time/clock.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type { MoveProgress } from "../../storage/backends/open-data.ts";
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

/** Returns a callback that logs the start and the end of a move to another backend, and its progress if it is slow. */
export function createMoveLogger(clock: Clock, deliver: (messages: readonly FromNode[]) => void): (move: MoveProgress) => void {
  let loggedAt = clock.now();
  let hasWarned = false;
  return ({ from, to, fraction }) => {
    const now = clock.now();
    if (fraction > 0 && fraction < 1 && now - loggedAt < OPEN_PROGRESS_INTERVAL_MS) return;
    loggedAt = now;
    const message = fraction < 1 ? "moving data to another record store" : "moved data to another record store";
    const fields = { from, to, percent: Math.round(fraction * 100) };
    // A move that takes long enough for a progress report must not be silent in an application without a log.
    const isUrgent = fraction > 0 && fraction < 1 && !hasWarned;
    hasWarned ||= isUrgent;
    deliver([{ kind: "log", level: "info", message, fields, ...(isUrgent && { isUrgent }) }]);
  };
}
