/** `upgrade finish` raises the feature level of a cluster. */
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";

export const upgradeFinish: ProgramCommand = {
  spec: {
    name: "upgrade finish",
    summary: "Enable the new features of the version that all members run. After this, no member can be downgraded.",
    words: [],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("d_engine.server.cluster.ClusterManagementService", "FinishUpgrade", {});
      const { feature_level: featureLevel } = answer;
      await printAnswer(line, world, { featureLevel }, `cluster is at feature level ${featureLevel}\n`);
      return EXIT.done;
    });
  },
};
