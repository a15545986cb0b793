// Replaces src/thread-files.ts in the executable, whose threads start from embedded code.
import { startScript } from "./start-script.mjs";

export { checkThreadFile, checkThreadVersion, hasThreadFile, takeoverThreadFile } from "../../build/src/thread-files.js";

const embedded = (entry) => () => new URL(`data:text/javascript,${encodeURIComponent(startScript(entry))}`);

export const nodeThreadFile = embedded("worker");
export const diskThreadFile = embedded("disk-worker");
export const serverThreadFile = embedded("server-thread");
export const leaseThreadFile = embedded("lease-worker");
export const backupThreadFile = embedded("backup-worker");
export const passwordThreadFile = embedded("password-worker");
