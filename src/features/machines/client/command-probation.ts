/**
 * Processes whose commands have the same source may still differ, in a helper function or a constant. Nothing shows that but
 * running them. So whenever the processes change, the first calls of each command are on *probation*: their results wait for a
 * verdict, as between rivals (electorate.ts). The code is usually the same, so a verdict that takes long is not waited for.
 */
import type { Revision } from "../../../client/kv.ts";
import type { Clock, Timer } from "../../../host/time/clock.ts";
import type { LoggedCommand } from "../format.ts";
import { MACHINE_PROBATION_WAIT_MS } from "../limits.ts";
import type { ProcessRegistry } from "./process-registry.ts";

const FIRST_CALLS = 16;

export class CommandProbation {
  readonly #clock: Clock;
  readonly #onTimeout: () => void;
  /** The sessions and statuses of the processes, or "" if no other can outvote this one. */
  #processes = "";
  readonly #calls = new Map<string, number>();
  /** The last entry that waits for a verdict. */
  #pending: { readonly revision: Revision; readonly timer: Timer } | undefined;
  /** Set from a timeout until the next verdict, so that a process which has been killed delays the others only once. */
  #isSuspended = false;

  constructor(clock: Clock, onTimeout: () => void) {
    this.#clock = clock;
    this.#onTimeout = onTimeout;
  }

  get isPending(): boolean {
    return this.#pending !== undefined;
  }

  onRegistryChange({ processes, isRegistered }: ProcessRegistry): void {
    const current = isRegistered && processes.size > 1 ? String([...processes].map(([id, { status }]) => id + status)) : "";
    if (current !== this.#processes) this.#calls.clear();
    this.#processes = current;
  }

  onCommands(commands: readonly LoggedCommand[], revision: Revision): void {
    if (this.#processes === "" || this.#isSuspended) return;
    let isDue = false;
    for (const command of commands) {
      const calls = this.#calls.get(command[0]) ?? 0;
      if (calls >= FIRST_CALLS) continue;
      this.#calls.set(command[0], calls + 1);
      isDue = true;
    }
    if (!isDue) return;
    this.cancel();
    const timer = this.#clock.setTimer(MACHINE_PROBATION_WAIT_MS, () => {
      this.#pending = undefined;
      this.#isSuspended = true;
      this.#onTimeout();
    });
    this.#pending = { revision, timer };
  }

  /** A majority has had this process's digest at the check at `revision`. */
  onConfirmed(revision: Revision): void {
    this.#isSuspended = false;
    if (this.#pending !== undefined && this.#pending.revision <= revision) this.cancel();
  }

  cancel(): void {
    this.#pending?.timer.cancel();
    this.#pending = undefined;
  }
}
