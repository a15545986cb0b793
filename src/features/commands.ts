/** The features' commands, which callers and members both load. */
import { CACHE_COMMAND_SET } from "./cache/commands/cache-codecs.generated.ts";
import { MACHINE_LOG_COMMAND_SET } from "./machines/commands/machine-log-codecs.generated.ts";
import type { CommandSet, RecordCommand } from "../core/kv/declarations/command-set.ts";
import { QUEUE_COMMAND_SET } from "./queues/commands/queue-codecs.generated.ts";
import { LIMITER_COMMAND_SET } from "./rate-limits/commands/limiter-codecs.generated.ts";
import { WEB_SESSION_COMMAND_SET } from "./web-sessions/commands/web-session-codecs.generated.ts";

export interface CommandSets {
  readonly queues: typeof QUEUE_COMMAND_SET;
  readonly limiters: typeof LIMITER_COMMAND_SET;
  readonly webSessions: typeof WEB_SESSION_COMMAND_SET;
  readonly caches: typeof CACHE_COMMAND_SET;
  readonly machineLogs: typeof MACHINE_LOG_COMMAND_SET;
}

export const COMMAND_SETS: CommandSets = {
  queues: QUEUE_COMMAND_SET,
  limiters: LIMITER_COMMAND_SET,
  webSessions: WEB_SESSION_COMMAND_SET,
  caches: CACHE_COMMAND_SET,
  machineLogs: MACHINE_LOG_COMMAND_SET,
};

/** The sets whose commands a transaction may contain. An operation names one by its position, so the list is append-only. */
export const TXN_COMMAND_SETS: readonly CommandSet[] = [QUEUE_COMMAND_SET, MACHINE_LOG_COMMAND_SET] as CommandSet[];

export type TxnRecordCommand = NonNullable<ReturnType<CommandSets["queues" | "machineLogs"]["read"]>>;

/** No two of those sets have a command of the same kind. */
export function txnCommandSetOf({ kind }: RecordCommand): CommandSet {
  return TXN_COMMAND_SETS.find((commandSet) => commandSet.has(kind))!;
}

export type FeatureRejectionCode = {
  [Name in keyof CommandSets]: keyof CommandSets[Name]["declaration"]["rejections"];
}[keyof CommandSets];
