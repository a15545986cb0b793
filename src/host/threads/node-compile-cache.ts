/**
 * Extends Node's compile cache to the engine's threads, if the CLI or the application has enabled it.
 * Node keeps one cache per thread, and enables it in a worker only through the environment. Deno has no such cache.
 */
import type * as module from "node:module";

const compileCache = (): Partial<typeof module> => process.getBuiltinModule("node:module");

/** Returns the variables that make a new thread use this thread's cache. */
export function compileCacheEnvironment(): Record<string, string> {
  const directory = compileCache().getCompileCacheDir?.();
  // oxlint-disable-next-line node/no-process-env -- Node appends its version to the directory that it reports
  return directory === undefined ? {} : { NODE_COMPILE_CACHE: process.env["NODE_COMPILE_CACHE"] ?? directory };
}

/** Saves what this thread has compiled. Node otherwise waits for a clean exit, which a server may never have. */
export function flushCompileCache(): void {
  compileCache().flushCompileCache?.();
}
