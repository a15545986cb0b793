import * as fc from "fast-check";

/**
 * Runs a property. If it is falsified, resolves to fast-check's report, whose `cause` is what the predicate threw.
 * A property that holds resolves to undefined.
 */
export function failureOf<T>(property: fc.Property<T>, parameters: fc.Parameters<T>): Promise<Error | undefined> {
  return fc.assert(property, parameters).then(
    () => undefined,
    (error: Error) => error,
  );
}
