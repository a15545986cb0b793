/** The features' parts of the state machine. Like src/core, they are pure. */
import type { FeatureMachine, RecordContext, RecordValidator } from "../core/kv/state/feature-machine.ts";
import { CacheMachine } from "./cache/state/cache-machine.ts";
import { isCacheRecord } from "./cache/state/cache-records.ts";
import type { CommandSets } from "./commands.ts";
import { LogMachine } from "./machines/state/log-machine.ts";
import { isMachineLogRecord } from "./machines/state/log-records.ts";
import { QueueMachine } from "./queues/state/queue-machine.ts";
import { QueueRecordValidator } from "./queues/state/records/record-validation.ts";
import { isLimiterRecord } from "./rate-limits/state/counter-records.ts";
import { LimiterMachine } from "./rate-limits/state/limiter-machine.ts";
import { WebSessionMachine } from "./web-sessions/state/web-session-machine.ts";
import { isWebSessionRecord } from "./web-sessions/state/web-session-records.ts";
import { TYPE_UNFINISHED_JOB, TYPE_COMPLETED_JOB, TYPE_FAILED_JOB } from "./queues/state/records/queue-records.ts";

/** Requires a machine for each command set. */
type Appliers = { readonly [Name in keyof CommandSets]: FeatureMachine<NonNullable<ReturnType<CommandSets[Name]["read"]>>> };

export interface FeatureMachines extends Appliers {
  readonly queues: QueueMachine;
  readonly limiters: LimiterMachine;
  readonly webSessions: WebSessionMachine;
  readonly caches: CacheMachine;
  readonly machineLogs: LogMachine;
}

/** Their order is that of their maintenance, and is therefore replicated. */
export function createFeatureMachines(context: RecordContext): FeatureMachines {
  return {
    queues: new QueueMachine(context),
    limiters: new LimiterMachine(context),
    webSessions: new WebSessionMachine(context),
    caches: new CacheMachine(context),
    machineLogs: new LogMachine(context),
  };
}

/** Returns the validators for one restore. */
export function createRecordValidators(): readonly RecordValidator[] {
  return [
    new QueueRecordValidator(),
    { isValid: isLimiterRecord },
    { isValid: isWebSessionRecord },
    { isValid: isMachineLogRecord },
  ];
}

export const EVICTABLE_RECORD_VALIDATORS: readonly RecordValidator[] = [{ isValid: isCacheRecord }];

/** The records that the description of a snapshot file counts as jobs. */
export const JOB_RECORD_TYPES: readonly number[] = [TYPE_UNFINISHED_JOB, TYPE_COMPLETED_JOB, TYPE_FAILED_JOB];
