/**
 * Runs on every member that has a backup URL, and uploads while that member is the leader. It takes time,
 * randomness and I/O only from its arguments, so the simulator runs it as it is.
 */
import type { CallSender } from "../../client/calls/call-sender.ts";
import { EngineError } from "../../errors.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import { NodeSource } from "./node-source.ts";
import { Standby } from "./standby.ts";
import { TailUploader } from "./tail-uploader.ts";
import { UploadTerm, type FlushOptions, type UploadContext } from "./upload-term.ts";
import { BACKUP_POLL_MS } from "../limits.ts";

export interface UploaderOptions extends Omit<UploadContext, "source"> {
  readonly calls: CallSender;
  /** Default: BACKUP_CATCH_UP_READ_BYTES. */
  readonly catchUpReadBytes?: number | undefined;
}

export class Uploader {
  readonly #context: UploadContext;
  readonly #wakeup: Wakeup;
  readonly #standby: Standby;
  readonly #tail: TailUploader;
  #term: UploadTerm | undefined;
  #isStopped = false;

  /** Starts immediately, and runs until it is stopped or the node closes. */
  constructor({ calls, catchUpReadBytes, ...context }: UploaderOptions) {
    this.#context = { ...context, source: new NodeSource(calls, context.clock, catchUpReadBytes) };
    this.#wakeup = new Wakeup(context.clock);
    this.#standby = new Standby(this.#context);
    this.#tail = new TailUploader(this.#context);
    void this.#run();
  }

  /**
   * Resolves to true once everything that this member has applied is restorable from objects that were seen
   * in the bucket during the call, and to false if it is not the leader or stops being one. It waits for as long as the
   * bucket fails.
   */
  async flush(options: FlushOptions = {}): Promise<boolean> {
    // Refresh the position first, so that the flush covers the latest entries.
    if (!(await this.#poll())) return false;
    const term = this.#term;
    return (await term?.flush(options)) === true || (term?.isForked === true && this.flush(options));
  }

  stop(): void {
    this.#isStopped = true;
    this.#term?.stop();
    this.#tail.stop();
    this.#wakeup.notify();
    this.#context.bucket.close();
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      await this.#poll();
      await this.#wakeup.wait(Math.min(BACKUP_POLL_MS, this.#context.policy.intervalMs));
    }
  }

  /** Returns whether the node responded. Never rejects. */
  async #poll(): Promise<boolean> {
    try {
      const { position, report, candidate } = await this.#context.source.poll();
      if (this.#isStopped) return false;
      const isForked = this.#term?.isForked === true;
      if (position?.term !== this.#term?.term || isForked) {
        this.#term?.stop();
        this.#term = position && new UploadTerm(this.#context, position, isForked ? undefined : report);
      }
      if (position !== undefined) this.#term!.onPosition(position);
      const index = this.#term?.restorableIndex;
      if (index !== undefined) void this.#tail.prune(position!.clusterId, index);
      this.#standby.onReport(report, candidate);
      return true;
    } catch (error) {
      // A node that is merely slow is asked again.
      if (EngineError.is(error) && !error.isRetryable) this.stop();
      return false;
    }
  }
}
