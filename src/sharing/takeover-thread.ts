/** Entry point of the thread that finishes a takeover for an exiting process, only to close the member (exit-takeover.ts). */
import { setTimeout as sleep } from "node:timers/promises";
import { workerData } from "node:worker_threads";
import { checkEngineOptions } from "../open/open-engine.ts";
import type { EngineOptions } from "../options/engine-options.ts";
import { EngineError, messageOf } from "../errors.ts";
import { connectPrivately } from "../host/ipc/node-private-socket.ts";
import { EXIT_WAIT_MS_MAX } from "../host/process/node-exit.ts";
import { NODE_SOCKET } from "../protocol/processes/process-messages.ts";
import type { TakeoverThreadStart } from "./exit-takeover.ts";
import { openHost, tryBecomeHost } from "./hosting.ts";
import { describeNodeOptions } from "./node-options.ts";
import { HOST_POLL_MS } from "./limits.ts";

const start = workerData as TakeoverThreadStart;
void takeOverAndClose(start.directory, { ...start.options, closeTimeoutMs: EXIT_WAIT_MS_MAX })
  // Discovery aborts if the member has already left or sealed.
  .catch((error: unknown) => (EngineError.is(error, "ABORTED") ? undefined : messageOf(error)))
  .then((failure) => start.result.postMessage(failure, []));

/** It never attaches, so that another host does not leave the member to this process again. The exit ends the loop. */
async function takeOverAndClose(directory: string, options: EngineOptions): Promise<void> {
  const resolved = checkEngineOptions(options);
  const discovery = resolved.discovery && { ...resolved.discovery, onlyResumes: true };
  for (; !(await hasHost(directory)); await sleep(HOST_POLL_MS)) {
    const election = await tryBecomeHost(directory);
    if (election === undefined) continue;
    const member = await openHost(directory, election, { ...resolved, discovery }, describeNodeOptions(options));
    // Only a leader flushes the backup.
    await member.node?.waitReady();
    return await member.stop({});
  }
}

function hasHost(directory: string): Promise<boolean> {
  return new Promise<boolean>((resolve, reject) => {
    const socket = connectPrivately(`${directory}/${NODE_SOCKET}`, () => {
      resolve(true);
      socket.destroy();
    });
    socket.on("error", reject).once("close", () => resolve(false));
  }).catch(() => false);
}
