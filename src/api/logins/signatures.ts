/**
 * Gives turns to the work with signatures. The package jose does that work in libuv's thread pool,
 * which belongs to the application. So strangers may fill only half of its usual four threads.
 */
import type * as Jose from "jose";
import { FairTurns, type Asker } from "../../client/auth/fair-turns.ts";

const RUNNING_MAX = 2;
const WAITING_MAX = 4_096;

let loading: Promise<typeof Jose> | undefined;

/** Loads the package when the first token needs it. */
export function loadJose(): Promise<typeof Jose> {
  return (loading ??= import("jose"));
}

export class Signatures {
  readonly #turns = new FairTurns({ limit: "waitingSignatures", runningMax: RUNNING_MAX, waitingMax: WAITING_MAX });

  run<T>(asker: Asker, work: (jose: typeof Jose) => Promise<T>): Promise<T> {
    return this.#turns.run(asker, async () => work(await loadJose()));
  }
}
