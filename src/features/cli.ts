/** The CLI commands of each feature. Within a section of the help, they appear in this order. */
import type { FeatureCli } from "../cli/command.ts";
import { cachesCli } from "./cache/cli/feature.ts";
import { channelsCli } from "./channels/cli/feature.ts";
import { distributionsCli } from "./distributions/cli/feature.ts";
import { locksCli } from "./locks/cli/feature.ts";
import { machinesCli } from "./machines/cli/feature.ts";
import { queuesCli } from "./queues/cli/feature.ts";
import { rateLimitsCli } from "./rate-limits/cli/feature.ts";
import { tasksCli } from "./tasks/cli/feature.ts";
import { undoCli } from "./undo/cli/feature.ts";
import { webSessionsCli } from "./web-sessions/cli/feature.ts";

export const FEATURE_CLIS: readonly FeatureCli[] = [
  undoCli,
  locksCli,
  tasksCli,
  distributionsCli,
  machinesCli,
  queuesCli,
  rateLimitsCli,
  webSessionsCli,
  cachesCli,
  channelsCli,
];
