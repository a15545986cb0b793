/**
 * A simulated file system with 512-byte sectors. On power loss, each unsynced sector survives or is
 * lost atomically, independently of the others. Unsynced directory entries can be lost too. All
 * choices come from the injected Random.
 *
 * It has no notion of time: the caller simulates latency. Directories themselves are durable as
 * soon as they are created.
 */
import { FileError, type FileHandle, type FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";

export const SIM_SECTOR_BYTES = 512;

/** The mutating operations, plus "read" for all others. Crash points count only mutating operations. */
export type SimOperation = "create" | "write" | "dataSync" | "rename" | "remove" | "syncDirectory" | "read";

/**
 * Thrown at a scheduled crash, and by every later call until crash() is called. It is not a
 * FileError, because nothing may handle it.
 */
export class SimulatedCrash extends Error {
  constructor() {
    super("the simulated machine has lost power");
    this.name = "SimulatedCrash";
  }
}

export interface SimInode {
  /**
   * The sectors that survive a power loss. Sectors are replaced rather than mutated, so zero
   * sectors and copies of the disk cost nothing.
   */
  durable: (Uint8Array | undefined)[];
  durableBytes: number;
  bytes: number;
  /** Sectors that are written but not yet synced. */
  readonly pending: Map<number, Uint8Array>;
  /**
   * Sectors written before a failed sync. They stay readable until power is lost but never reach
   * the disk, because Linux marks such pages clean.
   */
  readonly phantom: Map<number, Uint8Array>;
}

export type EntryOperation =
  | { readonly kind: "create"; readonly path: string; readonly inode: SimInode }
  | { readonly kind: "rename"; readonly from: string; readonly path: string; readonly inode: SimInode }
  | { readonly kind: "remove"; readonly path: string };

const ZEROS = new Uint8Array(SIM_SECTOR_BYTES);

export class SimFileSystem implements FileSystem {
  /** Whether every sync of a file fails with EIO, until the faults are cleared or the power is cut. */
  failsSyncs = false;
  protected readonly random: Random;
  protected directories: Set<string> = new Set();
  protected entries: Map<string, SimInode> = new Map();
  protected durableEntries: Map<string, SimInode> = new Map();
  protected unsyncedOperations: EntryOperation[] = [];
  #operationsUntilCrash = Infinity;
  protected isPoweredOff = false;
  #boot = 0;
  /**
   * Disk capacity in sectors. A write beyond it fails with ENOSPC after writing the part that fits.
   * Overwriting sectors that a file already has always succeeds.
   */
  #capacity = Infinity;

  constructor(options: { readonly random: Random }) {
    this.random = options.random;
  }

  open(path: string, mode: "create" | "write" | "read"): FileHandle {
    if (mode !== "create") {
      this.startOperation("read", path);
      return this.#createHandle(path, this.inode(path, "open"), mode);
    }
    this.startOperation("create", path);
    if (this.entries.has(path)) throw new FileError({ operation: "open", path, errno: "EEXIST" });
    if (!this.directories.has(parentOf(path))) throw new FileError({ operation: "open", path, errno: "ENOENT" });
    const inode: SimInode = { durable: [], durableBytes: 0, bytes: 0, pending: new Map(), phantom: new Map() };
    this.entries.set(path, inode);
    this.unsyncedOperations.push({ kind: "create", path, inode });
    return this.#createHandle(path, inode, mode);
  }

  list(directory: string): readonly string[] {
    this.startOperation("read", directory);
    const children = [...this.entries.keys(), ...this.directories].filter((path) => parentOf(path) === directory);
    return children.map((path) => path.slice(directory.length + 1)).sort();
  }

  exists(path: string): boolean {
    this.startOperation("read", path);
    return this.entries.has(path) || this.directories.has(path);
  }

  makeDirectory(path: string): void {
    this.startOperation("read", path);
    for (let directory = path; directory !== ""; directory = parentOf(directory)) this.directories.add(directory);
  }

  rename(from: string, to: string): void {
    this.startOperation("rename", to);
    if (this.directories.has(from)) return this.#renameDirectory(from, to);
    const inode = this.inode(from, "rename");
    this.entries.delete(from);
    this.entries.set(to, inode);
    this.unsyncedOperations.push({ kind: "rename", from, path: to, inode });
  }

  /** Immediately durable, like creating a directory. */
  #renameDirectory(from: string, to: string): void {
    const renamePath = (path: string): string => (`${path}/`.startsWith(`${from}/`) ? to + path.slice(from.length) : path);
    const rekey = (entries: Map<string, SimInode>): Map<string, SimInode> =>
      new Map([...entries].map(([path, inode]) => [renamePath(path), inode]));
    this.entries = rekey(this.entries);
    this.durableEntries = rekey(this.durableEntries);
    this.unsyncedOperations = this.unsyncedOperations.map((operation) => ({
      ...operation,
      path: renamePath(operation.path),
      ...(operation.kind === "rename" ? { from: renamePath(operation.from) } : {}),
    }));
    this.directories = new Set([...this.directories].map(renamePath));
  }

  remove(path: string): void {
    this.startOperation("remove", path);
    if (this.entries.delete(path)) this.unsyncedOperations.push({ kind: "remove", path });
  }

  /**
   * One call removes many entries, each of which may or may not reappear after a crash. If one
   * does, so does its directory.
   */
  removeDirectory(path: string): void {
    this.startOperation("remove", path);
    const prefix = `${path}/`;
    for (const child of [...this.entries.keys()]) {
      if (!child.startsWith(prefix)) continue;
      this.entries.delete(child);
      this.unsyncedOperations.push({ kind: "remove", path: child });
    }
    for (const child of [...this.directories]) if (child === path || child.startsWith(prefix)) this.directories.delete(child);
  }

  syncDirectory(path: string): void {
    this.startOperation("syncDirectory", path);
    const remaining: EntryOperation[] = [];
    for (const operation of this.unsyncedOperations) {
      if (parentOf(operation.path) === path) apply(this.durableEntries, operation);
      else remaining.push(operation);
    }
    this.unsyncedOperations = remaining;
  }

  /** Limits the disk to this many more bytes. Undefined removes the limit. */
  limit(freeBytes: number | undefined): void {
    this.#capacity = freeBytes === undefined ? Infinity : this.#usedSectors() + Math.floor(freeBytes / SIM_SECTOR_BYTES);
  }

  /** Cancels all scheduled faults and removes the capacity limit. Data lost to a failed sync stays lost. */
  clearFaults(): void {
    this.failsSyncs = false;
    this.#capacity = Infinity;
    this.#operationsUntilCrash = Infinity;
  }

  /**
   * Lets `count` more mutating calls complete, and throws SimulatedCrash at the next one. Call
   * crash() afterward.
   */
  crashAfterOperations(count: number): void {
    this.#operationsUntilCrash = count;
  }

  /** Simulates a power cycle. Open handles become invalid, and scheduled faults are cleared. */
  crash(): void {
    for (const operation of this.unsyncedOperations) if (this.survives(operation)) apply(this.durableEntries, operation);
    this.unsyncedOperations = [];
    for (const [path, inode] of this.durableEntries) this.#losePower(path, inode);
    this.entries = new Map(this.durableEntries);
    for (const path of this.entries.keys())
      for (let directory = parentOf(path); directory !== ""; directory = parentOf(directory)) this.directories.add(directory);
    this.failsSyncs = false;
    this.endProcess();
  }

  /**
   * Simulates process exit without a reboot. Open handles become invalid, and everything written
   * stays readable.
   */
  endProcess(): void {
    this.isPoweredOff = false;
    this.#operationsUntilCrash = Infinity;
    this.#boot++;
  }

  /** Replaces the disk with a new, empty one. */
  wipe(): void {
    this.directories.clear();
    this.entries.clear();
    this.durableEntries.clear();
    this.unsyncedOperations = [];
    this.#boot++;
  }

  protected inode(path: string, operation: string): SimInode {
    const inode = this.entries.get(path);
    if (inode === undefined) throw new FileError({ operation, path, errno: "ENOENT" });
    return inode;
  }

  protected startOperation(operation: SimOperation, path: string): void {
    if (this.isPoweredOff) throw new SimulatedCrash();
    if (operation !== "read" && this.#operationsUntilCrash-- <= 0) {
      this.isPoweredOff = true;
      throw new SimulatedCrash();
    }
    if (this.failsSyncs && operation === "dataSync") throw new FileError({ operation, path, errno: "EIO" });
  }

  #usedSectors(): number {
    let sectors = 0;
    for (const inode of new Set(this.entries.values())) sectors += sectorCount(inode.bytes);
    return sectors;
  }

  /** Files have no holes, so everything within a file's length is already allocated. */
  #fittingPrefix(inode: SimInode, bytes: Uint8Array, position: number): Uint8Array {
    if (this.#capacity === Infinity) return bytes;
    const free = Math.max(0, this.#capacity - this.#usedSectors());
    const end = (sectorCount(inode.bytes) + free) * SIM_SECTOR_BYTES;
    return position + bytes.byteLength <= end ? bytes : bytes.subarray(0, Math.max(0, end - position));
  }

  #createHandle(path: string, inode: SimInode, mode: "create" | "write" | "read"): FileHandle {
    const boot = this.#boot;
    let open = true;
    const check = (operation: SimOperation): void => {
      if (boot !== this.#boot) throw new SimulatedCrash();
      if (!open) throw new FileError({ operation, path, errno: "EBADF" });
      this.startOperation(operation, path);
    };
    return {
      path,
      size: () => {
        check("read");
        return inode.bytes;
      },
      read: (into, position) => {
        check("read");
        return readInode(inode, into, position);
      },
      write: (bytes, position) => {
        // Power may be lost in the middle of a write. Apply it first, so that only some of its
        // sectors may be lost.
        if (mode === "read") throw new FileError({ operation: "write", path, errno: "EBADF" });
        const losesPower = !this.isPoweredOff && boot === this.#boot && open && this.#operationsUntilCrash <= 0;
        if (losesPower) writeInode(inode, bytes, position);
        check("write");
        const fitting = this.#fittingPrefix(inode, bytes, position);
        if (fitting.byteLength > 0) writeInode(inode, fitting, position);
        if (fitting !== bytes) throw new FileError({ operation: "write", path, errno: "ENOSPC" });
      },
      truncate: (bytes) => {
        if (mode === "read") throw new FileError({ operation: "truncate", path, errno: "EBADF" });
        check("write");
        truncateInode(inode, bytes);
      },
      dataSync: () => {
        try {
          check("dataSync");
        } catch (error) {
          if (error instanceof FileError && error.errno !== "EBADF") {
            for (const [sector, bytes] of inode.pending) inode.phantom.set(sector, bytes);
            inode.pending.clear();
          }
          throw error;
        }
        for (const [sector, bytes] of inode.pending) {
          inode.durable[sector] = bytes;
          inode.phantom.delete(sector);
        }
        inode.pending.clear();
        // If only lost sectors extend the file to this length, the file on disk is shorter.
        let bytes = inode.bytes;
        if (inode.phantom.size > 0)
          bytes = Math.min(bytes, Math.max(inode.durableBytes, inode.durable.length * SIM_SECTOR_BYTES));
        inode.durableBytes = Math.max(inode.durableBytes, bytes);
      },
      close: () => {
        open = false;
      },
    };
  }

  #losePower(path: string, inode: SimInode): void {
    let length = inode.durableBytes;
    for (const sector of [...inode.pending.keys()].sort((a, b) => a - b)) {
      const content = this.survivingSector(path, sector, inode.pending.get(sector)!);
      if (content === undefined) continue;
      inode.durable[sector] = content;
      length = Math.max(length, Math.min(inode.bytes, (sector + 1) * SIM_SECTOR_BYTES));
    }
    inode.pending.clear();
    inode.phantom.clear();
    inode.bytes = length;
    inode.durableBytes = length;
    inode.durable.length = Math.min(inode.durable.length, sectorCount(length));
  }

  /** Decides whether an unsynced directory operation survives a power loss. */
  protected survives(_operation: EntryOperation): boolean {
    return (this.random.uint32() & 1) === 1;
  }

  /** Returns what a power loss leaves of an unsynced sector, or undefined for its old content. */
  protected survivingSector(_path: string, _sector: number, written: Uint8Array): Uint8Array | undefined {
    return (this.random.uint32() & 1) === 1 ? written : undefined;
  }
}

function parentOf(path: string): string {
  const slash = path.lastIndexOf("/");
  return slash < 0 ? "" : path.slice(0, slash);
}

function apply(entries: Map<string, SimInode>, operation: EntryOperation): void {
  if (operation.kind === "remove") {
    entries.delete(operation.path);
    return;
  }
  if (operation.kind === "rename" && entries.get(operation.from) === operation.inode) entries.delete(operation.from);
  entries.set(operation.path, operation.inode);
}

function sectorCount(bytes: number): number {
  return Math.ceil(bytes / SIM_SECTOR_BYTES);
}

function readSector(inode: SimInode, sector: number): Uint8Array {
  return inode.pending.get(sector) ?? inode.phantom.get(sector) ?? inode.durable[sector] ?? ZEROS;
}

export function readInode(inode: SimInode, into: Uint8Array, position: number): number {
  const count = Math.max(0, Math.min(into.byteLength, inode.bytes - position));
  for (let bytesRead = 0; bytesRead < count;) {
    const sectorOffset = (position + bytesRead) % SIM_SECTOR_BYTES;
    const chunkBytes = Math.min(SIM_SECTOR_BYTES - sectorOffset, count - bytesRead);
    const sector = readSector(inode, Math.floor((position + bytesRead) / SIM_SECTOR_BYTES));
    into.set(sector.subarray(sectorOffset, sectorOffset + chunkBytes), bytesRead);
    bytesRead += chunkBytes;
  }
  return count;
}

function writeInode(inode: SimInode, bytes: Uint8Array, position: number): void {
  for (let bytesWritten = 0; bytesWritten < bytes.byteLength;) {
    const sector = Math.floor((position + bytesWritten) / SIM_SECTOR_BYTES);
    const sectorOffset = (position + bytesWritten) % SIM_SECTOR_BYTES;
    const chunkBytes = Math.min(SIM_SECTOR_BYTES - sectorOffset, bytes.byteLength - bytesWritten);
    const chunk = bytes.subarray(bytesWritten, bytesWritten + chunkBytes);
    const before = readSector(inode, sector);
    const content = before === ZEROS && isZero(chunk) ? ZEROS : before.slice();
    if (content !== ZEROS) content.set(chunk, sectorOffset);
    inode.pending.set(sector, content);
    bytesWritten += chunkBytes;
  }
  inode.bytes = Math.max(inode.bytes, position + bytes.byteLength);
}

/** Immediately durable. */
function truncateInode(inode: SimInode, bytes: number): void {
  const sectors = sectorCount(bytes);
  for (const unsynced of [inode.pending, inode.phantom])
    for (const sector of [...unsynced.keys()]) if (sector >= sectors) unsynced.delete(sector);
  inode.durable.length = Math.min(inode.durable.length, sectors);
  inode.bytes = Math.min(inode.bytes, bytes);
  inode.durableBytes = Math.min(inode.durableBytes, bytes);
}

/** For at most one sector. The comparison is native, because preallocating segments dominates the crash tests. */
function isZero(bytes: Uint8Array): boolean {
  return Buffer.compare(bytes, bytes.byteLength === SIM_SECTOR_BYTES ? ZEROS : ZEROS.subarray(0, bytes.byteLength)) === 0;
}
