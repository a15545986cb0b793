/**
 * Interfaces for a node's components. The node keeps them in a single list (components.ts), so adding one
 * takes one line there.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId } from "../../protocol/messages.ts";

/** Handlers for frames from peers, keyed by first byte. `now` is the node's clock in this iteration. */
export type FrameHandlers = Readonly<Record<number, (from: MemberId, bytes: Uint8Array, raft: Raft, now: number) => void>>;

/** A component implements only the methods that it needs. */
export interface NodeComponent extends Partial<PolledComponent>, Partial<PendingCalls> {
  /** Stops the component's timers and background work. May be called twice. */
  stop?(): void;
}

export function isPolled(component: NodeComponent): component is PolledComponent {
  return component.poll !== undefined;
}

/**
 * A component that runs in each iteration. It is polled only while Raft is running, from bootstrap
 * until the node stops.
 */
export interface PolledComponent {
  /**
   * Returns whether poll() would do nothing and deadline() would be Infinity, so that the node can
   * skip this component.
   */
  isIdle(raft: Raft): boolean;
  /**
   * Does this iteration's work. `now` is the node's clock, sampled after the iteration's input was
   * gathered.
   */
  poll(raft: Raft, now: number): void;
  /**
   * Returns the latest time, on the node's clock, for the next poll(). Infinity means that an event
   * will trigger the next iteration, and is the default.
   */
  deadline?(raft: Raft, now: number): number;
}

/** Returns the latest time for the next poll() of any of the components. */
export function earliestDeadline(components: readonly PolledComponent[], raft: Raft, now: number): number {
  let deadline = Number.POSITIVE_INFINITY;
  for (const component of components)
    if (component.deadline !== undefined && !component.isIdle(raft)) deadline = Math.min(deadline, component.deadline(raft, now));
  return deadline;
}

/** A component that holds local callers' pending calls. It is consulted for as long as the node is open. */
export interface PendingCalls {
  /** Drops an abandoned call without responding. Ignores calls that are not pending here. */
  cancel?(call: CallId): void;
  /** Fails the calls that have timed out. Returns the next deadline, on the node's clock. */
  expire(now: number): number;
  /**
   * Fails all calls with the error from `createError` when the node stops. `mayHaveApplied` is whether a
   * write may have been applied.
   */
  failAll(createError: (mayHaveApplied: boolean) => EngineError): void;
}

/** Calls `onExpired` with each entry that is due. Returns the earliest deadline of the others. */
export function expireDue<Key, Pending extends { readonly deadline: number }>(
  entries: ReadonlyMap<Key, Pending>,
  now: number,
  onExpired: (key: Key, pending: Pending) => void,
): number {
  let nextDeadline = Number.POSITIVE_INFINITY;
  for (const [key, pending] of entries) {
    if (pending.deadline <= now) onExpired(key, pending);
    else nextDeadline = Math.min(nextDeadline, pending.deadline);
  }
  return nextDeadline;
}
