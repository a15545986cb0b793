/** The options for background work that all framework adapters accept. */
import { checkFlag } from "../client/validation.ts";
import { checkCloseOptions } from "../client/shutdown.ts";

export interface WorkSettings {
  /** If false, this replica can add jobs, but runs no worker, singleton, schedule or distributed item. Defaults to true. */
  readonly backgroundWork?: boolean | undefined;
  /** How long running functions have to finish when the application closes. Defaults to 5,000. */
  readonly graceMs?: number | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function checkWorkSettings({ backgroundWork, graceMs }: WorkSettings): void {
  checkFlag(backgroundWork, "backgroundWork");
  checkCloseOptions({ graceMs });
}
