/** Builds `Engine`, which looks like a class but is opened asynchronously. */
import { invalidArgument } from "../errors.ts";

/** Returns `methods` on a function that explains what to call instead of `new`. */
export function createFactory<Methods extends object>(name: string, methods: Methods): Methods {
  function rejectConstruction(): never {
    throw invalidArgument(name, `is not a constructor; use await ${name}.open(options)`);
  }
  return Object.assign(Object.defineProperty(rejectConstruction, "name", { value: name }), methods);
}
