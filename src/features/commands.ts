/** The features' commands, which callers and members both load. */
import { QUEUE_FAMILY } from "./queues/commands/queue-codecs.generated.ts";
import { LIMITER_FAMILY } from "./rate-limits/commands/limiter-codecs.generated.ts";
import { WEB_SESSION_FAMILY } from "./web-sessions/commands/web-session-codecs.generated.ts";

export interface Families {
  readonly queues: typeof QUEUE_FAMILY;
  readonly limiters: typeof LIMITER_FAMILY;
  readonly webSessions: typeof WEB_SESSION_FAMILY;
}

export const FAMILIES: Families = { queues: QUEUE_FAMILY, limiters: LIMITER_FAMILY, webSessions: WEB_SESSION_FAMILY };

/** The family whose commands a transaction may contain. There is one, because such an operation has no opcode. */
export const TXN_FAMILY: Families["queues"] = QUEUE_FAMILY;

export type FeatureRejectionCode = {
  [Name in keyof Families]: keyof Families[Name]["declaration"]["rejections"];
}[keyof Families];
