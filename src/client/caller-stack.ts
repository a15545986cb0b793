/**
 * Gives an error the stack of the caller who waits for it.
 *
 * An error that comes with a message from a node is made far from its call, so its stack shows only
 * this package. Taking a stack at each call would cost more than a whole put. But V8 can follow a
 * chain of promises to the functions that await it. So a call that fails is not rejected directly.
 * It is resolved with a promise that takes the stack once the chain is complete, and then rejects.
 * A call that succeeds does none of this.
 */

/**
 * Returns a promise that rejects with `reason`, whose stack then names the functions that await
 * the promise. Write `resolve(failure(error))` in the place of `reject(error)`. The error is
 * changed, so each caller needs its own.
 */
export function failure(reason: Error): PromiseLike<never> {
  // A promise that has settled already ignores this object. A real promise would reject unhandled.
  // oxlint-disable-next-line unicorn/no-thenable -- see above
  return { then: (resolve, reject) => failedCall(reason).then(resolve, reject) };
}

async function failedCall(reason: Error): Promise<never> {
  // The chain is complete only after this function has returned its promise.
  await Promise.resolve();
  Error.captureStackTrace(reason);
  throw reason;
}
