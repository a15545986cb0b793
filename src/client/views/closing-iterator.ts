/** Makes a generator-backed stream cancelable at any time. */
import type { Scan } from "../kv.ts";

/** Returns a stream of what `iterate` yields, with the lifecycle of `source`, which is a scan or a watch. */
export function derivedStream<T>(
  source: Scan<unknown>,
  iterate: () => AsyncGenerator<T, void>,
  close: () => Promise<void> = () => source.close(),
): Scan<T> {
  return {
    ready: (options) => source.ready(options),
    close,
    [Symbol.asyncDispose]: close,
    [Symbol.asyncIterator]: () => closingIterator(iterate(), close),
  };
}

/**
 * A generator handles return() only after a pending next() settles, and skips `finally` if it never
 * started. This iterator therefore calls `close` first, which must end the generator's source.
 */
export function closingIterator<T>(generator: AsyncGenerator<T, void>, close: () => unknown): AsyncIterableIterator<T> {
  return {
    [Symbol.asyncIterator]() {
      return this;
    },
    next: () => generator.next(),
    return: async () => {
      await close();
      return await generator.return();
    },
  };
}
