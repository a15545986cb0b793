/** The environment variables of the engine's threads. */
import { clockEnvironment } from "../time/node-timers.ts";
import { compileCacheEnvironment } from "./node-compile-cache.ts";

/** Returns the environment for a new thread. It has none of the application's variables, which could load instrumentation. */
export function threadEnvironment(): Record<string, string> {
  return { ...compileCacheEnvironment(), ...clockEnvironment() };
}
