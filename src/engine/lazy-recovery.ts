/**
 * Engine.restore and Engine.recover, loaded on first use. They run the storage and the state machine
 * on the caller's thread, which otherwise needs neither.
 */
import { EventEmitter } from "node:events";
import type { RecoverOptions, RecoverResult } from "./recover.ts";
import type { RestoreOptions, RestoreResult } from "./restore.ts";

export async function restoreLazily(options: RestoreOptions): Promise<RestoreResult> {
  // A stream that fails before it is read would otherwise crash the process. Reading it reports the error.
  const from = (options as RestoreOptions | undefined)?.from;
  if (from instanceof EventEmitter) from.once("error", () => {});
  const { restoreEngine } = await import("./restore.ts");
  return await restoreEngine(options);
}

export async function recoverLazily(options: RecoverOptions): Promise<RecoverResult> {
  const { recoverEngine } = await import("./recover.ts");
  return await recoverEngine(options);
}
