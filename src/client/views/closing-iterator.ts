/** Makes a generator-backed stream cancelable at any time. */

/**
 * A generator handles return() only after a pending next() settles, and skips `finally` if it never
 * started. This iterator therefore calls `close` first, which must end the generator's source.
 */
export function closingIterator<T>(generator: AsyncGenerator<T, void>, close: () => unknown): AsyncIterator<T> {
  return {
    next: () => generator.next(),
    return: async () => {
      await close();
      return await generator.return();
    },
  };
}
