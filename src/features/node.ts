/** The features' work on a node, outside the log. */
import { CACHE_NODE } from "./cache/node/feature.ts";
import { CHANNEL_NODE } from "./channels/node/feature.ts";
import { LOCK_NODE } from "./locks/node/feature.ts";
import { MACHINE_NODE } from "./machines/node/feature.ts";
import { QUEUE_NODE } from "./queues/node/feature.ts";
import { LIMITER_NODE } from "./rate-limits/node/feature.ts";
import { TASK_NODE } from "./tasks/node/feature.ts";
import { WEB_SESSION_NODE } from "./web-sessions/node/feature.ts";
import type { NodeFeature } from "../node/feature-hooks.ts";

export const NODE_FEATURES: readonly NodeFeature[] = [
  WEB_SESSION_NODE,
  CACHE_NODE,
  LIMITER_NODE,
  QUEUE_NODE,
  LOCK_NODE,
  CHANNEL_NODE,
  MACHINE_NODE,
  TASK_NODE,
];
