/**
 * Closes a member for which an exiting process is responsible, although it has no ready node: its takeover is unfinished, or it
 * has just claimed a new cluster. A thread opens the directory again, and closes it (takeover-thread.ts).
 */
import { dirname } from "node:path";
import { MessageChannel, Worker, type MessagePort } from "node:worker_threads";
import type { EngineOptions } from "../options/engine-options.ts";
import { messageOf } from "../errors.ts";
import { type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import { releaseLocksAtExit } from "../storage/data-directory-lock.ts";
import { hasThreadFile, takeoverThreadFile } from "../thread-files.ts";

export interface TakeoverThreadStart {
  readonly directory: string;
  readonly options: EngineOptions;
  /** Gets the reason of a failure, or undefined. */
  readonly result: MessagePort;
}

/** `directory` is the one through which the processes find each other. No node of this thread may be running there. */
export function* takeOverAtExit(exit: Exit, directory: string, options: EngineOptions): ExitSteps {
  const dataDir = dirname(directory);
  for (const locked of [dataDir, directory]) releaseLocksAtExit(locked);
  const failure = yield* runThread(exit, directory, { ...options, dataDir, log: undefined, signal: undefined, audit: undefined });
  if (failure === undefined) return;
  /**
   * @message this process is exiting while it starts the node
   * The last writes may be only in the data directory, so keep it. See docs/troubleshooting.md#the-backup-was-not-sealed.
   */
  exit.warn(
    `this process is exiting while it starts the node of ${dataDir}, and failed to close it (${failure}). ` +
      "Unless another process takes over, the backup may be incomplete. A start with this data directory loses nothing",
  );
}

/** Returns the reason of a failure, or undefined. */
function* runThread(exit: Exit, directory: string, options: EngineOptions): ExitSteps<string | undefined> {
  const file = takeoverThreadFile();
  if (!hasThreadFile(file)) return "d-engine is bundled";
  const { port1, port2: result } = new MessageChannel();
  const workerData: TakeoverThreadStart = { directory, options, result };
  try {
    new Worker(file, { workerData, transferList: [result], execArgv: [], name: "d-engine takeover" }).unref();
  } catch (error) {
    return (error as Error).name === "DataCloneError"
      ? "its options are usable only on the application's thread"
      : messageOf(error);
  }
  const response = yield* exit.receive<string | undefined>(port1);
  return response === undefined ? "that did not finish in time" : response.message;
}
