/** A simulated file system that can also be copied, inspected, and made to fail or crash in chosen ways. */
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import {
  SimFileSystem,
  readInode,
  SIM_SECTOR_BYTES,
  type SimOperation,
  type SimInode,
  type EntryOperation,
} from "../simulated/sim-file-system.ts";

/** Sector writes are atomic, so "garbage" is corruption, and happens only if a test chooses it. */
export type SectorOutcome = "old" | "new" | "garbage";

/** What happens to unsynced writes. By default, each choice is random. */
export interface CrashChoices {
  /** Decides the fate of one sector. `unsynced` numbers all of them in a fixed order. */
  sector?(path: string, sector: number, unsynced: number): SectorOutcome;
  /** Decides whether a directory operation survives. They are numbered in call order. */
  entry?(operation: "create" | "rename" | "remove", path: string, unsynced: number): boolean;
}

export interface SimFault {
  readonly operation: SimOperation;
  readonly errno: "ENOSPC" | "EIO";
  /** Number of matching calls that succeed first. Default: 0. */
  readonly after?: number;
  /** Fails only calls whose path contains this text. */
  readonly pathPart?: string;
  /** Number of calls that fail. Default: 1. */
  readonly times?: number;
}

interface PlannedFault {
  readonly fault: SimFault;
  skip: number;
  remaining: number;
}

export class FaultyFileSystem extends SimFileSystem {
  /** Files have no identity until moveToNewDisk() is called. */
  identify: FileSystem["identify"];
  /** The number of calls so far, by kind. */
  readonly counts: Record<SimOperation, number> = {
    create: 0,
    write: 0,
    dataSync: 0,
    rename: 0,
    remove: 0,
    syncDirectory: 0,
    read: 0,
  };
  /** The files at which a scheduled fault has happened. */
  readonly failedPaths: Set<string> = new Set();
  #faults: PlannedFault[] = [];
  /** The choices for the latest crash, and how many of each kind it has made. */
  #crash = { choices: {} as CrashChoices, entries: 0, sectors: 0 };

  /** Several faults may be scheduled, and each keeps its own count. */
  fail(fault: SimFault): void {
    this.#faults.push({ fault, skip: fault.after ?? 0, remaining: fault.times ?? 1 });
  }

  override clearFaults(): void {
    super.clearFaults();
    this.#faults = [];
  }

  override crash(choices: CrashChoices = {}): void {
    this.#crash = { choices, entries: 0, sectors: 0 };
    this.#faults = [];
    super.crash();
  }

  /** Replaces the contents with those of another disk, like restoring a volume. */
  restore(other: FaultyFileSystem): void {
    this.wipe();
    const copy = other.clone();
    this.entries = copy.entries;
    this.durableEntries = copy.durableEntries;
    this.directories = copy.directories;
  }

  /** From now on, no file has the identity that it had, as if all were copied to another disk. A clone is a block-level copy. */
  moveToNewDisk(): void {
    const disk = String(this.random.uint32());
    this.identify = (path) => ({ inode: path, bornAt: disk, changedAt: disk });
  }

  paths(): readonly string[] {
    return [...this.entries.keys()].sort();
  }

  /** Returns what a reader would see now. */
  contents(path: string): Uint8Array {
    const inode = this.inode(path);
    const bytes = new Uint8Array(inode.bytes);
    readInode(inode, bytes, 0);
    return bytes;
  }

  /** Returns an independent copy of the disk, including unsynced writes but not faults. */
  clone(random: Random = this.random): FaultyFileSystem {
    const copy = new FaultyFileSystem({ random });
    const copies = new Map<SimInode, SimInode>();
    const inodeCopy = (inode: SimInode): SimInode => {
      const { durable, pending, phantom } = inode;
      if (!copies.has(inode))
        copies.set(inode, { ...inode, durable: durable.slice(), pending: new Map(pending), phantom: new Map(phantom) });
      return copies.get(inode)!;
    };
    copy.identify = this.identify;
    copy.directories = new Set(this.directories);
    for (const [path, inode] of this.entries) copy.entries.set(path, inodeCopy(inode));
    for (const [path, inode] of this.durableEntries) copy.durableEntries.set(path, inodeCopy(inode));
    copy.unsyncedOperations = this.unsyncedOperations.map((operation) =>
      operation.kind === "remove" ? operation : { ...operation, inode: inodeCopy(operation.inode) },
    );
    return copy;
  }

  /** Returns a copy with only what is certain to survive a power loss now. */
  durableCopy(): FaultyFileSystem {
    const copy = this.clone();
    copy.crash({ sector: () => "old", entry: () => false });
    return copy;
  }

  /** Tests use this to damage a file. */
  override inode(path: string, operation = "look"): SimInode {
    return super.inode(path, operation);
  }

  /** Returns a sector of random bytes. */
  garbage(): Uint8Array {
    const bytes = new Uint8Array(SIM_SECTOR_BYTES);
    const words = new Uint32Array(bytes.buffer);
    for (let i = 0; i < words.length; i++) words[i] = this.random.uint32();
    return bytes;
  }

  protected override startOperation(operation: SimOperation, path: string): void {
    if (!this.isPoweredOff) this.counts[operation]++;
    super.startOperation(operation, path);
    this.#injectFaults(operation, path);
  }

  protected override survives(operation: EntryOperation): boolean {
    return this.#crash.choices.entry?.(operation.kind, operation.path, this.#crash.entries++) ?? super.survives(operation);
  }

  protected override survivingSector(path: string, sector: number, written: Uint8Array): Uint8Array | undefined {
    const outcome = this.#crash.choices.sector?.(path, sector, this.#crash.sectors++);
    if (outcome === undefined) return super.survivingSector(path, sector, written);
    if (outcome === "old") return undefined;
    return outcome === "new" ? written : this.garbage();
  }

  #injectFaults(operation: SimOperation, path: string): void {
    for (const planned of this.#faults) {
      const { fault } = planned;
      if (fault.operation !== operation || planned.remaining === 0) continue;
      if (fault.pathPart !== undefined && !path.includes(fault.pathPart)) continue;
      if (planned.skip-- > 0) continue;
      planned.remaining--;
      this.failedPaths.add(path);
      throw new FileError({ operation, path, errno: fault.errno });
    }
  }
}
