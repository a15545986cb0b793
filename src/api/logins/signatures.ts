/**
 * A fair queue for signature operations. jose runs them in libuv's thread pool, which belongs to
 * the application, so unauthenticated clients may occupy only half of its default four threads.
 */
import type * as Jose from "jose";
import { FairTurns, type Asker } from "../../client/auth/fair-turns.ts";

const RUNNING_MAX = 2;
const WAITING_MAX = 4_096;

let loading: Promise<typeof Jose> | undefined;

/** Loads jose lazily, when the first token needs it. */
export function loadJose(): Promise<typeof Jose> {
  return (loading ??= import("jose"));
}

export class Signatures {
  readonly #turns = new FairTurns({ limit: "waitingSignatures", runningMax: RUNNING_MAX, waitingMax: WAITING_MAX });

  run<T>(asker: Asker, work: (jose: typeof Jose) => Promise<T>): Promise<T> {
    return this.#turns.run(asker, async () => work(await loadJose()));
  }
}
