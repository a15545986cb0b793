/** Lets a write outside a holder's own txn() depend on its lock, leadership or item. */
import { invalidArgument, type EngineError } from "../errors.ts";
import type { Comparison } from "./transaction.ts";

/** A lock, or the context of a run. The property survives a spread of that context. */
export interface FenceHolder {
  readonly "~fence": Fence;
}

export interface Fence {
  throwIfLost(): void;
  /** Returns comparisons that hold for as long as it is held, and never again. Their keys address the whole store. */
  toComparisons(): Comparison[];
  /** Returns the error for comparisons that have failed. */
  createLostError(): EngineError;
}

/** Throws INVALID_ARGUMENT, or LOST if the holder already knows that it is. */
export function fenceOf(holder: unknown): Fence {
  const fence = (holder as Partial<FenceHolder> | null)?.["~fence"];
  if (fence === undefined)
    throw invalidArgument("fence", "must be a lock, a leadership, or the whole context that a task's function has received");
  fence.throwIfLost();
  return fence;
}
