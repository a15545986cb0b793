/** Damages and inspects the files of a simulated disk. */
import { SIM_SECTOR_BYTES } from "../simulated/sim-file-system.ts";
import type { FaultyFileSystem } from "./faulty-file-system.ts";

/** Flips one bit of a file, both on disk and in memory. */
export function flipSimBit(fileSystem: FaultyFileSystem, path: string, offset: number, bit: number): void {
  const inode = fileSystem.inode(path);
  const sector = Math.floor(offset / SIM_SECTOR_BYTES);
  const flip = (bytes: Uint8Array): Uint8Array => {
    const changed = bytes.slice();
    changed[offset % SIM_SECTOR_BYTES]! ^= 1 << bit;
    return changed;
  };
  for (const unsynced of [inode.pending, inode.phantom])
    if (unsynced.has(sector)) unsynced.set(sector, flip(unsynced.get(sector)!));
  inode.durable[sector] = flip(inode.durable[sector] ?? new Uint8Array(SIM_SECTOR_BYTES));
}

/** Replaces the sector at `offset` with random bytes, as a misdirected write would. */
export function garbleSimSector(fileSystem: FaultyFileSystem, path: string, offset: number): void {
  const inode = fileSystem.inode(path);
  const sector = Math.floor(offset / SIM_SECTOR_BYTES);
  inode.pending.delete(sector);
  inode.phantom.delete(sector);
  inode.durable[sector] = fileSystem.garbage();
}

/** Truncates a file to `bytes`. Immediately durable. */
export function truncateSimFile(fileSystem: FaultyFileSystem, path: string, bytes: number): void {
  const content = fileSystem.contents(path).slice(0, bytes);
  const inode = fileSystem.inode(path);
  inode.pending.clear();
  inode.phantom.clear();
  inode.durable = [];
  for (let offset = 0; offset < content.byteLength; offset += SIM_SECTOR_BYTES) {
    const sector = new Uint8Array(SIM_SECTOR_BYTES);
    sector.set(content.subarray(offset, offset + SIM_SECTOR_BYTES));
    inode.durable.push(sector);
  }
  inode.bytes = inode.durableBytes = content.byteLength;
}

export function countUnsyncedSectors(fileSystem: FaultyFileSystem): number {
  const inodes = new Set(fileSystem.paths().map((path) => fileSystem.inode(path)));
  return [...inodes].reduce((sum, { pending }) => sum + pending.size, 0);
}

/** Returns the number of mutating calls so far. crashAfterOperations() counts from here. */
export function countFileOperations({ counts }: FaultyFileSystem): number {
  const { read: _, ...mutating } = counts;
  return Object.values(mutating).reduce((sum, count) => sum + count, 0);
}
