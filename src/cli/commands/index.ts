/** The commands that the prompt of `dev` also accepts, in help order. */
import { FEATURE_CLIS } from "../../features/cli.ts";
import type { CliCommand, FeatureCli } from "../command.ts";
import { authRecover, authCommands } from "./auth.ts";
import { backupCommands } from "./backup.ts";
import { bootstrap } from "./bootstrap.ts";
import { certsCommands } from "./certs.ts";
import { checkDeployment, checkPerf } from "./check.ts";
import { compare } from "./compare.ts";
import { doctorCommands } from "./doctor.ts";
import { endpointCommands } from "./endpoint.ts";
import { history } from "./history.ts";
import { compact, kvCommands } from "./kv.ts";
import { leaseCommands } from "./lease.ts";
import { limitCommands } from "./limit.ts";
import { memberCommands, moveLeader, upgradeFinish } from "./member.ts";
import { recover, survivorInspect } from "./recover.ts";
import { roleCommands } from "./role.ts";
import { search } from "./search.ts";
import { snapshotCommands } from "./snapshot.ts";
import { status } from "./status.ts";
import { tree } from "./tree.ts";
import { txn } from "./txn.ts";
import { userCommands } from "./user.ts";
import { version } from "./version.ts";
import { watch } from "./watch.ts";

const ofFeatures = (section: keyof FeatureCli): CliCommand[] => FEATURE_CLIS.flatMap((feature) => feature[section] ?? []);

export const promptCommands: readonly CliCommand[] = [
  [kvCommands, watch, history, ofFeatures("keys"), txn],
  [leaseCommands, ofFeatures("coordination")],
  [status, doctorCommands, tree, search, ofFeatures("inspection")],
  [bootstrap, memberCommands, endpointCommands, moveLeader, upgradeFinish],
  [snapshotCommands, compare, backupCommands, survivorInspect, recover, compact],
  [userCommands, roleCommands, authCommands, authRecover, limitCommands, certsCommands],
  [checkDeployment, checkPerf, version],
].flat(2);
