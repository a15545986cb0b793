/** Recognizes a data directory that tools can attach to, without loading the engine. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { PROCESSES_DIRECTORY } from "../protocol/processes/process-messages.ts";

export const isSharedDirectory = (dataDir: string): boolean => existsSync(join(dataDir, PROCESSES_DIRECTORY));
