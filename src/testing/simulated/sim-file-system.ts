/**
 * A simulated disk. It has sectors of 512 bytes. When the power is lost, each sector that was not
 * synced survives or is lost as a whole, independently of the others. Directory entries that
 * were not synced can be lost too. Faults can be planned. The disk decides everything with the
 * Random that it was given.
 *
 * It has no notion of time: the caller simulates how long a call takes. Directories themselves are
 * durable as soon as they are made.
 */
import { FileError, type FileHandle, type FileSystem } from "../../host/file-system.ts";
import type { Random } from "../../host/random.ts";

export const SIM_SECTOR_BYTES = 512;

/**
 * The calls that change something, and "read" for all others. Crash points count the changing
 * calls.
 */
export type SimOperation = "create" | "write" | "dataSync" | "rename" | "remove" | "syncDirectory" | "read";

/**
 * Thrown at a planned crash, and by every call after it until crash() is called. It is no
 * FileError, because nothing may handle it.
 */
export class SimulatedCrash extends Error {
  constructor() {
    super("the simulated machine has lost power");
    this.name = "SimulatedCrash";
  }
}

/** Sectors are atomic, so "garbage" is corruption, and only happens if a test chooses it. */
export type SectorFate = "old" | "new" | "garbage";

export interface CrashChoices {
  /**
   * Decides what happens to one sector that was not synced. `unsynced` numbers all of them in a
   * fixed order. Default: the Random decides.
   */
  sector?(path: string, sector: number, unsynced: number): SectorFate;
  /**
   * Decides whether a directory operation that was not synced survives. They are numbered in the
   * order of the calls. Default: the Random decides.
   */
  entry?(operation: "create" | "rename" | "remove", path: string, unsynced: number): boolean;
}

export interface SimFault {
  readonly operation: SimOperation;
  readonly errno: "ENOSPC" | "EIO";
  /** This many such calls succeed first. Default: 0. */
  readonly after?: number;
  /** Only calls fail whose path contains this text. */
  readonly pathPart?: string;
  /** This many calls fail. Default: 1. */
  readonly times?: number;
}

interface Inode {
  /**
   * These sectors survive a loss of power. Sectors are replaced, never changed in place. So a
   * sector of zeros, or a copy of the disk, costs nothing.
   */
  durable: (Uint8Array | undefined)[];
  durableBytes: number;
  bytes: number;
  /** Sectors that were written and not synced yet. */
  readonly pending: Map<number, Uint8Array>;
  /**
   * Sectors that were written before a failed sync. They can be read until the power is lost, but
   * never reach the disk, because Linux marks such pages as clean.
   */
  readonly phantom: Map<number, Uint8Array>;
}

type EntryOperation =
  | { readonly kind: "create"; readonly path: string; readonly inode: Inode }
  | { readonly kind: "rename"; readonly from: string; readonly path: string; readonly inode: Inode }
  | { readonly kind: "remove"; readonly path: string };

interface PlannedFault {
  readonly fault: SimFault;
  skip: number;
  left: number;
}

const ZEROS = new Uint8Array(SIM_SECTOR_BYTES);

export class SimFileSystem implements FileSystem {
  readonly #random: Random;
  readonly #directories = new Set<string>();
  #entries = new Map<string, Inode>();
  #durableEntries = new Map<string, Inode>();
  #unsyncedOperations: EntryOperation[] = [];
  #faults: PlannedFault[] = [];
  #operationsLeft = Infinity;
  #off = false;
  #boot = 0;
  /**
   * The number of sectors that the disk has. A longer write gets ENOSPC after the part that fitted.
   * A write to sectors that the file has already always succeeds.
   */
  #capacity = Infinity;
  readonly #counts: Record<SimOperation, number> = {
    create: 0,
    write: 0,
    dataSync: 0,
    rename: 0,
    remove: 0,
    syncDirectory: 0,
    read: 0,
  };

  constructor(options: { readonly random: Random }) {
    this.#random = options.random;
  }
  open(path: string, mode: "create" | "write" | "read"): FileHandle {
    if (mode !== "create") {
      this.#begin("read", path);
      const inode = this.#entries.get(path);
      if (inode === undefined) throw new FileError({ operation: "open", path, errno: "ENOENT" });
      return this.#handle(path, inode, mode);
    }
    this.#begin("create", path);
    if (this.#entries.has(path)) throw new FileError({ operation: "open", path, errno: "EEXIST" });
    if (!this.#directories.has(parentOf(path))) throw new FileError({ operation: "open", path, errno: "ENOENT" });
    const inode: Inode = { durable: [], durableBytes: 0, bytes: 0, pending: new Map(), phantom: new Map() };
    this.#entries.set(path, inode);
    this.#unsyncedOperations.push({ kind: "create", path, inode });
    return this.#handle(path, inode, mode);
  }

  list(directory: string): readonly string[] {
    this.#begin("read", directory);
    const names: string[] = [];
    const prefix = `${directory}/`;
    for (const path of this.#entries.keys()) {
      if (path.startsWith(prefix) && !path.includes("/", prefix.length)) names.push(path.slice(prefix.length));
    }
    for (const path of this.#directories)
      if (parentOf(path) === directory && path !== directory) names.push(path.slice(prefix.length));
    return names.sort();
  }

  exists(path: string): boolean {
    this.#begin("read", path);
    return this.#entries.has(path) || this.#directories.has(path);
  }

  makeDirectory(path: string): void {
    this.#begin("read", path);
    for (let at = path; at !== ""; at = parentOf(at)) this.#directories.add(at);
  }

  rename(from: string, to: string): void {
    this.#begin("rename", to);
    if (this.#directories.has(from)) return this.#renameDirectory(from, to);
    const inode = this.#entries.get(from);
    if (inode === undefined) throw new FileError({ operation: "rename", path: from, errno: "ENOENT" });
    this.#entries.delete(from);
    this.#entries.set(to, inode);
    this.#unsyncedOperations.push({ kind: "rename", from, path: to, inode });
  }

  /** Like the creation of a directory, this is durable at once. */
  #renameDirectory(from: string, to: string): void {
    const moved = (path: string): string => (`${path}/`.startsWith(`${from}/`) ? to + path.slice(from.length) : path);
    const rekey = (entries: Map<string, Inode>): Map<string, Inode> =>
      new Map([...entries].map(([path, inode]) => [moved(path), inode]));
    this.#entries = rekey(this.#entries);
    this.#durableEntries = rekey(this.#durableEntries);
    this.#unsyncedOperations = this.#unsyncedOperations.map((operation) => ({
      ...operation,
      path: moved(operation.path),
      ...(operation.kind === "rename" ? { from: moved(operation.from) } : {}),
    }));
    const directories = [...this.#directories];
    this.#directories.clear();
    for (const directory of directories) this.#directories.add(moved(directory));
  }

  remove(path: string): void {
    this.#begin("remove", path);
    if (this.#entries.delete(path)) this.#unsyncedOperations.push({ kind: "remove", path });
  }

  /**
   * One call removes many entries. After a crash, each of them may be back or gone. If one is back,
   * its directory is back too.
   */
  removeDirectory(path: string): void {
    this.#begin("remove", path);
    const prefix = `${path}/`;
    for (const inside of [...this.#entries.keys()]) {
      if (!inside.startsWith(prefix)) continue;
      this.#entries.delete(inside);
      this.#unsyncedOperations.push({ kind: "remove", path: inside });
    }
    for (const inside of [...this.#directories])
      if (inside === path || inside.startsWith(prefix)) this.#directories.delete(inside);
  }

  syncDirectory(path: string): void {
    this.#begin("syncDirectory", path);
    const left: EntryOperation[] = [];
    for (const operation of this.#unsyncedOperations) {
      if (parentOf(operation.path) === path) apply(this.#durableEntries, operation);
      else left.push(operation);
    }
    this.#unsyncedOperations = left;
  }
  /**
   * Makes the calls fail that `fault` describes. Several faults may be planned, and each counts for
   * itself.
   */
  fail(fault: SimFault): void {
    this.#faults.push({ fault, skip: fault.after ?? 0, left: fault.times ?? 1 });
  }

  /**
   * Gives the disk room for this many more bytes from now on. Undefined means that there is no
   * limit.
   */
  limit(freeBytes: number | undefined): void {
    this.#capacity = freeBytes === undefined ? Infinity : this.#usedSectors() + Math.floor(freeBytes / SIM_SECTOR_BYTES);
  }

  /**
   * Ends all planned faults, and gives the disk room for everything. What a failed sync has lost
   * stays lost.
   */
  clearFaults(): void {
    this.#faults = [];
    this.#capacity = Infinity;
    this.#operationsLeft = Infinity;
  }

  /**
   * Lets `count` more changing calls finish, and throws SimulatedCrash at the next one. Then call
   * crash().
   */
  crashAfterOperations(count: number): void {
    this.#operationsLeft = count;
  }

  /**
   * The power is lost and comes back. Earlier handles are dead, and planned faults are forgotten.
   */
  crash(choices: CrashChoices = {}): void {
    let counted = 0;
    for (const operation of this.#unsyncedOperations) {
      const done = choices.entry?.(operation.kind, operation.path, counted++) ?? (this.#random.uint32() & 1) === 1;
      if (done) apply(this.#durableEntries, operation);
    }
    this.#unsyncedOperations = [];
    let unsynced = 0;
    for (const [path, inode] of this.#durableEntries) {
      unsynced = this.#losePower(path, inode, unsynced, choices);
    }
    this.#entries = new Map(this.#durableEntries);
    for (const path of this.#entries.keys())
      for (let at = parentOf(path); at !== ""; at = parentOf(at)) this.#directories.add(at);
    this.#faults = [];
    this.#operationsLeft = Infinity;
    this.#off = false;
    this.#boot++;
  }

  /**
   * The process ends, but not the machine. Earlier handles are dead, and everything that was
   * written can still be read.
   */
  endProcess(): void {
    this.#off = false;
    this.#operationsLeft = Infinity;
    this.#boot++;
  }

  /** Changes one bit of a file, on the disk and in memory. */
  flipBit(path: string, offset: number, bit: number): void {
    const inode = this.#inode(path);
    const sector = Math.floor(offset / SIM_SECTOR_BYTES);
    const flip = (bytes: Uint8Array): Uint8Array => {
      const changed = bytes.slice();
      changed[offset % SIM_SECTOR_BYTES]! ^= 1 << bit;
      return changed;
    };
    const pending = inode.pending.get(sector);
    if (pending !== undefined) inode.pending.set(sector, flip(pending));
    const phantom = inode.phantom.get(sector);
    if (phantom !== undefined) inode.phantom.set(sector, flip(phantom));
    inode.durable[sector] = flip(inode.durable[sector] ?? ZEROS);
  }

  /** Replaces the sector at `offset` with random bytes, as a misdirected write would. */
  garble(path: string, offset: number): void {
    const inode = this.#inode(path);
    const sector = Math.floor(offset / SIM_SECTOR_BYTES);
    inode.pending.delete(sector);
    inode.phantom.delete(sector);
    inode.durable[sector] = this.#garbage();
  }

  /** Cuts a file to its first `bytes`. The change is durable at once. */
  truncate(path: string, bytes: number): void {
    const content = this.contents(path).slice(0, bytes);
    const inode = this.#inode(path);
    inode.pending.clear();
    inode.phantom.clear();
    inode.durable = [];
    for (let at = 0; at < content.byteLength; at += SIM_SECTOR_BYTES) {
      const sector = new Uint8Array(SIM_SECTOR_BYTES);
      sector.set(content.subarray(at, at + SIM_SECTOR_BYTES));
      inode.durable.push(sector);
    }
    inode.bytes = inode.durableBytes = content.byteLength;
  }

  /** Replaces the disk by a new, empty one. */
  wipe(): void {
    this.#directories.clear();
    this.#entries.clear();
    this.#durableEntries.clear();
    this.#unsyncedOperations = [];
    this.#boot++;
  }
  /** Puts the content of another disk into this one, as when a volume is restored. */
  restore(other: SimFileSystem): void {
    this.wipe();
    const copy = other.clone();
    this.#entries = copy.#entries;
    this.#durableEntries = copy.#durableEntries;
    for (const directory of copy.#directories) this.#directories.add(directory);
  }

  /** Returns the paths of all files, sorted. */
  paths(): readonly string[] {
    return [...this.#entries.keys()].sort();
  }

  /** Returns what a reader would see now. */
  contents(path: string): Uint8Array {
    const inode = this.#inode(path);
    const bytes = new Uint8Array(inode.bytes);
    readInode(inode, bytes, 0);
    return bytes;
  }

  get unsyncedSectors(): number {
    let count = 0;
    for (const inode of new Set(this.#entries.values())) count += inode.pending.size;
    return count;
  }

  /** Returns the number of calls so far, by kind. */
  get counts(): Readonly<Record<SimOperation, number>> {
    return this.#counts;
  }

  /** Returns the number of changing calls so far. crashAfterOperations() counts on from it. */
  get operations(): number {
    const { read: _, ...changing } = this.#counts;
    return Object.values(changing).reduce((sum, count) => sum + count, 0);
  }

  /**
   * Returns a second disk with the same content, including writes that were not synced. The two are
   * independent. Faults are not copied.
   */
  clone(random: Random = this.#random): SimFileSystem {
    const copy = new SimFileSystem({ random });
    const copies = new Map<Inode, Inode>();
    const inodeCopy = (inode: Inode): Inode => {
      let made = copies.get(inode);
      if (made === undefined) {
        made = {
          durable: inode.durable.slice(),
          durableBytes: inode.durableBytes,
          bytes: inode.bytes,
          pending: new Map(inode.pending),
          phantom: new Map(inode.phantom),
        };
        copies.set(inode, made);
      }
      return made;
    };
    for (const directory of this.#directories) copy.#directories.add(directory);
    for (const [path, inode] of this.#entries) copy.#entries.set(path, inodeCopy(inode));
    for (const [path, inode] of this.#durableEntries) copy.#durableEntries.set(path, inodeCopy(inode));
    copy.#unsyncedOperations = this.#unsyncedOperations.map((operation) =>
      operation.kind === "remove" ? operation : { ...operation, inode: inodeCopy(operation.inode) },
    );
    return copy;
  }

  /**
   * Returns a disk with everything that is certain to survive a loss of power now. This disk is not
   * changed.
   */
  durableCopy(): SimFileSystem {
    const copy = this.clone();
    copy.crash({ sector: () => "old", entry: () => false });
    return copy;
  }
  #inode(path: string): Inode {
    const inode = this.#entries.get(path);
    if (inode === undefined) throw new FileError({ operation: "look", path, errno: "ENOENT" });
    return inode;
  }

  #begin(operation: SimOperation, path: string): void {
    if (this.#off) throw new SimulatedCrash();
    this.#counts[operation]++;
    if (operation !== "read" && this.#operationsLeft-- <= 0) {
      this.#off = true;
      throw new SimulatedCrash();
    }
    if (this.#faults.length > 0) this.#meetFaults(operation, path);
  }

  #meetFaults(operation: SimOperation, path: string): void {
    for (const planned of this.#faults) {
      const { fault } = planned;
      if (fault.operation !== operation || planned.left === 0) continue;
      if (fault.pathPart !== undefined && !path.includes(fault.pathPart)) continue;
      if (planned.skip > 0) {
        planned.skip--;
        continue;
      }
      planned.left--;
      throw new FileError({ operation, path, errno: fault.errno });
    }
  }

  #usedSectors(): number {
    let sectors = 0;
    for (const inode of new Set(this.#entries.values())) sectors += sectorsOf(inode.bytes);
    return sectors;
  }

  /**
   * Returns the part of the bytes that the disk has room for. Files have no holes, so everything
   * within a file's length has its sectors already.
   */
  #fitting(inode: Inode, bytes: Uint8Array, position: number): Uint8Array {
    if (this.#capacity === Infinity) return bytes;
    const free = Math.max(0, this.#capacity - this.#usedSectors());
    const end = (sectorsOf(inode.bytes) + free) * SIM_SECTOR_BYTES;
    return position + bytes.byteLength <= end ? bytes : bytes.subarray(0, Math.max(0, end - position));
  }

  #handle(path: string, inode: Inode, mode: "create" | "write" | "read"): FileHandle {
    const boot = this.#boot;
    let open = true;
    const check = (operation: SimOperation): void => {
      if (boot !== this.#boot) throw new SimulatedCrash();
      if (!open) throw new FileError({ operation, path, errno: "EBADF" });
      this.#begin(operation, path);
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
        // The power may be lost in the middle of a write. Its sectors exist by then, so that some
        // of them can be lost.
        if (mode === "read") throw new FileError({ operation: "write", path, errno: "EBADF" });
        const losesPower = !this.#off && boot === this.#boot && open && this.#operationsLeft <= 0;
        if (losesPower) writeInode(inode, bytes, position);
        check("write");
        const fitting = this.#fitting(inode, bytes, position);
        if (fitting.byteLength > 0) writeInode(inode, fitting, position);
        if (fitting !== bytes) throw new FileError({ operation: "write", path, errno: "ENOSPC" });
      },
      truncate: (bytes) => {
        if (mode === "read") throw new FileError({ operation: "truncate", path, errno: "EBADF" });
        check("write");
        cutInode(inode, bytes);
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
        // If only lost sectors reach a length, the file on the disk is shorter.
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

  #losePower(path: string, inode: Inode, counted: number, choices: CrashChoices): number {
    let unsynced = counted;
    let reach = inode.durableBytes;
    for (const sector of [...inode.pending.keys()].sort((a, b) => a - b)) {
      const fate = choices.sector?.(path, sector, unsynced++) ?? FATES[this.#random.uint32() % FATES.length]!;
      if (fate === "old") continue;
      inode.durable[sector] = fate === "new" ? inode.pending.get(sector)! : this.#garbage();
      reach = Math.max(reach, Math.min(inode.bytes, (sector + 1) * SIM_SECTOR_BYTES));
    }
    inode.pending.clear();
    inode.phantom.clear();
    inode.bytes = inode.durableBytes = reach;
    inode.durable.length = Math.min(inode.durable.length, Math.ceil(reach / SIM_SECTOR_BYTES));
    return unsynced;
  }

  #garbage(): Uint8Array {
    const bytes = new Uint8Array(SIM_SECTOR_BYTES);
    const words = new Uint32Array(bytes.buffer);
    for (let at = 0; at < words.length; at++) words[at] = this.#random.uint32();
    return bytes;
  }
}

const FATES: readonly SectorFate[] = ["old", "new"];

function parentOf(path: string): string {
  const slash = path.lastIndexOf("/");
  return slash < 0 ? "" : path.slice(0, slash);
}

function apply(entries: Map<string, Inode>, operation: EntryOperation): void {
  if (operation.kind === "remove") {
    entries.delete(operation.path);
    return;
  }
  if (operation.kind === "rename" && entries.get(operation.from) === operation.inode) entries.delete(operation.from);
  entries.set(operation.path, operation.inode);
}

function sectorsOf(bytes: number): number {
  return Math.ceil(bytes / SIM_SECTOR_BYTES);
}

function sectorOf(inode: Inode, sector: number): Uint8Array {
  return inode.pending.get(sector) ?? inode.phantom.get(sector) ?? inode.durable[sector] ?? ZEROS;
}

function readInode(inode: Inode, into: Uint8Array, position: number): number {
  const count = Math.max(0, Math.min(into.byteLength, inode.bytes - position));
  for (let done = 0; done < count;) {
    const within = (position + done) % SIM_SECTOR_BYTES;
    const part = Math.min(SIM_SECTOR_BYTES - within, count - done);
    into.set(sectorOf(inode, Math.floor((position + done) / SIM_SECTOR_BYTES)).subarray(within, within + part), done);
    done += part;
  }
  return count;
}

function writeInode(inode: Inode, bytes: Uint8Array, position: number): void {
  for (let done = 0; done < bytes.byteLength;) {
    const sector = Math.floor((position + done) / SIM_SECTOR_BYTES);
    const within = (position + done) % SIM_SECTOR_BYTES;
    const part = Math.min(SIM_SECTOR_BYTES - within, bytes.byteLength - done);
    const piece = bytes.subarray(done, done + part);
    const before = sectorOf(inode, sector);
    if (before === ZEROS && isZero(piece)) {
      inode.pending.set(sector, ZEROS);
    } else {
      const content = before.slice();
      content.set(piece, within);
      inode.pending.set(sector, content);
    }
    done += part;
  }
  inode.bytes = Math.max(inode.bytes, position + bytes.byteLength);
}

/** The change is durable at once. */
function cutInode(inode: Inode, bytes: number): void {
  const sectors = sectorsOf(bytes);
  for (const unsynced of [inode.pending, inode.phantom])
    for (const sector of [...unsynced.keys()]) if (sector >= sectors) unsynced.delete(sector);
  inode.durable.length = Math.min(inode.durable.length, sectors);
  inode.bytes = Math.min(inode.bytes, bytes);
  inode.durableBytes = Math.min(inode.durableBytes, bytes);
}

/** Takes at most one sector. A native comparison, because preallocating segments dominates the crash tests. */
function isZero(bytes: Uint8Array): boolean {
  return Buffer.compare(bytes, bytes.byteLength === SIM_SECTOR_BYTES ? ZEROS : ZEROS.subarray(0, bytes.byteLength)) === 0;
}
