/**
 * Gives up the leases of a client's features when its process exits.
 *
 *   1. Every lease is marked as lost, including those whose grant is in flight. A later exit listener may throw, and the
 *      program then goes on.
 *   2. If there are child processes, which would outlive this one, the signals of the locks, tasks and jobs abort. Otherwise they
 *      do so only if the program goes on, because their listeners are the application's code, and may even exit again.
 *   3. Only then is the thread that renews the leases asked to revoke them. This thread blocks until it has.
 */
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { Undo } from "../../host/async/cancellation.ts";
import { addExitHandler, type Exit, type ExitSteps } from "../../host/process/node-exit.ts";
import { mayHaveChildProcesses } from "../../host/process/node-process.ts";
import type { LeaseDeadline } from "../../protocol/leases/lease-deadline.ts";
import type { NodePort } from "../../protocol/messages.ts";
import type { ClientContext } from "../calls/client-context.ts";
import type { LeaseId } from "../kv.ts";
import type { LocalLease } from "./local-lease.ts";

/** How long an exit waits for the revocations. Without a quorum that is in vain, and a member needs the rest of the time. */
const EXIT_REVOCATION_MS_MAX = 500;

export interface FeatureLease {
  readonly id: LeaseId;
  readonly caller: Caller | undefined;
  readonly slot: LeaseDeadline;
  /** Undefined while the grant is in flight. */
  handle: LocalLease | undefined;
}

/** One per client core. */
export class FeatureLeases {
  readonly #context: ClientContext;
  readonly #port: Pick<NodePort, "canRevokeAtExit">;
  readonly #leases = new Set<FeatureLease>();
  #removeExitHandler: Undo | undefined;

  constructor(context: ClientContext, port: Pick<NodePort, "canRevokeAtExit">) {
    this.#context = context;
    this.#port = port;
  }

  /** Registers a lease. Call it before the grant is sent, and call the returned function once the lease has ended. */
  add(lease: FeatureLease): Undo {
    const { settings, isClosed } = this.#context;
    if (settings.releaseOnExit && this.#port.canRevokeAtExit === true && !isClosed)
      this.#removeExitHandler ??= addExitHandler("leases", (exit) => this.#onExit(exit));
    this.#leases.add(lease);
    return () => void this.#leases.delete(lease);
  }

  close(): void {
    this.#removeExitHandler?.();
  }

  /** Starts revoking all leases. Returns the futex word that signals completion, or undefined if there is nothing to revoke. */
  giveUp({ abortsAtOnce = true }: { readonly abortsAtOnce?: boolean } = {}): Int32Array | undefined {
    const { calls, clock, isClosed } = this.#context;
    const leases = [...this.#leases];
    if (leases.length === 0 || isClosed) return undefined;
    for (const { handle } of leases) handle?.abandon();
    for (const { slot } of leases) slot.markLost();
    const abort = (): void => {
      for (const { handle } of leases) handle?.onProcessExit();
    };
    if (abortsAtOnce) abort();
    else clock.setTimer(0, abort);
    const isDone = new Int32Array(new SharedArrayBuffer(4));
    const revoked = leases.map(({ id, caller, handle }) => ({ id, caller, isGranted: handle !== undefined }));
    calls.send({ kind: "revokeAtExit", leases: revoked, timeoutMs: EXIT_REVOCATION_MS_MAX, isDone });
    calls.flush();
    return isDone;
  }

  *#onExit(exit: Exit): ExitSteps {
    const isDone = this.giveUp({ abortsAtOnce: mayHaveChildProcesses() });
    if (isDone !== undefined) yield* exit.waitUntil(() => Atomics.load(isDone, 0) === 1, EXIT_REVOCATION_MS_MAX);
  }
}
