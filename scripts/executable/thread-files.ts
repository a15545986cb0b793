// Replaces src/thread-files.ts in the executable, whose threads start from embedded code.
import { startScript } from "./start-script.ts";

export { checkThreadFile, checkThreadVersion, hasThreadFile, takeoverThreadFile } from "../../src/thread-files.ts";

const embedded = (entry: string) => (): URL => new URL(`data:text/javascript,${encodeURIComponent(startScript(entry))}`);

export const nodeThreadFile: () => URL = embedded("worker");
export const diskThreadFile: () => URL = embedded("disk-worker");
export const serverThreadFile: () => URL = embedded("server-thread");
export const leaseThreadFile: () => URL = embedded("lease-worker");
export const backupThreadFile: () => URL = embedded("backup-worker");
export const passwordThreadFile: () => URL = embedded("password-worker");
