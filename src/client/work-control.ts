/** Lets a framework adapter confine a client's background work to the time in which the application is fully started. */
import type { CloseOptions, ShutdownHandler } from "./background-work.ts";
import { invalidArgument } from "../errors.ts";
import type { Primitives } from "./primitives.ts";

export interface SignalHandling {
  /** Whether a signal has arrived. The client then closes by itself, once the cleanup has finished. */
  readonly isStopping: boolean;
  /** `close` runs as soon as a signal arrives, and resolves when the requests in flight have finished. */
  addServer(close: () => unknown): void;
  addCleanup(cleanup: ShutdownHandler): void;
  /** Called when only a restart of the process can make a replica serve again. */
  onFailed?(reason: string): void;
  onClosed(): void;
}

export interface WorkControl {
  /** Keeps work that is declared from now on "waiting" until the returned function is called. */
  holdWork(): () => void;
  /** Closes the client's background work, and holds any that is declared later. Everything else stays usable. */
  closeWork(options: CloseOptions): Promise<void>;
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
