/**
 * Runs the regular disk worker on a simulated slow disk that adds 2 ms to every sync. The patch
 * affects only this thread, since each thread has its own `node:fs`.
 */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";

const SYNC_DELAY_MS = 2;
const pause = new Int32Array(new SharedArrayBuffer(4));
const sync = fs.fdatasyncSync;
fs.fdatasyncSync = (file) => {
  Atomics.wait(pause, 0, 0, SYNC_DELAY_MS);
  sync(file);
};
syncBuiltinESMExports();

await import("d-engine/disk-worker");
