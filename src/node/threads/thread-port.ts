/**
 * Runs a node on its own thread, so that a blocked application loses neither leadership nor leases.
 * The thread starts without execArgv or the application's environment, which keeps out the
 * application's instrumentation and loaders.
 */
import { extname } from "node:path";
import { MessageChannel, Worker } from "node:worker_threads";
import { EXIT_WAIT_MS_MAX, type Exit, type ExitSteps } from "../../host/process/node-exit.ts";
import { threadEnvironment } from "../../host/threads/node-thread-environment.ts";
import { StandbyThread } from "../../host/threads/node-standby-thread.ts";
import { getTransferList } from "./attached-port.ts";
import type { FromNode, NodePort, ToNode } from "../../protocol/messages.ts";
import { Succession } from "../../protocol/succession.ts";
import { threadHeapLimits } from "../../host/memory/node-memory.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { checkThreadFile, diskThreadFile, nodeThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { createMailboxMemory, Mailbox, type Posted } from "./mailbox.ts";
import type { ProcessListenerOptions } from "./process-listener.ts";
import type { AttachRequest, ListenerRequest, StandbyStart, WorkerStart } from "./worker.ts";
import { resolverEnvironment } from "../../host/threads/node-package-resolver.ts";
import { RUNTIME } from "../../host/node-runtime.ts";
import { DISK_THREAD_OPTIONS } from "../../storage/limits.ts";

/**
 * Runs first in a standby thread. The disk thread must be the node's child, so that it stops with it, but would otherwise
 * start only after the node's code has been compiled, which takes as long as starting a thread. The code is a string because
 * bundlers would have to copy another file.
 */
const LAUNCHER = `
import { Worker, workerData } from "node:worker_threads";
workerData.diskThread = new Worker(new URL(workerData.diskWorkerUrl), { ...workerData.diskOptions, execArgv: [] });
workerData.diskThread.on("error", () => {}).on("exit", () => delete workerData.diskThread).unref();
await import(workerData.workerUrl);`;

/** Throws INVALID_ARGUMENT if a worker file is missing. */
export function openNodeThread(
  options: NodeOptions,
  workerUrl: URL | undefined,
  listener?: ProcessListenerOptions,
  standby?: StandbyThread,
): NodePort {
  const { file, diskFile } = locateThreadFiles(workerUrl);
  checkThreadFile(file);
  if (options.directory !== undefined) checkThreadFile(diskFile);
  const mailboxes = { calls: createMailboxMemory(), responses: createMailboxMemory() };
  const calls = new Mailbox<ToNode>(mailboxes.calls);
  const responses = new Mailbox<FromNode>(mailboxes.responses);
  const hasStopped = new Int32Array(new SharedArrayBuffer(4));
  const start: WorkerStart = { version: VERSION, options, diskWorkerUrl: diskFile.href, listener, mailboxes, hasStopped };
  const worker = standby?.activate(start) ?? spawnNodeThread(file, start, options);
  let reason: string | undefined;
  let onExit: ((reason: string | undefined) => void) | undefined;
  worker.on("error", (error) => (reason = String(error))).on("exit", () => onExit?.(reason));
  return {
    post: (messages: readonly ToNode[]) => {
      if (!calls.post(worker, messages)) worker.postMessage(messages, getTransferList(messages));
    },
    onMessages: (receive) => {
      worker.on("message", (posted: Posted<FromNode>) => receive(responses.receive(posted)));
    },
    onExit: (callback) => {
      onExit = callback;
    },
    canRevokeAtExit: true,
    succession: listener && new Succession(listener.succession),
    hasStopped: () => Atomics.load(hasStopped, 0) === 1 || worker.threadId === -1,
    ref: () => worker.ref(),
    unref: () => worker.unref(),
    terminate: async () => {
      await worker.terminate();
    },
    attach: () => {
      const { port1, port2 } = new MessageChannel();
      const request: AttachRequest = { attach: port1 };
      worker.postMessage(request, [port1]);
      return port2;
    },
    acceptProcesses: () => worker.postMessage({ processes: "accept" } satisfies ListenerRequest, []),
    callRoll: () => worker.postMessage({ processes: "callRoll" } satisfies ListenerRequest, []),
  };
}

/** Closes a node from the exit listener, unless it runs on this thread. */
export function* stopNodeAtExit(exit: Exit, port: NodePort): ExitSteps {
  if (port.hasStopped === undefined) return;
  port.post([{ kind: "close", timeoutMs: EXIT_WAIT_MS_MAX }]);
  yield* exit.waitUntil(port.hasStopped);
}

/** Loads the threads of a node and its disk for a later openNodeThread(). Without `options`, they suit any. */
export function preloadNodeThread(workerUrl: URL | undefined, options?: NodeOptions): StandbyThread {
  const { file, diskFile } = locateThreadFiles(workerUrl);
  const hasDisk = options === undefined || options.directory !== undefined;
  const start: StandbyStart = { version: VERSION, options: undefined, diskWorkerUrl: hasDisk ? diskFile.href : undefined };
  if (!hasDisk || RUNTIME !== "Node.js") return new StandbyThread(file, () => spawnNodeThread(file, start, options));
  const launcher = new URL(`data:text/javascript,${encodeURIComponent(LAUNCHER)}`);
  const workerData = { ...start, workerUrl: file.href, diskOptions: DISK_THREAD_OPTIONS };
  return new StandbyThread(file, () => spawnNodeThread(launcher, workerData, options));
}

/** A custom store may have dependencies. */
function mayImportModules(options: NodeOptions | undefined): boolean {
  return options === undefined || typeof options.store === "object";
}

function spawnNodeThread(file: URL, workerData: WorkerStart | StandbyStart, options: NodeOptions | undefined): Worker {
  return new Worker(file, {
    workerData,
    execArgv: [],
    resourceLimits: threadHeapLimits(),
    env: { ...threadEnvironment(), ...(mayImportModules(options) ? resolverEnvironment() : {}) },
    name: "d-engine",
  });
}

/**
 * The disk worker is next to the node's and has the same extension: /app/worker.mjs uses
 * /app/disk-worker.mjs.
 */
function locateThreadFiles(workerUrl: URL | undefined): { readonly file: URL; readonly diskFile: URL } {
  if (workerUrl === undefined) return { file: nodeThreadFile(), diskFile: diskThreadFile() };
  return { file: workerUrl, diskFile: new URL(`disk-worker${extname(workerUrl.pathname)}`, workerUrl) };
}
