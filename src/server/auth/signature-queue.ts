/**
 * A fair queue for signature operations. jose runs them in libuv's thread pool, which belongs to
 * the application, so unauthenticated clients may occupy only half of its default four threads.
 */
import type * as Jose from "jose";
import { FairQueue, type Requester } from "../../client/auth/fair-queue.ts";

const SIGNATURE_CONCURRENCY_MAX = 2;
/**
 * Maximum number of queued signature operations, which unauthenticated clients can cause. Further
 * ones are rejected with OVERLOADED.
 */
const SIGNATURE_QUEUE_MAX = 4_096;

let josePromise: Promise<typeof Jose> | undefined;

/** Loads jose lazily, when the first token needs it. */
export function loadJose(): Promise<typeof Jose> {
  return (josePromise ??= import("jose"));
}

export class SignatureQueue {
  readonly #queue = new FairQueue({
    limit: "waitingSignatures",
    maxRunning: SIGNATURE_CONCURRENCY_MAX,
    maxWaiting: SIGNATURE_QUEUE_MAX,
  });

  run<T>(requester: Requester, work: (jose: typeof Jose) => Promise<T>): Promise<T> {
    return this.#queue.run(requester, async () => work(await loadJose()));
  }
}
