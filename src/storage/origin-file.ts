/**
 * Recognizes a data directory that was copied or restored file by file. The file `origin` records what the file system says about
 * an empty marker file, which no copy can reproduce:
 *
 *   * The same change time means the same file, even on a file system whose inode numbers are not stable.
 *   * So do the same inode number and birth time, because chown -R changes only the change time.
 *
 * A member replaces the marker when it starts and when it stops, so that a restore over the existing files is noticed too.
 */
import { parsedFields } from "../core/ascii-json.ts";
import { withOpenFile } from "../host/files/file-system.ts";
import { randomId, type Random } from "../host/random.ts";
import { decodeJson, encodeJson } from "../host/text.ts";
import { EngineError } from "../errors.ts";
import type { LogLocation } from "./log/log-end.ts";
import { loadSmallFile, saveSmallFile, type SmallFile } from "./small-file.ts";

/** The magic number is "dorg". */
const ORIGIN_FILE: SmallFile = { name: "origin", magic: 0x67726f64, description: "an origin", maxBytes: 1_024 };

/** Matches the record and its markers. */
export const ORIGIN_NAME: RegExp = /^origin(?:-[0-9a-f]{16})?$/;

/** Returns false if no member has recorded its origin here. A damaged record counts as a copy's. */
export function isCopiedDirectory({ fileSystem, directory }: LogLocation): boolean {
  let bytes: Uint8Array | undefined;
  try {
    bytes = loadSmallFile(fileSystem, directory, ORIGIN_FILE);
  } catch (error) {
    if (EngineError.is(error, "CORRUPT")) return true;
    throw error;
  }
  if (bytes === undefined || fileSystem.identify === undefined) return false;
  const { marker, inode, bornAt, changedAt } = parsedFields(decodeJson(bytes));
  const path = `${directory}/${String(marker)}`;
  if (!fileSystem.exists(path)) return true;
  const found = fileSystem.identify(path);
  return found.changedAt !== changedAt && (found.inode !== inode || found.bornAt !== bornAt);
}

/** Makes these files the original. The old marker goes last, so a crash at any step leaves a record that matches. */
export function recordOrigin({ fileSystem, directory }: LogLocation, random: Random): void {
  if (fileSystem.identify === undefined) return;
  const marker = `origin-${randomId(random)}`;
  withOpenFile(fileSystem, `${directory}/${marker}`, "create", () => {});
  fileSystem.syncDirectory(directory);
  saveSmallFile(fileSystem, directory, ORIGIN_FILE, encodeJson({ marker, ...fileSystem.identify(`${directory}/${marker}`) }));
  for (const name of fileSystem.list(directory))
    if (ORIGIN_NAME.test(name) && name !== marker && name !== ORIGIN_FILE.name) fileSystem.remove(`${directory}/${name}`);
}
