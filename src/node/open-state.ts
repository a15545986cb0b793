/**
 * The state that a node begins with, of either kind: the key-value data, or a user's own state
 * machine.
 */
import { ANSWER_BYTES_MAX } from "../core/kv/limits.ts";
import type { RecoveredLog } from "../core/raft/ready.ts";
import { assertInvariant } from "../errors.ts";
import type { Storage } from "../storage/storage.ts";
import type { Environment } from "./context/environment.ts";
import { KvState } from "./data/kv-state.ts";
import { historyRules } from "./data/history-keeper.ts";
import { UserMachine } from "./user-machine/user-machine.ts";
import { UserState } from "./user-machine/user-state.ts";
import { restoreMachine } from "./stored/node-machine.ts";
import type { StoredSoFar } from "./stored/stored-state.ts";
import type { NodeOptions } from "./context/node-options.ts";
import type { ReplicatedState, StateHost } from "./context/replicated-state.ts";

/** An empty state stands for the first entry, which is the founding configuration. */
const FOUNDED = { index: 1, clockMs: 0 };

export interface OpenedState {
  readonly state: ReplicatedState;
  /** Checks between turns look at these key-value data. */
  readonly kv: KvState | undefined;
  /** Says what a record store held of the state when it was read. */
  readonly stored: StoredSoFar | undefined;
}

export interface OpenStateOptions {
  readonly environment: Environment;
  readonly options: NodeOptions;
  readonly storage: Storage;
  /** Describes the member's log. It is undefined if no log has been begun yet. */
  readonly log: RecoveredLog | undefined;
  /** Is told how much of the data is built, from 0 to 1. */
  onProgress(done: number): void;
}

/**
 * Answers what makes the state for its node. Rejects with CORRUPT, INCOMPATIBLE, or what a user's
 * machine is refused with.
 */
export function openState(parts: OpenStateOptions): Promise<(host: StateHost) => OpenedState> {
  return parts.options.stateMachine === undefined ? openKvState(parts) : openUserState(parts);
}

async function openKvState({
  environment,
  options,
  storage,
  onProgress,
}: OpenStateOptions): Promise<(host: StateHost) => OpenedState> {
  const { clock, random } = environment;
  const { watchersMax, answerBytesMax = ANSWER_BYTES_MAX } = options;
  const machine = await restoreMachine(storage, options, random, onProgress);
  return (host) => {
    const kv = new KvState({
      machine,
      host,
      clock,
      random,
      watchersMax,
      answerBytesMax,
      history: historyRules(options),
      turnRecordsMax: options.turnRecordsMax,
      watchPartEvents: options.watchPartEvents,
    });
    return { state: kv, kv, stored: machine.stored };
  };
}

async function openUserState({ environment, options, storage }: OpenStateOptions): Promise<(host: StateHost) => OpenedState> {
  const { clock } = environment;
  assertInvariant(environment.openStateMachine !== undefined, "an environment opens the state machine that its options name");
  const { module } = options.stateMachine!;
  const opened = await environment.openStateMachine();
  const machine = new UserMachine({ machine: opened, name: module === "" ? "given as a function" : module, clock });
  const { store } = storage;
  const meta = store?.header?.meta;
  const applied = meta === undefined ? FOUNDED : { index: meta.lastIncludedIndex, clockMs: meta.clockMs };
  try {
    if (store !== undefined) await machine.restore(store);
  } catch (error) {
    await machine.close().catch(() => {}); // The first error is the one to tell.
    throw error;
  }
  return (host) => ({
    state: new UserState({ machine, host, clock, applied, openStore: () => storage.store }),
    kv: undefined,
    stored: undefined,
  });
}
