/**
 * Backpressure for writes that can have large results (core/kv/commands/wide-commands.ts). Once a
 * write is committed, its result cannot be delayed without blocking all later entries. A wide write
 * is therefore proposed only while the calling thread keeps up with its results, and a window
 * limits how many are in flight. The thread's later writes queue behind it, which preserves their
 * order. Other threads are unaffected.
 */
import { assert } from "../../core/assert.ts";
import { WideWindow } from "../../core/kv/commands/wide-commands.ts";
import type { CallId } from "../../protocol/messages.ts";
import { threadOfCall } from "../../protocol/call-ids.ts";

/**
 * Number of wide writes per thread whose results are never truncated, however large. The other writes in
 * the window are admitted because earlier results were small, and their results are truncated if
 * the thread falls far behind.
 */
const WIDE_WRITES_GUARANTEED_MAX = 4;

interface ThreadWrites {
  /** By sequence, in order. */
  readonly heldBack: Map<number, { readonly call: CallId; readonly isWide: boolean }>;
  readonly inFlight: Set<number>;
  readonly guaranteed: Set<number>;
  readonly window: WideWindow;
}

export class WriteBackpressure {
  /** Has an entry only for threads with batches that are held back or in flight. */
  readonly #threads = new Map<number, ThreadWrites>();

  /** Whether a batch was removed since the last admit(), so that another may be admitted. */
  mayAdmit = false;

  get hasHeldBack(): boolean {
    if (this.#threads.size === 0) return false;
    for (const { heldBack } of this.#threads.values()) if (heldBack.size > 0) return true;
    return false;
  }

  /** Returns true if the batch must wait until admit() returns it. */
  holdIfNeeded(call: CallId, sequence: number, isWide: boolean): boolean {
    const existing = this.#threads.get(threadOfCall(call));
    if (!isWide && (existing === undefined || existing.heldBack.size === 0)) return false;
    const thread = existing ?? {
      heldBack: new Map(),
      inFlight: new Set(),
      guaranteed: new Set(),
      window: new WideWindow(WIDE_WRITES_GUARANTEED_MAX),
    };
    this.#threads.set(threadOfCall(call), thread);
    thread.heldBack.set(sequence, { call, isWide });
    return true;
  }

  /** Returns the sequences of the batches that may be proposed now. */
  admit(isBehind: (call: CallId) => boolean): number[] {
    const admitted: number[] = [];
    this.mayAdmit = false;
    for (const { heldBack, inFlight, guaranteed, window } of this.#threads.values()) {
      for (const [sequence, { call, isWide }] of heldBack) {
        if (isWide && (inFlight.size >= window.size || isBehind(call))) break;
        if (isWide) inFlight.add(sequence);
        if (isWide && guaranteed.size < WIDE_WRITES_GUARANTEED_MAX) guaranteed.add(sequence);
        heldBack.delete(sequence);
        admitted.push(sequence);
      }
    }
    return admitted;
  }

  /** Returns whether the batch is a wide one whose result must not be truncated. */
  isGuaranteed(call: CallId, sequence: number): boolean {
    return this.#threads.get(threadOfCall(call))?.guaranteed.has(sequence) === true;
  }

  onResult(call: CallId, bytes: number): void {
    this.#threads.get(threadOfCall(call))?.window.onResult(bytes);
  }

  /** Must be called when a batch has been applied or abandoned. */
  remove(call: CallId, sequence: number): void {
    const thread = this.#threads.get(threadOfCall(call));
    if (thread === undefined) return;
    thread.heldBack.delete(sequence);
    thread.inFlight.delete(sequence);
    thread.guaranteed.delete(sequence);
    assert(thread.guaranteed.size <= thread.inFlight.size, "only a write in flight has a guaranteed result");
    this.mayAdmit = true;
    if (thread.heldBack.size + thread.inFlight.size === 0) this.#threads.delete(threadOfCall(call));
  }
}
