/** Lets a framework adapter confine a client's background work to the time in which the application is fully started. */
import type { CloseOptions, ShutdownHandler, ShutdownServer } from "./background-work.ts";
import { invalidArgument } from "../errors.ts";
import type { Primitives } from "./primitives.ts";

export interface SignalHandling {
  /** Whether a signal has arrived that the application handles. */
  readonly isSignaled: boolean;
  /** Whether `handleSignals` is stopping the process. The client then closes by itself, once the cleanup has finished. */
  readonly isStopping: boolean;
  /** The server is closed as soon as a signal arrives, whoever handles it. */
  addServer(server: ShutdownServer): void;
  /** `close` runs only if the application does not handle the signal, and resolves when the requests have finished. */
  addFramework(close: () => unknown): void;
  addCleanup(cleanup: ShutdownHandler): void;
  /** Called when only a person can make the engine serve again. */
  onFailed?(reason: string): void;
  onClosed(): void;
}

export interface WorkControl {
  /** Keeps work that is declared from now on "waiting" until the returned function is called. */
  holdWork(): () => void;
  /** Closes the client's background work, and holds any that is declared later. BullMQ's workers go on. */
  closeWork(options: CloseOptions): Promise<void>;
  /** Returns a function that closes the work that is declared from now on, except for BullMQ's workers. */
  markWork(): (options: CloseOptions) => Promise<void>;
  /** Set if the client was opened with `handleSignals`. */
  readonly signals: SignalHandling | undefined;
}

/** A registered symbol, because an adapter can come from another copy of the package than its client. */
export const WORK_CONTROL: unique symbol = Symbol.for("d-engine.workControl");

/** Throws INVALID_ARGUMENT. */
export function workControlOf(client: Primitives): WorkControl {
  const control = (client as { readonly [WORK_CONTROL]?: WorkControl } | undefined)?.[WORK_CONTROL];
  if (control === undefined) throw invalidArgument("open", "must return a client, as in () => Engine.open(options)");
  return control;
}
