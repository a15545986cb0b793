/**
 * Thrown when a core invariant is violated. The node stops and reports INTERNAL, but the process
 * keeps running.
 */
export class InvariantError extends Error {
  constructor(invariant: string) {
    super(`broken invariant: ${invariant}`);
    this.name = "InvariantError";
  }
}

/** Throws InvariantError unless the invariant holds. Assertions stay enabled in production. */
export function assert(holds: boolean, invariant: string): asserts holds {
  if (!holds) throw new InvariantError(invariant);
}
