/** The engine's real disk worker, with on-demand disk fault injection. */
import { workerData } from "node:worker_threads";
import { installDiskFaults } from "./disk-faults.ts";

installDiskFaults((workerData as { readonly directory: string }).directory);

await import("d-engine/disk-worker");
