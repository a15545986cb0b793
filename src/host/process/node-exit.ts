/**
 * Runs work when the process, or this worker thread, exits: on process.exit(), an uncaught exception, an unhandled
 * rejection or an empty event loop. No promise or timer runs by then, but other threads do, so this one can block on them.
 */
import { writeSync } from "node:fs";
import { bestEffort } from "../best-effort.ts";
import type { Undo } from "../async/cancellation.ts";

/** Maximum delay of an exit. Each handler counts it from its start, so their waits do not add up. */
export const EXIT_WAIT_MS_MAX = 500;

/** Starts the work, and may return a function that blocks until it is done. All handlers start before any blocks. */
export type ExitHandler = () => (() => void) | undefined;

/** All copies of this module share one listener, because Node.js warns about more than ten. */
const REGISTRY = Symbol.for("d-engine.exitHandlers");

interface Registry {
  readonly handlers: Set<ExitHandler>;
  readonly listener: () => void;
  isRunning: boolean;
}

function findRegistry(): Registry {
  return ((globalThis as { [REGISTRY]?: Registry })[REGISTRY] ??= {
    handlers: new Set(),
    listener: runHandlers,
    isRunning: false,
  });
}

/** An exception would change the exit status, and skip the application's own listeners. */
function runHandlers(): void {
  const registry = findRegistry();
  registry.isRunning = true;
  for (const wait of [...registry.handlers].map((handler) => bestEffort(handler))) if (wait !== undefined) bestEffort(wait);
  registry.isRunning = false;
}

export function addExitHandler(handler: ExitHandler): Undo {
  const { handlers, listener } = findRegistry();
  if (handlers.size === 0) process.on("exit", listener);
  handlers.add(handler);
  return () => {
    if (handlers.delete(handler) && handlers.size === 0) process.off("exit", listener);
  };
}

/** Bypasses process.stderr, which needs the event loop in a worker thread, and for a pipe on some systems. */
export function printAtExit(message: string): void {
  writeSync(2, `d-engine: ${message}\n`);
}

export function isInExitHandler(): boolean {
  return findRegistry().isRunning;
}
