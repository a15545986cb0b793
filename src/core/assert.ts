/**
 * Thrown when an invariant is violated, which is always a bug and never the result of bad input. The
 * process keeps running: a node or a client stops and reports INTERNAL, a backup reports the failure and
 * retries, and a server fails the affected call or closes its connection.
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
