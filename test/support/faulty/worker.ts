/**
 * The engine's real worker. It loads the fault-injecting disk worker next to this file.
 *
 * The thread has no environment variables, so the process passes it a FaultySetup with
 * `setEnvironmentData("faulty", setup)`.
 */
import { getEnvironmentData, workerData } from "node:worker_threads";
import type { NodeOptions } from "../../../src/node/context/node-options.ts";
import type { WorkerStart } from "../../../src/node/threads/worker.ts";
import { installDiskFaults } from "./disk-faults.ts";
import { installPeerRoutes, type PeerRoutes } from "./peer-routes.ts";

export interface FaultySetup {
  readonly routes?: PeerRoutes;
  /** Log size above which the log is compacted. */
  readonly logBytes?: number;
}

const { routes = {}, logBytes = 0 } = (getEnvironmentData("faulty") ?? {}) as FaultySetup;
const shortLog: Partial<NodeOptions> = { minSnapshotLogBytes: logBytes, logSegmentBytes: logBytes / 2 };
if (logBytes > 0) Object.assign((workerData as WorkerStart).options, shortLog);

const { directory } = (workerData as WorkerStart).options;
if (directory !== undefined) installDiskFaults(directory);
installPeerRoutes(routes);

await import("d-engine/worker");
