/** Prepares a hot copy of a data directory for Engine.recover. The copy itself stays as it is. */
import { join } from "node:path";
import { invalidArgument } from "../errors.ts";
import { FileError, withOpenFile, type FileSystem } from "../host/files/file-system.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { loadBackendRecord } from "../storage/backends/backend-file.ts";
import { trimHotCopy } from "../storage/hot-copy.ts";
import { IDENTITY_FILE } from "../storage/identity-file.ts";
import { WAL_SEGMENT_BYTES_DEFAULT, WAL_SLICE_BYTES } from "../storage/limits.ts";
import { STORE_NAME } from "../storage/log/log-state.ts";
import { parseSegmentNumber } from "../storage/log/segment.ts";
import { diskError } from "../storage/storage-errors.ts";

const SCRATCH_DIRECTORY = "hot-copy.tmp";

/** Calls `use` with a temporary directory that holds the consistent part of the copy, which must be locked. */
export async function withTrimmedCopy<T>(copy: string, use: (directory: string) => Promise<T>): Promise<T> {
  const fileSystem = createNodeFileSystem({ sync: false });
  if (!fileSystem.exists(join(copy, IDENTITY_FILE.name)))
    throw invalidArgument("from", `${copy} has no identity file, so it is not a copy of a data directory`);
  const backend = loadBackendRecord(fileSystem, copy);
  if (backend !== undefined) {
    const reason = `only the built-in record store can be read from a hot copy, and this one is ${backend.name}`;
    throw invalidArgument("hotCopy", `${reason}; try without this option, or restore a snapshot or the continuous backup`);
  }
  const directory = join(copy, SCRATCH_DIRECTORY);
  const duplicate = (...path: string[]): void => copyFile(fileSystem, join(copy, ...path), join(directory, ...path));
  try {
    fileSystem.removeDirectory(directory);
    fileSystem.makeDirectory(directory);
    for (const name of fileSystem.list(copy)) {
      if (name === IDENTITY_FILE.name || parseSegmentNumber(name) !== undefined) duplicate(name);
      if (!STORE_NAME.test(name)) continue;
      fileSystem.makeDirectory(join(directory, name));
      for (const file of fileSystem.list(join(copy, name))) duplicate(name, file);
    }
    const random = createNodeRandom();
    trimHotCopy({ fileSystem, directory, random, segmentBytes: WAL_SEGMENT_BYTES_DEFAULT, stateBytes: () => 0, now: () => 0 });
    return await use(directory);
  } catch (error) {
    throw FileError.is(error) ? diskError(error, 0) : error;
  } finally {
    fileSystem.removeDirectory(directory);
  }
}

function copyFile(fileSystem: FileSystem, from: string, to: string): void {
  const buffer = new Uint8Array(WAL_SLICE_BYTES);
  withOpenFile(fileSystem, from, "read", (source) =>
    withOpenFile(fileSystem, to, "create", (target) => {
      for (let offset = 0, bytes; (bytes = source.read(buffer, offset)) > 0; offset += bytes)
        target.write(buffer.subarray(0, bytes), offset);
    }),
  );
}
