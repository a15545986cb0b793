/** Maps file errors and corruption to the errors that callers see. */
import { EngineError, incompatibleError } from "../errors.ts";
import { FEATURE_LEVEL, isSupportedLevel } from "../core/feature-levels.ts";
import { FileError } from "../host/files/file-system.ts";
import { VERSION } from "../version.ts";

export const ACCESS_HINT = " (give the data directory, or the volume that holds it, to the application's user, with chown -R)";

export const HOT_COPY_ADVICE: string =
  "If the directory was copied while its member was running, get a consistent earlier state from it with " +
  "`d-engine recover --from-survivor DIRECTORY --hot-copy`";

/**
 * Returns NO_SPACE if the device is full or the owner's quota is exhausted, and DISK_FAILED
 * otherwise. The failed write may still have reached the disk, so `mayHaveApplied` is true.
 */
export function diskError(error: FileError, usedBytes: number): EngineError {
  const { operation, path, errno, reason } = error;
  const options = { mayHaveApplied: true, cause: error };
  if (isNoSpace(error)) {
    const details = { resource: "disk", used: usedBytes, max: usedBytes } as const;
    return new EngineError("NO_SPACE", `no space left on device: ${operation} ${path}`, details, options);
  }
  let hint = "";
  if (reason !== undefined) hint = ` (${reason})`;
  else if (errno === "ENOENT") hint = " (the file is missing; was the data directory deleted while the node was running?)";
  else if (errno === "EACCES") hint = ACCESS_HINT;
  else if (errno === "EBUSY")
    hint = " (another program holds the file; exclude the data directory from virus scans and file synchronization)";
  return new EngineError(
    "DISK_FAILED",
    `disk failure: ${operation} ${path}: ${errno}${hint}`,
    { operation, path, errno },
    options,
  );
}

export function isNoSpace(error: unknown): error is FileError {
  return FileError.is(error) && (error.errno === "ENOSPC" || error.errno === "EDQUOT");
}

/** Returns undefined if `operation` runs out of disk space. */
export function unlessNoSpace<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    return undefined;
  }
}

/** Returns undefined if `operation` throws a FileError. */
export function ignoreFileError<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if (!FileError.is(error)) throw error;
    return undefined;
  }
}

/** A torn write that recovery dropped from the end of a file. It was never acknowledged. */
export interface DiscardedTail {
  readonly kind: "log" | "store";
  readonly path: string;
  readonly offset: number;
  readonly bytes: number;
}

export function corruptFileError(path: string, offset: number, expected: string, found: string): EngineError<"CORRUPT"> {
  const message = `${path} is corrupt at byte ${offset}: expected ${expected}, found ${found}`;
  return new EngineError("CORRUPT", message, { path, offset, expected, found });
}

export function corruptDataError(message: string, path: string, expected: string, found: string): EngineError<"CORRUPT"> {
  return new EngineError("CORRUPT", message, { path, offset: 0, expected, found });
}

const OLDER_DATA_ADVICE =
  "An earlier release candidate wrote it, and there is no migration. Start with an empty data directory, and with empty " +
  "locations for discovery and backup. To keep the keys, though not jobs or web sessions, start that candidate and run " +
  "`d-engine export`, and then `d-engine import` with this version";

/** Throws INCOMPATIBLE unless this build supports the level. The caller must not have modified the data. */
export function checkFeatureLevel(data: string, level: number, writtenBy?: string): void {
  if (!isSupportedLevel(level)) throw featureLevelError(data, level, writtenBy);
}

/** Returns the error for data whose feature level is too new. `writtenBy` is the version that wrote it, if known. */
export function featureLevelError(data: string, level: number, writtenBy = "a later version"): EngineError<"INCOMPATIBLE"> {
  const message =
    `${data} requires feature level ${level}, but d-engine ${VERSION} supports only up to ${FEATURE_LEVEL}. ` +
    `It was written by ${writtenBy}; use that version or later`;
  return incompatibleError(message, "feature level", String(level), String(FEATURE_LEVEL));
}

/** Returns the error for data in another format than this version's. The caller must not have modified the data. */
export function formatVersionError(
  path: string,
  format: { readonly found: number; readonly supported: number },
): EngineError<"INCOMPATIBLE"> {
  const advice = format.found > format.supported ? "A later version wrote it; use that version or later" : OLDER_DATA_ADVICE;
  const problem = `${path} has format version ${format.found}, but d-engine ${VERSION} reads only version ${format.supported}`;
  const message = `${problem}. ${advice}`;
  return incompatibleError(message, `format of ${path}`, String(format.found), String(format.supported));
}
