/**
 * Gives an error the async stack trace of the caller awaiting it.
 *
 * An error that arrives in a message from the node is created far from its call, so its stack shows
 * only this package. Capturing a stack on every call would cost more than an entire put, but V8 can
 * follow a promise chain to the functions awaiting it. A failed call is therefore not rejected
 * directly: it is resolved with a promise that captures the stack once the chain is complete and
 * then rejects. Successful calls pay nothing.
 */

/**
 * Returns a thenable that rejects with `reason`, its stack rewritten to show the awaiting
 * functions. Use `resolve(rejectWithCallerStack(error))` instead of `reject(error)`. The error is
 * mutated, so each caller needs its own.
 */
export function rejectWithCallerStack(reason: Error): PromiseLike<never> {
  // An already settled promise ignores a thenable, whereas a real promise would cause an unhandled
  // rejection.
  // oxlint-disable-next-line unicorn/no-thenable -- see above
  return { then: (resolve, reject) => failedCall(reason).then(resolve, reject) };
}

async function failedCall(reason: Error): Promise<never> {
  // The chain is complete only after this function returns its promise.
  await Promise.resolve();
  Error.captureStackTrace(reason);
  throw reason;
}

/** Creates an error without capturing a stack trace, which is most of its cost. */
export function withoutStack<E extends Error>(create: () => E): E {
  const { stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw if the intrinsics are frozen.
  Reflect.set(Error, "stackTraceLimit", 0);
  try {
    return create();
  } finally {
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  }
}
