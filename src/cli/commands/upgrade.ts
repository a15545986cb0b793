/** `upgrade finish` raises the feature level of a cluster. */
import type { CliCommand } from "../command.ts";
import { remoteCommand } from "../result-command.ts";

export const upgradeFinish: CliCommand = remoteCommand("upgrade finish")
  .description("Enable the new features of the version that all members run. After this, no member can be downgraded.")
  .runs(async (remote) => {
    const response = await remote.call("d_engine.server.cluster.ClusterManagementService", "FinishUpgrade", {});
    const { feature_level: featureLevel } = response;
    return { json: { featureLevel }, text: `cluster is at feature level ${featureLevel}\n` };
  });
