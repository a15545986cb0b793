/** `upgrade finish` raises the feature level of a cluster. */
import { REQUEST_OPTIONS, withRemote } from "../remote.ts";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT } from "../exit.ts";

export const upgradeFinish: CliCommand = {
  spec: {
    name: "upgrade finish",
    summary: "Enable the new features of the version that all members run. After this, no member can be downgraded.",
    positionals: [],
    options: REQUEST_OPTIONS,
  },
  run: async (line, io) => {
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("d_engine.server.cluster.ClusterManagementService", "FinishUpgrade", {});
      const { feature_level: featureLevel } = response;
      await printResult(line, io, { featureLevel }, `cluster is at feature level ${featureLevel}\n`);
      return EXIT.ok;
    });
  },
};
