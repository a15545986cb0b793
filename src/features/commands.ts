/** The features' commands, which callers and members both load. */
import { CACHE_COMMAND_SET } from "./cache/commands/cache-codecs.generated.ts";
import { QUEUE_COMMAND_SET } from "./queues/commands/queue-codecs.generated.ts";
import { LIMITER_COMMAND_SET } from "./rate-limits/commands/limiter-codecs.generated.ts";
import { WEB_SESSION_COMMAND_SET } from "./web-sessions/commands/web-session-codecs.generated.ts";

export interface CommandSets {
  readonly queues: typeof QUEUE_COMMAND_SET;
  readonly limiters: typeof LIMITER_COMMAND_SET;
  readonly webSessions: typeof WEB_SESSION_COMMAND_SET;
  readonly caches: typeof CACHE_COMMAND_SET;
}

export const COMMAND_SETS: CommandSets = {
  queues: QUEUE_COMMAND_SET,
  limiters: LIMITER_COMMAND_SET,
  webSessions: WEB_SESSION_COMMAND_SET,
  caches: CACHE_COMMAND_SET,
};

/** The command set whose commands a transaction may contain. There is one, because such an operation has no opcode. */
export const TXN_COMMAND_SET: CommandSets["queues"] = QUEUE_COMMAND_SET;

export type FeatureRejectionCode = {
  [Name in keyof CommandSets]: keyof CommandSets[Name]["declaration"]["rejections"];
}[keyof CommandSets];
