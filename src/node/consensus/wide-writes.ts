/**
 * Backpressure for writes whose results can be long (core/kv/commands/wide-commands.ts). A result cannot
 * wait once its write is committed, because all later entries would wait with it. So such a write is
 * proposed only while its thread keeps up with its results, and only a few are in flight. The thread's
 * later writes wait behind it, which preserves their order. Other threads are not affected.
 */
import type { CallId } from "../context/boundary.ts";
import { ownerOf } from "../context/call-ids.ts";

/** For each thread. Each of them may have a result of the maximum size. */
const WIDE_WRITES_MAX = 4;

interface ThreadWrites {
  /** By sequence, in order. */
  readonly heldBack: Map<number, { readonly call: CallId; readonly isWide: boolean }>;
  readonly inFlight: Set<number>;
}

export class WideWrites {
  /** Only threads with batches in either collection. */
  readonly #threads = new Map<number, ThreadWrites>();

  /** A batch has left since the last admit(), so another may be due. */
  mayAdmit = false;

  get hasHeldBack(): boolean {
    if (this.#threads.size === 0) return false;
    for (const { heldBack } of this.#threads.values()) if (heldBack.size > 0) return true;
    return false;
  }

  /** Returns true if the batch must wait until admit() returns it. */
  holdsBack(call: CallId, sequence: number, isWide: boolean): boolean {
    const known = this.#threads.get(ownerOf(call));
    if (!isWide && (known === undefined || known.heldBack.size === 0)) return false;
    const thread = known ?? { heldBack: new Map(), inFlight: new Set() };
    this.#threads.set(ownerOf(call), thread);
    thread.heldBack.set(sequence, { call, isWide });
    return true;
  }

  /** Returns the sequences of the batches that may be proposed now. */
  admit(isBehind: (call: CallId) => boolean): number[] {
    const admitted: number[] = [];
    this.mayAdmit = false;
    for (const { heldBack, inFlight } of this.#threads.values()) {
      for (const [sequence, { call, isWide }] of heldBack) {
        if (isWide && (inFlight.size >= WIDE_WRITES_MAX || isBehind(call))) break;
        if (isWide) inFlight.add(sequence);
        heldBack.delete(sequence);
        admitted.push(sequence);
      }
    }
    return admitted;
  }

  /** The batch was applied or abandoned. */
  forget(call: CallId, sequence: number): void {
    const thread = this.#threads.get(ownerOf(call));
    if (thread === undefined) return;
    thread.heldBack.delete(sequence);
    thread.inFlight.delete(sequence);
    this.mayAdmit = true;
    if (thread.heldBack.size + thread.inFlight.size === 0) this.#threads.delete(ownerOf(call));
  }
}
