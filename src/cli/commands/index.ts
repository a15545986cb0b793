/** The commands that the prompt of `dev` also accepts, in help order. */
import type { CliCommand } from "../command.ts";
import { authCommands } from "./auth.ts";
import { authRecover } from "./auth-recover.ts";
import { bootstrap } from "./bootstrap.ts";
import { certsCommands } from "./certs.ts";
import { checkPerf } from "./check-perf.ts";
import { compact } from "./compact.ts";
import { compare } from "./compare.ts";
import { endpointHashKv, endpointHealth, endpointStatus } from "./endpoint.ts";
import { memberCommands } from "./member.ts";
import { moveLeader } from "./move-leader.ts";
import { status } from "./status.ts";
import { del } from "./del.ts";
import { distributionCommands } from "../../features/distributions/cli/distribution.ts";
import { doctorCommands } from "./doctor.ts";
import { elect } from "../../features/locks/cli/elect.ts";
import { get } from "./get.ts";
import { history } from "./history.ts";
import { leaseCommands } from "./lease.ts";
import { limitCommands } from "./limit.ts";
import { lock } from "../../features/locks/cli/lock.ts";
import { lockListCommands } from "../../features/locks/cli/locks.ts";
import { scheduleCommands } from "../../features/tasks/cli/schedules.ts";
import { search } from "./search.ts";
import { tree } from "./tree.ts";
import { put } from "./put.ts";
import { queueCommands } from "../../features/queues/cli/queue.ts";
import { rateLimitCommands } from "../../features/rate-limits/cli/rate-limit.ts";
import { channelCommands } from "../../features/channels/cli/channel.ts";
import { recover, survivorInspect } from "./recover.ts";
import { roleCommands } from "./role.ts";
import { sessionStoreCommands } from "../../features/web-sessions/cli/session-store.ts";
import { backupList, backupVerify } from "./backup.ts";
import { snapshotSave } from "./snapshot-save.ts";
import { snapshotRestore, snapshotStatus } from "./snapshot-file.ts";
import { txn } from "./txn.ts";
import { undoCommands } from "../../features/undo/cli/undo.ts";
import { upgradeFinish } from "./upgrade.ts";
import { userCommands } from "./user.ts";
import { version } from "./version.ts";
import { watch } from "./watch.ts";

export const promptCommands: readonly CliCommand[] = [
  put,
  get,
  del,
  watch,
  history,
  ...undoCommands,
  txn,
  ...leaseCommands,
  lock,
  elect,
  status,
  ...doctorCommands,
  tree,
  search,
  ...lockListCommands,
  ...scheduleCommands,
  ...distributionCommands,
  ...queueCommands,
  ...rateLimitCommands,
  ...sessionStoreCommands,
  ...channelCommands,
  bootstrap,
  ...memberCommands,
  endpointStatus,
  endpointHealth,
  endpointHashKv,
  moveLeader,
  upgradeFinish,
  snapshotSave,
  snapshotStatus,
  snapshotRestore,
  compare,
  backupList,
  backupVerify,
  survivorInspect,
  recover,
  compact,
  ...userCommands,
  ...roleCommands,
  ...authCommands,
  authRecover,
  ...limitCommands,
  ...certsCommands,
  checkPerf,
  version,
];
