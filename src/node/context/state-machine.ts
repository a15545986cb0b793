/**
 * Types for custom state machines, exported by `d-engine/raft`. The machine runs on the node's
 * thread. See user-machine/user-state.ts for how the node drives it and what happens if it
 * misbehaves.
 */

/** One command from the log. */
export interface Command {
  /** Log index of the command's entry. Commands proposed at the same time share an entry, in order. */
  readonly index: number;
  readonly term: number;
  /**
   * The lease clock when the leader proposed the command: a monotonic count of the milliseconds
   * since bootstrap during which the cluster had a leader. This is the only time source that a
   * state machine may use, and only differences are meaningful.
   */
  readonly clockMs: number;
  /** The command's payload. The machine may retain these bytes. */
  readonly bytes: Uint8Array;
}

/**
 * A state machine must be deterministic: the same commands must produce the same results and state
 * on every member, however they are batched into calls. `apply` must not use clocks, randomness,
 * I/O or promises. The machine starts empty each time its node is opened. Its latest snapshot is
 * then restored and all later commands are replayed.
 *
 * @experimental
 */
export interface StateMachine {
  /**
   * Applies up to 256 commands in order and returns one result for each. Throwing stops the node,
   * and every other member that applies the command, so return an error result for an invalid
   * command instead. The node is blocked while this runs and does not even send heartbeats.
   */
  apply(commands: readonly Command[]): readonly Uint8Array[];
  /**
   * Evaluates a query without changing the state. If it throws, only this call is rejected, with
   * INVALID_ARGUMENT.
   */
  read(query: Uint8Array): Uint8Array;
  /**
   * Returns the state as of this call, in chunks of any size, while `apply` continues to run. The
   * first chunk is pulled immediately, in the same iteration. Anything that later chunks need must
   * be immutable or copied by then. Each chunk is consumed before the next is requested. Several
   * snapshots may be open at once: one for this member's disk and one per lagging member.
   */
  snapshot(): Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
  /**
   * Replaces the entire state with a snapshot. Chunk boundaries differ from those that snapshot()
   * produced, and the stream must be read to its end. Nothing is applied or read until the promise
   * resolves. If it rejects, the node stops.
   */
  restore(chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /** Called when the node closes. The node waits up to two seconds for it. */
  close?(): void | Promise<void>;
}

/**
 * Opens a state machine. This is a module's default export, or can be passed directly with thread
 * "inline". `dataDir` is the node's directory, or "memory:".
 */
export type OpenStateMachine<Options = unknown> = (
  options: Options,
  context: { readonly dataDir: string },
) => StateMachine | Promise<StateMachine>;
