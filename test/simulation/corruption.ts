/** Corrupts the files of a member that is down. */
import { SECTOR_BYTES } from "../../src/storage/log/log-format.ts";
import { parseSegmentNumber } from "../../src/storage/log/segment.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { flipSimBit, garbleSimSector, truncateSimFile } from "../../src/testing/test/sim-files.ts";
import type { FaultyFileSystem } from "../../src/testing/test/faulty-file-system.ts";

/**
 * Flips a bit or garbles a sector. After a clean shutdown it may also truncate or remove the file.
 * Half of the damage hits the end of the log, where it is easiest to mistake for a torn write.
 * Returns what was done, or undefined if there is no file to damage.
 */
export function corruptFile(fileSystem: FaultyFileSystem, random: SimRandom, wasClean: boolean): string | undefined {
  const nameOf = (path: string): string => path.slice(DISK_DIRECTORY.length + 1);
  const paths = fileSystem.paths().filter((path) => !/^(corrupt-|spare)/.test(nameOf(path)));
  const lastSegment = paths.findLast((path) => parseSegmentNumber(nameOf(path)) !== undefined);
  if (lastSegment === undefined) return undefined;
  const isAtTail = random.chance(0.5);
  const path = isAtTail ? lastSegment : random.pick(paths);
  const bytes = writtenBytes(fileSystem.contents(path), parseSegmentNumber(nameOf(path)) !== undefined);
  if (bytes === 0) return undefined;
  const offset = bytes - 1 - random.below(isAtTail ? Math.min(bytes, 2 * SECTOR_BYTES) : bytes);
  const damage = random.pick(wasClean ? ["flip", "garble", "truncate", "remove"] : ["flip", "flip", "garble"]);
  if (damage === "flip") flipSimBit(fileSystem, path, offset, random.below(8));
  else if (damage === "garble") garbleSimSector(fileSystem, path, offset);
  else if (damage === "truncate")
    truncateSimFile(fileSystem, path, random.chance(0.5) ? offset : offset - (offset % SECTOR_BYTES));
  else {
    fileSystem.remove(path);
    fileSystem.syncDirectory(path.slice(0, path.lastIndexOf("/")));
  }
  return `${damage} ${nameOf(path)} at ${offset}`;
}

/** A log segment is followed by zeros or recycled sectors. Its own sectors all end with the same nonce. */
function writtenBytes(content: Uint8Array, isSegment: boolean): number {
  if (!isSegment || content.byteLength < SECTOR_BYTES) return content.byteLength;
  const view = new DataView(content.buffer, content.byteOffset, content.byteLength);
  const nonceBefore = (end: number): number => view.getUint32(end - 8, true);
  let end = SECTOR_BYTES;
  while (end + SECTOR_BYTES <= content.byteLength && nonceBefore(end + SECTOR_BYTES) === nonceBefore(SECTOR_BYTES))
    end += SECTOR_BYTES;
  return end;
}
