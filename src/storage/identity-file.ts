/** The member identity file. Storage knows only the one field that makes a directory unreadable. */
import { parsedFields } from "../core/ascii-json.ts";
import { incompatibleError } from "../errors.ts";
import { decodeJson } from "../host/text.ts";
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
  const identity = loadSmallFile(fileSystem, directory, IDENTITY_FILE);
  // Checked here, because recovery rewrites the log's tail, and a node would then take its commands for malformed ones.
  if (identity !== undefined && parsedFields(decodeJson(identity))["state"] === "user") throw raftNodeError(directory);
  return identity;
}

function raftNodeError(directory: string): Error {
  const message =
    `${directory} belongs to a RaftNode of d-engine 1.0.0-rc.4, which has no successor, and is unchanged. To keep its state, ` +
    "read it with that release, and load it into a machine of defineMachine() in another directory";
  return incompatibleError(message, "state machine", "a RaftNode's log", "the data of Engine.open");
}
