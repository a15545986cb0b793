/**
 * Engine.restore and Engine.recover, loaded on first use. They run the storage and the state machine
 * on the caller's thread, which otherwise needs neither.
 */
import { EventEmitter } from "node:events";
import { checkNodeVersion } from "../host/node-runtime.ts";
import type {
  BucketRestoreOptions,
  BucketRestoreResult,
  RecoverOptions,
  RecoverResult,
  RestoreOptions,
  RestoreResult,
} from "./restore-options.ts";

export function restoreLazily(options: BucketRestoreOptions): Promise<BucketRestoreResult>;
export function restoreLazily(options: RestoreOptions): Promise<RestoreResult>;
export async function restoreLazily(
  options: RestoreOptions | BucketRestoreOptions,
): Promise<RestoreResult | BucketRestoreResult> {
  checkNodeVersion();
  if (isFromBucket(options)) return await (await import("./restore-from-bucket.ts")).restoreFromBucket(options);
  // A stream that fails before it is read would otherwise crash the process. Reading it reports the error.
  const from = (options as RestoreOptions | undefined)?.from;
  if (from instanceof EventEmitter) from.once("error", () => {});
  return await (await import("./restore.ts")).restoreEngine(options);
}

/** Distinguishes a bucket's location from a stream, such as an HTTP response, which may also have a `url`. */
function isFromBucket(options: RestoreOptions | BucketRestoreOptions): options is BucketRestoreOptions {
  const from: unknown = options?.from;
  return typeof from === "object" && from !== null && ("url" in from || "store" in from) && !(Symbol.asyncIterator in from);
}

export async function recoverLazily(options: RecoverOptions): Promise<RecoverResult> {
  checkNodeVersion();
  return await (await import("./recover.ts")).recoverEngine(options);
}
