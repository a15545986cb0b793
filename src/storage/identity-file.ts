/** The member identity file. Its contents are opaque to storage. */
import type { FileSystem } from "../host/files/file-system.ts";
import { SMALL_FILE_HEADER_BYTES, loadSmallFile, saveSmallFile, type SmallFile } from "./small-file.ts";
import { IDENTITY_BYTES_MAX } from "./limits.ts";

/** The magic number is "dide". */
export const IDENTITY_FILE: SmallFile = {
  name: "identity",
  magic: 0x65646964,
  description: "an identity",
  maxBytes: IDENTITY_BYTES_MAX,
};

/** Returns the size of the file with this identity, or 0 if there is no identity. */
export function identityFileBytes(identity: Uint8Array | undefined): number {
  return identity === undefined ? 0 : SMALL_FILE_HEADER_BYTES + identity.byteLength;
}

export function saveIdentity(fileSystem: FileSystem, directory: string, identity: Uint8Array): void {
  saveSmallFile(fileSystem, directory, IDENTITY_FILE, identity);
}

/** Returns undefined if no identity was ever saved. Throws CORRUPT or INCOMPATIBLE. */
export function loadIdentity(fileSystem: FileSystem, directory: string): Uint8Array | undefined {
  return loadSmallFile(fileSystem, directory, IDENTITY_FILE);
}
