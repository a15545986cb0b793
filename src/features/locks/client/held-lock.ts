/** The handles given to the holder of a lock or leadership. See the Lock and Leadership interfaces. */
import { invalidArgument } from "../../../errors.ts";
import type { Fence, FenceHolder } from "../../../client/fence.ts";
import { describeValue } from "../../../client/validation.ts";
import type { CallOptions, Value } from "../../../client/kv.ts";
import type { Leadership, Lock, LockContext } from "../api.ts";
import type { Candidate } from "./candidate.ts";

/** Returns the execute() of a holder. */
export function bindExecute(fence: FenceHolder): LockContext["execute"] {
  return async (target, name, ...[input, options]) => {
    const machine = target as unknown as { execute?(...parameters: readonly unknown[]): Promise<unknown> } | undefined;
    if (typeof machine?.execute !== "function")
      throw invalidArgument("machine", `must be a machine that is open, got ${describeValue(target)}`);
    return await machine.execute(name, input, { ...(options as object | undefined), fence });
  };
}

/** The methods are bound because callers destructure them: `({ txn, throwIfLost }) => ...`. */
export class HeldLock implements Lock {
  readonly name: string;
  readonly key: string;
  readonly token: number;
  readonly #candidate: Candidate;

  constructor(candidate: Candidate) {
    this.#candidate = candidate;
    this.name = candidate.request.name;
    this.key = candidate.key;
    this.token = candidate.token;
  }

  get "~fence"(): Fence {
    return this.#candidate;
  }

  get signal(): AbortSignal {
    // Right after a pause, the signal must already be aborted even though no timer has fired yet.
    this.#candidate.isLost();
    return this.#candidate.cancellation.signal;
  }

  /** redlock passes a signal where we pass the lock. A ported `if (signal.aborted)` must not be silently false. */
  get aborted(): never {
    throw invalidArgument("lock", "is not an AbortSignal; use its signal, as in withLock(name, ({ signal }) => ...)");
  }

  readonly remainingMs: Lock["remainingMs"] = () => this.#candidate.remainingMs();
  readonly throwIfLost: Lock["throwIfLost"] = () => this.#candidate.throwIfLost();
  readonly txn: Lock["txn"] = (txn, options) => this.#candidate.txn(txn, options);
  readonly execute: Lock["execute"] = bindExecute(this);
  readonly release: Lock["release"] = (options) => this.#candidate.release(options);
  readonly close: Lock["close"] = () => this.#candidate.close();

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export class HeldLeadership extends HeldLock implements Leadership {
  readonly resign: Leadership["resign"] = this.release;

  readonly proclaim = async (value: Value, options?: CallOptions): Promise<void> => {
    await this.txn({ success: [{ put: this.key, value, ignoreLease: true }] }, options);
  };
}
