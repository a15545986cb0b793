/** Chooses the data directory if no option or variable names one. It is relative to the working directory. */
// oxlint-disable-next-line no-restricted-imports -- runs once, before the disk thread starts
import { lstatSync } from "node:fs";
import type { LogOption } from "../../client/logger.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { logOrWarn } from "../urgent-log.ts";

/** Hidden, because `pm2 --watch` restarts the application whenever another file of the project changes. */
const DATA_DIR_DEFAULT = ".d-engine-data";
/** The default of 1.0.0-rc.2. It takes precedence, because it may be a volume, or have been used since a rollback. */
const FORMER_DATA_DIR_DEFAULT = "d-engine-data";

export function defaultDataDir(log: LogOption | undefined): string {
  if (!isPresent(FORMER_DATA_DIR_DEFAULT)) return DATA_DIR_DEFAULT;
  if (isPresent(DATA_DIR_DEFAULT)) {
    const message = `using ./${FORMER_DATA_DIR_DEFAULT} and ignoring ./${DATA_DIR_DEFAULT}; remove one of them, or set dataDir`;
    logOrWarn(log, { level: "warn", message, fields: {} }, message);
  }
  return FORMER_DATA_DIR_DEFAULT;
}

/** A link to a volume that is not mounted counts, so that the engine fails instead of starting empty. */
function isPresent(path: string): boolean {
  return bestEffort(() => lstatSync(path, { throwIfNoEntry: false })) !== undefined;
}
