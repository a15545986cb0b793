/** The options that all framework adapters accept, and how they hold a client. */
import type { Client } from "../client/client.ts";
import { invalidArgument } from "../errors.ts";
import { workControlOf, type WorkControl } from "../client/work-control.ts";
import { checkFlag } from "../client/validation.ts";
import { checkCloseOptions } from "../client/shutdown.ts";

export interface WorkSettings {
  /**
   * A client that the application has opened, or the promise of one, in place of `open`. It stays open when the application
   * closes. Only the background work that has been declared since the start is closed then.
   */
  readonly client?: Client | PromiseLike<Client> | undefined;
  /** If false, this replica can add jobs, but runs no worker, singleton, schedule or distributed item. Defaults to true. */
  readonly backgroundWork?: boolean | undefined;
  /**
   * How long running functions have to finish when the application closes. See `CloseOptions`.
   * After a signal, it can only shorten that time.
   */
  readonly graceMs?: number | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function checkWorkSettings({ open, client, backgroundWork, graceMs }: WorkSettings & { readonly open?: unknown }): void {
  if (client !== undefined && open !== undefined) throw invalidArgument("client", "cannot be combined with `open`");
  if (client === undefined && typeof open !== "function")
    throw invalidArgument("open", "must be a function, such as () => Engine.open(options), unless `client` is set");
  checkFlag(backgroundWork, "backgroundWork");
  checkCloseOptions({ graceMs });
}

/** Holds new background work until `release` is called. `close` ends the application's work, and may be called without that. */
export function holdApplicationWork(control: WorkControl, { client: borrowed, graceMs }: WorkSettings): ApplicationWork {
  const closeLaterWork = control.markWork();
  const release = control.holdWork();
  // A borrowed client goes on to serve others.
  const close = (): Promise<void> =>
    borrowed === undefined ? control.closeWork({ graceMs }) : closeLaterWork({ graceMs }).then(release);
  return { release, close };
}

export interface ApplicationWork {
  release(): void;
  close(): Promise<void>;
}

/**
 * If `handleSignals` is stopping the process, the client waits for the framework, so waiting for it here would deadlock.
 */
export async function closeWithFramework(client: Client | void, { client: borrowed, graceMs }: WorkSettings): Promise<void> {
  if (client !== undefined && borrowed === undefined && workControlOf(client).signals?.isStopping !== true)
    await client.close({ graceMs });
}
