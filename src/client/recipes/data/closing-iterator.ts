/** Lets a stream that is made by a generator be left at any moment. */

/**
 * A generator takes return() only after a next() that waits has settled, and runs no `finally` if
 * it has not begun. So this iterator first calls `close`, which must end what the generator reads.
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
