/**
 * The file `backend`, which names the backend of a data directory and the store that holds its log. Without it, the directory
 * uses the built-in backend. Replacing or removing it is the atomic step that moves a directory to another backend.
 */
import type { FileSystem } from "../../host/files/file-system.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import { isCount } from "../../core/count.ts";
import { loadSmallFile, saveSmallFile, type SmallFile } from "../small-file.ts";
import { corruptFileError } from "../storage-errors.ts";
import type { BackendSetting } from "../storage.ts";

/** The magic number is "dbak". The size has space for a name, a specifier and the options. */
export const BACKEND_FILE: SmallFile = { name: "backend", magic: 0x6b616264, description: "a backend", maxBytes: 256 * 1024 };

/** Matches the name of a store that holds a log. */
export const LOG_STORE_NAME: RegExp = /^log-[0-9a-f]{16}$/;

export interface BackendRecord {
  readonly name: string;
  readonly setting: Exclude<BackendSetting, "segments">;
  /** The subdirectory with the log. */
  readonly log: string;
  /** The log has had at least this many synced writes. Updated at each clean shutdown. */
  readonly sequence: number;
}

export function saveBackendRecord(fileSystem: FileSystem, directory: string, record: BackendRecord): void {
  saveSmallFile(fileSystem, directory, BACKEND_FILE, encodeJson(record));
}

/** Returns undefined for the built-in backend. Throws CORRUPT or INCOMPATIBLE. */
export function loadBackendRecord(fileSystem: FileSystem, directory: string): BackendRecord | undefined {
  const bytes = loadSmallFile(fileSystem, directory, BACKEND_FILE);
  if (bytes === undefined) return undefined;
  const { name, setting, log, sequence } = (decodeJson(bytes) ?? {}) as Partial<BackendRecord>;
  const hasSetting = setting === "sqlite" || typeof setting?.module === "string";
  if (typeof name !== "string" || !hasSetting || typeof log !== "string" || !LOG_STORE_NAME.test(log) || !isCount(sequence))
    throw corruptFileError(`${directory}/${BACKEND_FILE.name}`, 0, BACKEND_FILE.description, "invalid fields");
  return { name, setting: setting!, log, sequence };
}
