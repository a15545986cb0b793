/**
 * Runs work when the process, or this worker thread, exits: on process.exit(), an uncaught exception, an unhandled
 * rejection or an empty event loop. No promise or timer runs by then, but other threads do, so this one can block on them.
 */
import { writeSync } from "node:fs";
import { isMainThread, receiveMessageOnPort, type MessagePort } from "node:worker_threads";
import type { Clock } from "../time/clock.ts";
import { createNodeClock } from "../time/node-clock.ts";
import { bestEffort } from "../best-effort.ts";
import type { Undo } from "../async/cancellation.ts";
import { EXIT_POLL_MS } from "../limits.ts";

/** Maximum delay of an exit by all handlers together. We promise three seconds, and Node.js needs a moment to end our threads. */
export const EXIT_WAIT_MS_MAX = 2_850;

/** A handler starts its work at once. After its first yield, it continues only when those of earlier stages have finished. */
const EXIT_STAGES = ["leases", "members", "openings", "takeovers"] as const;

/** Work that yields whenever it must wait, so that the handlers of one stage wait at the same time. */
export type ExitSteps<Result = void> = Generator<void, Result, void>;

export interface ExitHandler {
  readonly stage: (typeof EXIT_STAGES)[number];
  run(exit: Exit): ExitSteps;
}

/** The waits of one exit, all of which end by its deadline. */
export class Exit {
  /** On the monotonic clock, which the threads of a process share. */
  readonly deadline: number;
  readonly endsProcess: boolean = isMainThread;
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.deadline = clock.now() + EXIT_WAIT_MS_MAX;
  }

  /** Runs the handlers. The caller waits for EXIT_POLL_MS at each yield. */
  *run(handlers: Iterable<ExitHandler>): ExitSteps {
    const advance = ({ stage, steps }: { readonly stage: string; readonly steps: ExitSteps }): boolean => {
      try {
        return steps.next().done === false;
      } catch (error) {
        // An exception would change the exit status, and skip the application's own listeners.
        this.warn(`a step of the exit has failed (${stage}): ${(error instanceof Error && error.stack) || String(error)}`);
        return false;
      }
    };
    const started = [...handlers].map(({ stage, run }) => ({ stage, steps: run(this) })).filter(advance);
    for (const stage of EXIT_STAGES)
      for (let waiting = started.filter((each) => each.stage === stage); (waiting = waiting.filter(advance)).length > 0;) yield;
  }

  warn(message: string | undefined): void {
    if (message !== undefined) printAtExit(message);
  }

  *waitUntil(isDone: () => boolean, timeoutMs: number = EXIT_WAIT_MS_MAX): ExitSteps {
    const until = Math.min(this.deadline, this.#clock.now() + timeoutMs);
    // The application's tests may have frozen the clock before this package was loaded.
    for (let polls = 0; polls * EXIT_POLL_MS < timeoutMs && !isDone() && this.#clock.now() < until; polls++) yield;
  }

  sleep(ms: number): ExitSteps {
    return this.waitUntil(() => false, ms);
  }

  /** Returns undefined if no message arrives in time. */
  *receive<Message>(port: MessagePort): ExitSteps<{ readonly message: Message } | undefined> {
    let received: { readonly message: Message } | undefined;
    yield* this.waitUntil(() => (received = receiveMessageOnPort(port)) !== undefined);
    return received;
  }
}

/** All copies of this module share one listener, because Node.js warns about more than ten. */
const REGISTRY = Symbol.for("d-engine.exitHandlers");

interface Registry {
  readonly handlers: Set<ExitHandler>;
  readonly listener: () => void;
  isRunning: boolean;
}

const globals = globalThis as { [REGISTRY]?: Registry };

function runHandlers(): void {
  const registry = globals[REGISTRY];
  // An earlier listener may have closed the last client.
  if (registry === undefined) return;
  registry.isRunning = true;
  const neverNotified = new Int32Array(new SharedArrayBuffer(4));
  for (const _ of new Exit(createNodeClock()).run(registry.handlers)) Atomics.wait(neverNotified, 0, 0, EXIT_POLL_MS);
  registry.isRunning = false;
}

export function addExitHandler(stage: ExitHandler["stage"], run: ExitHandler["run"]): Undo {
  const handler = { stage, run };
  const { handlers, listener } = (globals[REGISTRY] ??= { handlers: new Set(), listener: runHandlers, isRunning: false });
  if (handlers.size === 0) process.on("exit", listener);
  handlers.add(handler);
  return () => {
    if (!handlers.delete(handler) || handlers.size > 0) return;
    process.off("exit", listener);
    delete globals[REGISTRY];
  };
}

/** Never throws. It bypasses warnings and process.stderr, which may need another iteration of the event loop. */
export function printAtExit(message: string): void {
  bestEffort(() => writeSync(2, `d-engine: ${message}\n`));
}

export function isInExitHandler(): boolean {
  return globals[REGISTRY]?.isRunning === true;
}
