/** The engine's real disk worker, with on-demand disk fault injection. */
import { workerData } from "node:worker_threads";
import { addDiskFaults } from "./disk-faults.ts";

addDiskFaults((workerData as { readonly directory: string }).directory);

await import("d-engine/disk-worker");
