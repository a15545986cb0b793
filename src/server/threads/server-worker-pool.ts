/**
 * The server threads that run as workers. The first server thread starts them, rotates their
 * certificates, restarts any that exit unexpectedly, and closes them. All listen on the same ports,
 * and the kernel distributes the connections.
 */
import { threadEnvironment } from "../../host/threads/node-thread-environment.ts";
import { TIMER_MS_MAX, raceTimer } from "../../host/time/clock.ts";
import { Worker } from "node:worker_threads";
import { createEngineHandle, getHandleTransferList, type EngineHandle } from "../../engine/attached-engine.ts";
import type { Engine } from "../../engine/engine.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { EngineError, fromWire, type WireError } from "../../errors.ts";
import type { ListenAddress } from "../listen-addresses.ts";
import type { ListenerTls, ResolvedServeOptions } from "../serve-options.ts";
import { serverThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { resolverEnvironment } from "../../host/threads/node-package-resolver.ts";
import type { ServerThreadLog } from "../server-thread-log.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";

/** Delay before restarting a server thread that exited unexpectedly, so that one that keeps failing does not spin. */
const SERVER_THREAD_RESTART_MS = 1_000;
/** A server thread that is still running this long after the grace period of close() is terminated. */
const SERVER_THREAD_TERMINATE_MS = 2_000;

export interface ServerWorkerData extends Omit<ServerWorkerPoolOptions, "engine" | "log" | "entry"> {
  /** The version of the package that starts the thread. */
  readonly version: string;
  readonly handle: EngineHandle;
  readonly threadIndex: number;
}

export type ServerWorkerCommand =
  | { readonly kind: "renew"; readonly tls: ListenerTls }
  | { readonly kind: "close"; readonly graceMs: number };

/**
 * A message from a thread. Each thread reports once whether it is listening. Log lines are
 * forwarded too, because the logger is a function and cannot be passed to a thread.
 */
export type ServerWorkerReport =
  | { readonly kind: "listening" }
  | { readonly kind: "failed"; readonly error: WireError }
  | { readonly kind: "log"; readonly line: Parameters<ServerThreadLog> };

export interface ServerWorkerPoolOptions {
  readonly engine: Engine;
  readonly options: ResolvedServeOptions;
  /**
   * The listen addresses, with their bound ports. Only the first server thread serves Unix domain
   * sockets.
   */
  readonly addresses: readonly ListenAddress[];
  readonly clientUrls: readonly string[];
  /** Number of server threads, including the first, which is not managed here. */
  readonly serverThreads: number;
  readonly counters: SharedArrayBuffer;
  readonly log: ServerThreadLog;
  /** The thread's entry point. Default: this package's server-thread.js. */
  readonly entry?: URL;
}

export class ServerWorkerPool {
  readonly #options: ServerWorkerPoolOptions;
  readonly #workers = new Map<number, Worker>();
  #tls: ListenerTls | undefined;
  #isClosing = false;

  constructor(options: ServerWorkerPoolOptions) {
    this.#options = options;
    this.#tls = options.options.tls;
  }

  /**
   * Resolves when all threads are listening. If one fails, closes them all and rejects with the
   * first error.
   */
  async open(): Promise<void> {
    const starting: Promise<void>[] = [];
    for (let threadIndex = 1; threadIndex < this.#options.serverThreads; threadIndex++) starting.push(this.#start(threadIndex));
    const failed = (await Promise.allSettled(starting)).find((result) => result.status === "rejected");
    if (failed === undefined) return;
    await this.close(0);
    throw failed.reason;
  }

  #start(threadIndex: number): Promise<void> {
    const { engine, log, entry = serverThreadFile(), ...shared } = this.#options;
    const handle = createEngineHandle(engine);
    const options = { ...shared.options, tls: this.#tls };
    const addresses = shared.addresses.filter(({ kind }) => kind === "tcp");
    const data: ServerWorkerData = { ...shared, version: VERSION, handle, options, addresses, threadIndex };
    const worker = new Worker(entry, {
      workerData: data,
      transferList: getHandleTransferList(handle),
      execArgv: [],
      env: { ...threadEnvironment(), ...resolverEnvironment() },
      name: `d-engine server thread ${threadIndex}`,
    });
    this.#workers.set(threadIndex, worker);
    return new Promise((resolve, reject) => {
      let isListening = false;
      let reason = "unknown reason";
      worker.on("message", (report: ServerWorkerReport) => {
        if (report.kind === "log") return log(...report.line);
        isListening = report.kind === "listening";
        if (report.kind === "failed") reject(fromWire(report.error));
        else resolve();
      });
      worker.once("error", (error) => (reason = String(error)));
      worker.once("exit", () => {
        this.#workers.delete(threadIndex);
        const invariant = "a server thread does not exit during startup";
        reject(new EngineError("INTERNAL", `server thread exited during startup: ${reason}`, { invariant }));
        if (isListening && !this.#isClosing) this.#restart(threadIndex, reason);
      });
    });
  }

  #restart(threadIndex: number, reason: string): void {
    const { engine, log } = this.#options;
    if (internalsOf(engine)!.context.isClosed) return;
    if (engine.health().ready) log("error", "server thread exited; restarting", { reason });
    setTimeout(() => {
      if (this.#isClosing) return;
      try {
        this.#start(threadIndex).catch((error: unknown) => {
          if (!this.#isClosing) this.#restart(threadIndex, String(error));
        });
      } catch (error) {
        // If the engine is closed, do not retry: the application is about to close this server too.
        if (!EngineError.is(error, "CLOSED")) this.#restart(threadIndex, String(error));
      }
    }, SERVER_THREAD_RESTART_MS).unref();
  }

  /** Uses these certificates for new connections. The caller has validated them. */
  setCertificates(tls: ListenerTls): void {
    this.#tls = tls;
    this.#broadcast({ kind: "renew", tls });
  }

  /** Gracefully closes all threads. Never rejects. */
  async close(graceMs: number): Promise<void> {
    this.#isClosing = true;
    const exits = [...this.#workers.values()].map((worker) =>
      waitForExit(worker, Math.min(graceMs + SERVER_THREAD_TERMINATE_MS, TIMER_MS_MAX)),
    );
    this.#broadcast({ kind: "close", graceMs });
    await Promise.all(exits);
  }

  #broadcast(command: ServerWorkerCommand): void {
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- the target is a worker, not a window
    for (const worker of this.#workers.values()) worker.postMessage(command);
  }
}

async function waitForExit(worker: Worker, timeoutMs: number): Promise<void> {
  await raceTimer(createNodeClock(), timeoutMs, new Promise((resolve) => worker.once("exit", resolve)));
  await worker.terminate();
}
