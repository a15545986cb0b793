/**
 * A small checksummed file that is replaced atomically: the new content is written to NAME.tmp,
 * synced and renamed.
 *
 *   u32 magic | u32 version | u32 length of the content | u32 CRC | the content
 *
 * The CRC covers the first 12 bytes of the header and the content.
 */
import { zlibCrc32 } from "../host/node-builtins.ts";
import { withOpenFile, type FileSystem } from "../host/files/file-system.ts";
import { corruptFileError, formatVersionError } from "./storage-errors.ts";

/** The identity file is read before anything is modified, so this is also the version of the whole data directory. */
export const DIRECTORY_VERSION = 5;
export const SMALL_FILE_HEADER_BYTES = 16;

export interface SmallFile {
  readonly name: string;
  readonly magic: number;
  /** What the file holds, for error messages. */
  readonly description: string;
  readonly maxBytes: number;
}

export function saveSmallFile(fileSystem: FileSystem, directory: string, { name, magic }: SmallFile, content: Uint8Array): void {
  const bytes = new Uint8Array(SMALL_FILE_HEADER_BYTES + content.byteLength);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, magic, true);
  view.setUint32(4, DIRECTORY_VERSION, true);
  view.setUint32(8, content.byteLength, true);
  bytes.set(content, SMALL_FILE_HEADER_BYTES);
  view.setUint32(12, checksum(bytes), true);
  replaceFile(fileSystem, directory, name, bytes);
}

/** Returns undefined if there is no such file. Throws CORRUPT or INCOMPATIBLE. */
export function loadSmallFile(fileSystem: FileSystem, directory: string, kind: SmallFile): Uint8Array | undefined {
  const bytes = readUnverified(fileSystem, directory, kind);
  if (bytes === undefined) return undefined;
  const path = `${directory}/${kind.name}`;
  const corruptError = (found: string): Error => corruptFileError(path, 0, kind.description, found);
  if (bytes.byteLength < SMALL_FILE_HEADER_BYTES) throw corruptError(`${bytes.byteLength} bytes`);
  const view = new DataView(bytes.buffer);
  if (view.getUint32(0, true) !== kind.magic) throw corruptError("a wrong magic number");
  if (view.getUint32(8, true) !== bytes.byteLength - SMALL_FILE_HEADER_BYTES) throw corruptError("a length mismatch");
  if (view.getUint32(12, true) !== checksum(bytes)) throw corruptError("a checksum mismatch");
  const version = view.getUint32(4, true);
  if (version !== DIRECTORY_VERSION) throw formatVersionError(path, { found: version, supported: DIRECTORY_VERSION });
  return bytes.slice(SMALL_FILE_HEADER_BYTES);
}

/** Copies the file to another directory, even if it is corrupt. A missing file is not an error. */
export function copySmallFile(fileSystem: FileSystem, from: string, to: string, kind: SmallFile): void {
  const bytes = readUnverified(fileSystem, from, kind);
  if (bytes !== undefined) replaceFile(fileSystem, to, kind.name, bytes);
}

function readUnverified(fileSystem: FileSystem, directory: string, { name, maxBytes }: SmallFile): Uint8Array | undefined {
  const path = `${directory}/${name}`;
  if (!fileSystem.exists(path)) return undefined;
  return withOpenFile(fileSystem, path, "read", (file) => {
    const bytes = new Uint8Array(Math.min(file.size(), SMALL_FILE_HEADER_BYTES + maxBytes));
    file.read(bytes, 0);
    return bytes;
  });
}

function replaceFile(fileSystem: FileSystem, directory: string, name: string, bytes: Uint8Array): void {
  const temporary = `${directory}/${name}.tmp`;
  fileSystem.remove(temporary);
  withOpenFile(fileSystem, temporary, "create", (file) => {
    file.write(bytes, 0);
    file.dataSync();
  });
  fileSystem.rename(temporary, `${directory}/${name}`);
  fileSystem.syncDirectory(directory);
}

function checksum(bytes: Uint8Array): number {
  return zlibCrc32(bytes.subarray(SMALL_FILE_HEADER_BYTES), zlibCrc32(bytes.subarray(0, 12)));
}
