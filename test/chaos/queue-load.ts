/** A producer and a worker that report everything they do to the parent process. */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError, type Client } from "d-engine";
import { tell } from "../support/process-cluster.ts";

export const CHAOS_QUEUE = "chaos";
/** A job's completion increments its key under the first prefix, and stores its token under the second. */
export const COMPLETIONS = "completions/";
export const TOKENS = "tokens/";

export type QueueLoadCommand = { readonly kind: "startQueueLoad" } | { readonly kind: "stopProducer" };

export type QueueNotification =
  | { readonly queue: "added"; readonly ids: readonly string[] }
  | { readonly queue: "started"; readonly id: string; readonly token: number; readonly attempt: number; readonly pid: number }
  | { readonly queue: "error"; readonly text: string };

let producing: Promise<void> | undefined;
let isStopped = false;

const report = (notification: QueueNotification): void => tell(notification);

export async function runQueueLoadCommand(client: Client, { kind }: QueueLoadCommand): Promise<void> {
  if (kind === "stopProducer") {
    isStopped = true;
    return await producing;
  }
  const defaults = { maxAttempts: 1_000, maxStalls: 1_000, backoff: { delayMs: 50, factor: 1 } };
  const queue = client.queue<boolean>(CHAOS_QUEUE, { defaults });
  queue.work({ concurrency: 32, leaseTtlMs: 4_000, onError }, async ({ id, data: isStaged, attempt }, { token, stage }) => {
    report({ queue: "started", id, token, attempt, pid: process.pid });
    if (isStaged) stage({ success: [{ increment: COMPLETIONS + id }, { put: TOKENS + id, value: String(token) }] });
    await sleep(Math.random() * (Math.random() < 0.02 ? 1_000 : 30));
    if (Math.random() < 0.05) throw new Error("the handler failed");
  });
  const produce = async (): Promise<void> => {
    for (let burst = 0; !isStopped; burst++) {
      // The IDs of jobs that stage writes start with "s".
      const jobs = Array.from({ length: 1 + Math.floor(Math.random() * 60) }, (_, at) => {
        const data = at % 3 === 0;
        return { data, id: `${data ? "s" : "p"}${process.pid}-${Date.now()}-${burst}-${at}`, delayMs: at % 10 === 0 ? 200 : 0 };
      });
      await queue.addBulk(jobs).then(() => report({ queue: "added", ids: jobs.map(({ id }) => id) }), onError);
      await sleep(Math.random() * 800);
    }
  };
  producing = produce();
}

function onError(error: unknown): void {
  const isExpected = EngineError.is(error)
    ? error.isRetryable || error.mayHaveApplied || error.code === "LOST"
    : String(error).includes("the handler failed");
  if (!isExpected) report({ queue: "error", text: String(error) });
}
