/** Opens a node's initial state: either the key-value store or a custom state machine. */
import type { Storage } from "../storage/storage.ts";
import { assert } from "../core/assert.ts";
import type { Environment } from "./context/environment.ts";
import { KvState } from "./data/kv-state.ts";
import { UserMachine } from "./user-machine/user-machine.ts";
import { UserState } from "./user-machine/user-state.ts";
import { restoreMachine } from "./persistence/node-machine.ts";
import type { NodeOptions } from "./context/node-options.ts";
import type { ReplicatedState, StateHost } from "./context/replicated-state.ts";

/** An empty state corresponds to the first entry, which is the initial configuration. */
const BOOTSTRAP_ENTRY = { index: 1, clockMs: 0 };

type StateFactory = (host: StateHost) => ReplicatedState;

/**
 * Resolves to a factory for the node's state. Rejects with CORRUPT, INCOMPATIBLE, or the error from
 * opening a custom state machine. `onProgress` receives values from 0 to 1.
 */
export async function openState(
  environment: Environment,
  options: NodeOptions,
  storage: Storage,
  onProgress: (progress: number) => void,
): Promise<StateFactory> {
  if (options.stateMachine !== undefined) return await openUserState(environment, options.stateMachine.module, storage);
  const { clock, random } = environment;
  const pause = (): Promise<void> => new Promise((resolve) => clock.defer(resolve));
  const machine = await restoreMachine(storage, random, pause, options, onProgress);
  return (host) => new KvState({ machine, host, clock, random, options, onQuotaNeeded: environment.onQuotaNeeded });
}

async function openUserState(environment: Environment, module: string, storage: Storage): Promise<StateFactory> {
  const { clock } = environment;
  assert(environment.openStateMachine !== undefined, "the environment must support the configured state machine");
  const opened = await environment.openStateMachine();
  const machine = new UserMachine({ machine: opened, name: module === "" ? "(inline function)" : module, clock });
  const { store } = storage;
  const meta = store?.header?.meta;
  const applied = meta === undefined ? BOOTSTRAP_ENTRY : { index: meta.lastIncludedIndex, clockMs: meta.clockMs };
  try {
    if (store !== undefined) await machine.restore(store);
  } catch (error) {
    await machine.close().catch(() => {}); // Report the original error.
    throw error;
  }
  return (host) => new UserState({ machine, host, clock, applied, storage });
}
