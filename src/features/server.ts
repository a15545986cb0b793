/** The features that add gRPC services or HTTP routes to the server. The OpenAPI document lists them in this order. */
import { CHANNEL_SERVER } from "./channels/server/feature.ts";
import { LOCK_SERVER } from "./locks/server/feature.ts";
import { MACHINE_SERVER } from "./machines/server/feature.ts";
import { QUEUE_SERVER } from "./queues/server/feature.ts";
import { RATE_LIMIT_SERVER } from "./rate-limits/server/feature.ts";
import type { ServerFeature } from "../server/server-feature.ts";

export const SERVER_FEATURES: readonly ServerFeature[] = [
  LOCK_SERVER,
  QUEUE_SERVER,
  RATE_LIMIT_SERVER,
  CHANNEL_SERVER,
  MACHINE_SERVER,
];
