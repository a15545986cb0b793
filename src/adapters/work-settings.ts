/** The options for background work that all framework adapters accept. */
import type { Client } from "../client/client.ts";
import { workControlOf } from "../client/work-control.ts";
import { checkFlag } from "../client/validation.ts";
import { checkCloseOptions } from "../client/shutdown.ts";

export interface WorkSettings {
  /** If false, this replica can add jobs, but runs no worker, singleton, schedule or distributed item. Defaults to true. */
  readonly backgroundWork?: boolean | undefined;
  /**
   * How long running functions have to finish when the application closes. See `CloseOptions`.
   * After a signal, it can only shorten that time.
   */
  readonly graceMs?: number | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function checkWorkSettings({ backgroundWork, graceMs }: WorkSettings): void {
  checkFlag(backgroundWork, "backgroundWork");
  checkCloseOptions({ graceMs });
}

/**
 * If `handleSignals` is stopping the process, the client waits for the framework, so waiting for it here would deadlock.
 */
export async function closeWithFramework(client: Client | void, { graceMs }: WorkSettings): Promise<void> {
  if (client !== undefined && workControlOf(client).signals?.isStopping !== true) await client.close({ graceMs });
}
