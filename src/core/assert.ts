/**
 * Thrown when an invariant is violated, which is always a bug and never the result of bad input. The
 * process keeps running: a node stops and reports INTERNAL, and a server fails the affected call or
 * closes its connection.
 */
export class InvariantError extends Error {
  constructor(invariant: string) {
    super(`invariant violated: ${invariant}`);
    this.name = "InvariantError";
  }
}

/** Throws InvariantError unless the invariant holds. Assertions stay enabled in production. */
export function assert(condition: boolean, invariant: string): asserts condition {
  if (!condition) throw new InvariantError(invariant);
}
