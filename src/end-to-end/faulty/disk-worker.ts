/** This is the engine's own disk worker, on a disk that has faults on request. */
import { workerData } from "node:worker_threads";
import { addDiskFaults } from "./disk-faults.ts";

addDiskFaults((workerData as { readonly directory: string }).directory);

await import("d-engine/disk-worker");
