/**
 * Opens a custom state machine, from a module loaded on the node's thread or a function on the
 * caller's thread.
 */
import type { StateMachineModule } from "../context/node-options.ts";
import { invalidArgument } from "../../errors.ts";
import type { OpenStateMachine, StateMachine } from "../context/state-machine.ts";

/**
 * Loads the module and opens its state machine. Rejects with INVALID_ARGUMENT if the module cannot
 * be loaded, or its default export is not a function that returns a state machine.
 */
export async function loadStateMachine({ module, options }: StateMachineModule, dataDir: string): Promise<StateMachine> {
  let loaded: { readonly default?: unknown };
  try {
    // The magic comments make bundlers leave this import alone, since the user's module path is
    // known only at runtime.
    loaded = (await import(/* webpackIgnore: true */ /* @vite-ignore */ module)) as { readonly default?: unknown };
  } catch (cause) {
    throw invalidArgument("stateMachine", `failed to load ${module}: ${String(cause)}`, { cause });
  }
  if (typeof loaded.default !== "function")
    throw invalidArgument("stateMachine", `the default export of ${module} is not a function`);
  return openStateMachine(loaded.default as OpenStateMachine, { name: module, options, dataDir });
}

/**
 * Calls a state machine factory. Rejects with INVALID_ARGUMENT if it throws or does not return a
 * state machine.
 */
export async function openStateMachine<Options>(
  open: OpenStateMachine<Options>,
  { name, options, dataDir }: { readonly name: string; readonly options: Options; readonly dataDir: string },
): Promise<StateMachine> {
  let machine: Partial<StateMachine> | undefined;
  try {
    machine = await open(options, { dataDir });
  } catch (cause) {
    throw invalidArgument("stateMachine", `failed to open ${name}: ${String(cause)}`, { cause });
  }
  for (const method of ["apply", "read", "snapshot", "restore"] as const) {
    if (typeof machine?.[method] !== "function")
      throw invalidArgument("stateMachine", `${name} returned a value without a ${method}() method`);
  }
  return machine as StateMachine;
}
