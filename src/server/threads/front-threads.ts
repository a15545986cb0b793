/**
 * The server threads that run as workers. The first server thread starts them, rotates their
 * certificates, restarts any that exit unexpectedly, and closes them. All listen on the same ports,
 * and the kernel distributes the connections.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { Worker } from "node:worker_threads";
import { createEngineHandle, portsOf, type EngineHandle } from "../../client/opening/attached-engine.ts";
import type { Engine } from "../../client/engine.ts";
import { EngineError, fromWire, type WireError } from "../../errors.ts";
import type { ListenPlace } from "../listen-addresses.ts";
import type { ListenerTls, ResolvedServeOptions } from "../serve-options.ts";
import { frontThreadFile } from "../../thread-files.ts";
import type { FrontLog } from "./front-end.ts";
import { VERSION } from "../../version.ts";

/** Startup data for a thread. */
export interface FrontWorkerStart {
  /** The version of the package that starts the thread. */
  readonly version: string;
  readonly handle: EngineHandle;
  readonly options: ResolvedServeOptions;
  readonly places: readonly ListenPlace[];
  readonly clientUrls: readonly string[];
  readonly frontEnd: number;
  readonly frontEnds: number;
  readonly counts: SharedArrayBuffer;
}

/** A message to a thread. */
export type FrontOrder =
  | { readonly kind: "renew"; readonly tls: ListenerTls }
  | { readonly kind: "close"; readonly graceMs: number };

/**
 * A message from a thread. Each thread reports once whether it is listening. Log lines are
 * forwarded too, because the logger is a function and cannot be passed to a thread.
 */
export type FrontReport =
  | { readonly kind: "listening" }
  | { readonly kind: "failed"; readonly error: WireError }
  | { readonly kind: "log"; readonly line: Parameters<FrontLog> };

/** Delay before restarting a thread that exited unexpectedly. */
const RESTART_MS = 1_000;
/** A thread that is still running this long after the grace period is terminated. */
const END_MS = 2_000;

export interface FrontThreadsOptions {
  readonly engine: Engine;
  readonly options: ResolvedServeOptions;
  /**
   * The listen addresses, with their bound ports. Only the first server thread serves Unix domain
   * sockets.
   */
  readonly places: readonly ListenPlace[];
  readonly clientUrls: readonly string[];
  /** Number of server threads, including the first, which is not managed here. */
  readonly frontEnds: number;
  readonly counts: SharedArrayBuffer;
  readonly log: FrontLog;
  /** The thread's entry point. Default: this package's front-worker.mjs. */
  readonly entry?: URL;
}

/** The additional threads of one server. */
export class FrontThreads {
  readonly #options: FrontThreadsOptions;
  readonly #workers = new Map<number, Worker>();
  readonly #restarts = new Set<NodeJS.Timeout>();
  #tls: ListenerTls | undefined;
  #isClosing = false;

  constructor(options: FrontThreadsOptions) {
    this.#options = options;
    this.#tls = options.options.tls;
  }

  /**
   * Resolves when all threads are listening. If one fails, closes them all and rejects with the
   * first error.
   */
  async open(): Promise<void> {
    const starting: Promise<void>[] = [];
    for (let frontEnd = 1; frontEnd < this.#options.frontEnds; frontEnd++) starting.push(this.#start(frontEnd));
    const failed = (await Promise.allSettled(starting)).find((each) => each.status === "rejected");
    if (failed === undefined) return;
    await this.close(0);
    throw failed.reason;
  }

  #start(frontEnd: number): Promise<void> {
    const { engine, options, places, clientUrls, frontEnds, counts } = this.#options;
    const handle = createEngineHandle(engine);
    const start: FrontWorkerStart = {
      version: VERSION,
      handle,
      options: { ...options, tls: this.#tls },
      places: places.filter(({ kind }) => kind === "tcp"),
      clientUrls,
      frontEnd,
      frontEnds,
      counts,
    };
    const worker = new Worker(this.#options.entry ?? frontThreadFile(), {
      workerData: start,
      transferList: portsOf(handle),
      execArgv: [],
      env: {},
      name: `d-engine server thread ${frontEnd}`,
    });
    this.#workers.set(frontEnd, worker);
    return new Promise((resolve, reject) => {
      let isListening = false;
      let reason = "unknown reason";
      worker.on("message", (report: FrontReport) => {
        if (report.kind === "log") return this.#options.log(...report.line);
        isListening = report.kind === "listening";
        if (report.kind === "failed") reject(fromWire(report.error));
        else resolve();
      });
      worker.once("error", (error) => {
        reason = String(error);
      });
      worker.once("exit", () => {
        this.#workers.delete(frontEnd);
        reject(
          new EngineError("INTERNAL", `server thread exited during startup: ${reason}`, {
            invariant: "a server thread does not exit during startup",
          }),
        );
        if (isListening && !this.#isClosing) this.#restart(frontEnd, reason);
      });
    });
  }

  #restart(frontEnd: number, reason: string): void {
    this.#options.log("error", "server thread exited; restarting", { reason });
    const timer = setTimeout(() => {
      this.#restarts.delete(timer);
      try {
        this.#start(frontEnd).catch((error: unknown) => {
          if (!this.#isClosing) this.#restart(frontEnd, String(error));
        });
      } catch {
        // The engine is closed. The application that closed it will close this server too.
      }
    }, RESTART_MS);
    timer.unref();
    this.#restarts.add(timer);
  }

  /** Uses these certificates for new connections. The caller has validated them. */
  renew(tls: ListenerTls): void {
    this.#tls = tls;
    this.#tell({ kind: "renew", tls });
  }

  /** Gracefully closes all threads. Never rejects. */
  async close(graceMs: number): Promise<void> {
    this.#isClosing = true;
    for (const timer of this.#restarts) clearTimeout(timer);
    const ended = [...this.#workers.values()].map((worker) => endOf(worker, Math.min(graceMs + END_MS, TIMER_MS_MAX)));
    this.#tell({ kind: "close", graceMs });
    await Promise.all(ended);
  }

  #tell(order: FrontOrder): void {
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- to a thread, not to a window
    for (const worker of this.#workers.values()) worker.postMessage(order);
  }
}

async function endOf(worker: Worker, withinMs: number): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const exited = new Promise((resolve) => worker.once("exit", resolve));
  const late = new Promise((resolve) => {
    timer = setTimeout(resolve, withinMs);
  });
  await Promise.race([exited, late]);
  clearTimeout(timer);
  await worker.terminate();
}
