/** Records the state of a process that a library could change behind the application's back. */

/** What each path holds. Values are compared by identity. */
export type ProcessSnapshot = Map<string, unknown>;

/** Reaches the methods of a module's classes: module, class, prototype. */
const DEPTH_MAX = 3;
/** Node.js changes these itself. Listeners are recorded through their public interface instead. */
const VOLATILE = /^process\.(?:moduleLoadList|_events|_eventsCount|_exiting|exitCode)$|^globalThis\.global(?:This)?$/;

/** `modules` are the namespaces of packages and built-in modules, by name. */
export function takeSnapshot(modules: Readonly<Record<string, object>>): ProcessSnapshot {
  const snapshot: ProcessSnapshot = new Map();
  const seen = new Set<unknown>();
  const visit = (path: string, owner: unknown, depth: number): void => {
    if (Object(owner) !== owner || depth > DEPTH_MAX || seen.has(owner)) return;
    seen.add(owner);
    for (const key of Reflect.ownKeys(owner as object)) {
      const at = `${path}.${String(key)}`;
      if (VOLATILE.test(at)) continue;
      const descriptor: { value?: unknown; get?: unknown } = Reflect.getOwnPropertyDescriptor(owner as object, key)!;
      snapshot.set(at, descriptor.get ?? descriptor.value);
      // Other objects are state, such as a module's connections, which changes by being used.
      if (typeof descriptor.value === "function" || key === "prototype") visit(at, descriptor.value, depth + 1);
    }
  };
  // A lazy global replaces its getter when it is first read.
  for (const key of Reflect.ownKeys(globalThis)) Reflect.get(globalThis, key);
  const { env, execArgv, stdout, stderr } = process;
  for (const [name, root] of Object.entries({ process, env, execArgv, globalThis, console, JSON, Math, Atomics, ...modules }))
    visit(name, root, 1);
  for (const [name, emitter] of Object.entries<NodeJS.EventEmitter>({ process, stdout, stderr }))
    for (const event of emitter.eventNames())
      for (const [at, listener] of emitter.listeners(event).toReversed().entries())
        snapshot.set(`listener ${at} of ${name} for ${String(event)}`, listener);
  snapshot.set("cwd", process.cwd());
  snapshot.set("user", process.geteuid?.());
  snapshot.set("capture callback", process.hasUncaughtExceptionCaptureCallback());
  // It is derived from V8's flags.
  snapshot.set("flags", process.getBuiltinModule("node:v8").cachedDataVersionTag());
  return snapshot;
}

/** Returns the paths that were added, changed or removed. */
export function compareSnapshots(before: ProcessSnapshot, after: ProcessSnapshot): string[] {
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((path) => before.has(path) !== after.has(path) || !Object.is(before.get(path), after.get(path)))
    .toSorted();
}
