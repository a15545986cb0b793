/**
 * The engine's disk worker on a disk that can hang in the kernel, where a thread cannot be
 * terminated. The test creates a FIFO at DIRECTORY.hang, and the next sync blocks opening it until
 * the other end is opened.
 */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { workerData } from "node:worker_threads";

const pipe = `${(workerData as { readonly directory: string }).directory}.hang`;
const sync = fs.fdatasyncSync;
fs.fdatasyncSync = (file) => {
  if (fs.existsSync(pipe)) fs.closeSync(fs.openSync(pipe, "r"));
  sync(file);
};
syncBuiltinESMExports();

await import("../../../storage/thread/disk-worker.ts");
