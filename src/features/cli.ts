/** The CLI commands of each feature. Within a section of the help, they appear in this order. */
import type { FeatureCli } from "../cli/command.ts";
import { channelsCli } from "./channels/cli/commands.ts";
import { distributionsCli } from "./distributions/cli/commands.ts";
import { locksCli } from "./locks/cli/commands.ts";
import { queuesCli } from "./queues/cli/commands.ts";
import { rateLimitsCli } from "./rate-limits/cli/commands.ts";
import { tasksCli } from "./tasks/cli/commands.ts";
import { undoCli } from "./undo/cli/commands.ts";
import { webSessionsCli } from "./web-sessions/cli/commands.ts";

export const FEATURE_CLIS: readonly FeatureCli[] = [
  undoCli,
  locksCli,
  tasksCli,
  distributionsCli,
  queuesCli,
  rateLimitsCli,
  webSessionsCli,
  channelsCli,
];
