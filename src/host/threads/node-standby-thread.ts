/** A worker thread that loads its code ahead of time, and receives its startup data once it is needed. */
import { statSync } from "node:fs";
import type { Transferable, Worker } from "node:worker_threads";
import { bestEffort } from "../best-effort.ts";

export class StandbyThread {
  readonly #file: URL;
  readonly #changedAt: number | undefined;
  #worker: Worker | undefined;

  /** `spawn` starts a thread on `file` that waits for one message. It does not keep the process alive until then. */
  constructor(file: URL, spawn: () => Worker) {
    this.#file = file;
    this.#changedAt = readChangeTime(file);
    // A failure only loses the head start. The thread that is started instead reports it.
    const forget = (): void => {
      this.#worker = undefined;
    };
    this.#worker = bestEffort(spawn)?.on("error", forget).on("exit", forget);
    this.#worker?.unref();
  }

  /** Sends the startup data and returns the thread. Returns undefined if it has exited or has already been activated. */
  activate(data: object, transfer: Transferable[] = []): Worker | undefined {
    // After an upgrade in place, the previous version must not open data that the new one may have written.
    if (readChangeTime(this.#file) !== this.#changedAt) this.close();
    const worker = this.#worker;
    worker?.postMessage(data, transfer);
    worker?.ref();
    this.#worker = undefined;
    return worker;
  }

  /** Stops the thread, unless it has been activated. */
  close(): void {
    void this.#worker?.terminate();
    this.#worker = undefined;
  }
}

function readChangeTime(file: URL): number | undefined {
  return bestEffort(() => statSync(file).ctimeMs);
}
