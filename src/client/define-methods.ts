/** Adds `methods` to `target` as non-enumerable properties, like the methods of a class. */
export function defineMethods(target: object, methods: object): void {
  for (const [name, value] of Object.entries(methods) as [string, unknown][])
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
}
