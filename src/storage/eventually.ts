/**
 * Results that are either immediate or promised. The built-in backend is synchronous, which keeps it fast and lets the simulator
 * run it, whereas other backends return promises.
 */
export type Eventually<T> = T | Promise<T>;

/** Like a promise's then(), but synchronous unless the value is a promise. */
export function andThen<T, U>(value: Eventually<T>, next: (value: T) => Eventually<U>): Eventually<U> {
  return value instanceof Promise ? value.then(next) : next(value);
}

/** Like a promise's catch(), but synchronous unless the result is a promise. */
export function orElse<T>(run: () => Eventually<T>, onError: (error: unknown) => Eventually<T>): Eventually<T> {
  try {
    const result = run();
    return result instanceof Promise ? result.catch(onError) : result;
  } catch (error) {
    return onError(error);
  }
}
