/** What discovery does to a data directory while no node has it open. Every step survives a crash at any point. */
import { assert } from "../../core/assert.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import { EngineError } from "../../errors.ts";
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { createInitialBase, withClusterLease } from "../../node/membership/identity/initial-base.ts";
import { createIdentity, decodeIdentity, encodeIdentity, joiningIdentity } from "../../node/membership/identity/identity.ts";
import type { InitialState } from "../../node/membership/identity/restored-member.ts";
import type { Recovery } from "../../protocol/ledger-messages.ts";
import { IDENTITY_FILE, loadIdentity, saveIdentity } from "../../storage/identity-file.ts";
import { IDENTITY_BYTES_MAX } from "../../storage/limits.ts";
import { archiveCorruptMember, archiveMember } from "../../storage/member-replacement.ts";
import { loadSmallFile, saveSmallFile, type SmallFile } from "../../storage/small-file.ts";
import { diskError } from "../../storage/storage-errors.ts";
import type { Storage } from "../../storage/storage.ts";
import { BOOTSTRAP_REQUEST_FILE } from "./bootstrap-request.ts";
import { assertSafeToDiscard, type DiscardEvidence } from "./discard-safety.ts";
import type { MemberRun } from "../ledger/ledger.ts";

/** A data directory, real or simulated. */
export interface ReplicaDisk {
  readonly path: string;
  readonly fileSystem: FileSystem;
  /** Both lock the directory, and reject with IN_USE. */
  lock(): Promise<{ release(): void }>;
  openStorage(): Promise<Storage>;
}

/** The state from which a generation starts. */
export interface StartingState extends Omit<InitialState, "digest"> {
  readonly bumpRevision: number;
  readonly recovery?: Recovery | undefined;
}

export interface InitialMember extends Pick<MemberRecord, "name" | "peerAddress"> {
  /** A cluster that is to recover by itself needs the lease from its start, or an early crash would need an operator. */
  readonly needsClusterLease: boolean;
}

/** Starts the digest of a state that prepare() has written, which distinguishes it from a restore by an operator. */
const DIGEST = "discovery";

/** Not part of the identity, because it must outlive the members that are discarded. The magic number is "dled". */
const LEDGER_FILE: SmallFile = { name: "ledger", magic: 0x64656c64, description: "a cluster ID", maxBytes: IDENTITY_BYTES_MAX };

/** Not part of the identity, which belongs to the running node. The magic number is "drun". */
const RUN_FILE: SmallFile = { name: "run", magic: 0x6e757264, description: "a run", maxBytes: IDENTITY_BYTES_MAX };

/** Returns whether discovery created this cluster, and it has never run. */
export function isPrepared({ phase, generation, restored }: Identity): boolean {
  return phase === "pending" && (generation !== undefined || restored?.digest.startsWith(`${DIGEST} `) === true);
}

/** Returns the revision at which a prepared cluster starts. */
export function preparedRevision({ restored }: Identity): number {
  return restored === undefined ? 1 : Number(restored.digest.split(" ")[1]);
}

/** Methods that write reject with IN_USE if another process has the directory, or has changed it. */
export class ReplicaDirectory {
  readonly #disk: ReplicaDisk;
  readonly #random: Random;

  constructor(disk: ReplicaDisk, random: Random) {
    this.#disk = disk;
    this.#random = random;
    // `d-engine bootstrap` needs it, even before any node has run.
    withDiskErrors(() => disk.fileSystem.makeDirectory(disk.path));
  }

  /** Returns undefined for an empty directory. Throws CORRUPT, INCOMPATIBLE or DISK_FAILED. */
  readIdentity(): Identity | undefined {
    const bytes = withDiskErrors(() => loadIdentity(this.#disk.fileSystem, this.#disk.path));
    return bytes === undefined ? undefined : decodeIdentity(bytes);
  }

  /** Returns the last cluster of a ledger that this directory has been used for. Throws like readIdentity(). */
  readLedgerCluster(): string | undefined {
    const bytes = withDiskErrors(() => loadSmallFile(this.#disk.fileSystem, this.#disk.path, LEDGER_FILE));
    return bytes === undefined ? undefined : (decodeJson(bytes) as { readonly clusterId: string }).clusterId;
  }

  async saveLedgerCluster(identity: Identity | undefined, clusterId: string): Promise<void> {
    if (this.readLedgerCluster() === clusterId) return;
    const { fileSystem, path } = this.#disk;
    await this.#withLock(identity, () => saveSmallFile(fileSystem, path, LEDGER_FILE, encodeJson({ clusterId })));
  }

  /** Returns the member's last run on this directory. Throws like readIdentity(). */
  readRun({ clusterId, incarnation }: Pick<Identity, "clusterId" | "incarnation">): MemberRun {
    const bytes = withDiskErrors(() => loadSmallFile(this.#disk.fileSystem, this.#disk.path, RUN_FILE));
    const run = bytes && (decodeJson(bytes) as MemberRun);
    const isThisMember = run?.incarnation === incarnation && run.clusterId === clusterId;
    return isThisMember ? run : { clusterId, incarnation, number: 0, nonce: "" };
  }

  /** Relies on the lock of this process's node. Throws NO_SPACE or DISK_FAILED. */
  saveRun(run: MemberRun): void {
    assert(run.number >= 1, "the run that creates a member has no record");
    withDiskErrors(() => saveSmallFile(this.#disk.fileSystem, this.#disk.path, RUN_FILE, encodeJson(run)));
  }

  /** Records why the member must never run again, because the evidence may be gone after a crash. */
  supersede(identity: Identity, superseded: string): Promise<void> {
    const { fileSystem, path } = this.#disk;
    return this.#withLock(identity, () =>
      saveIdentity(fileSystem, path, encodeIdentity({ ...this.readIdentity()!, superseded })),
    );
  }

  /** Returns whether `d-engine bootstrap` has been run on this directory, and consumes its request. */
  takeBootstrapRequest(): boolean {
    const { fileSystem, path } = this.#disk;
    return withDiskErrors(() => {
      if (!this.hasBootstrapRequest()) return false;
      fileSystem.remove(`${path}/${BOOTSTRAP_REQUEST_FILE}`);
      fileSystem.syncDirectory(path);
      return true;
    });
  }

  hasBootstrapRequest(): boolean {
    return withDiskErrors(() => this.#disk.fileSystem.exists(`${this.#disk.path}/${BOOTSTRAP_REQUEST_FILE}`));
  }

  /** Returns whether this member sealed its cluster, and therefore has all of its data. */
  async hasSealed({ memberId }: Identity): Promise<boolean> {
    const { lastConfiguration } = await import("../../node/membership/identity/member-recovery.ts");
    try {
      const storage = await this.#disk.openStorage();
      const { log } = storage.recovered;
      await storage.close();
      const configuration = log && lastConfiguration(log);
      return configuration?.isSealed === true && configuration.incoming.includes(memberId);
    } catch (error) {
      if (EngineError.is(error, "CORRUPT")) return false;
      throw error;
    }
  }

  /** Removes a member whose data is not needed. The files of the last one that had any are kept in `previous`. */
  discard(identity: Identity, evidence: DiscardEvidence): Promise<void> {
    assertSafeToDiscard(identity, evidence);
    const { fileSystem, path: directory } = this.#disk;
    const archive = `${directory}/${identity.phase === "active" ? "previous" : "discarded"}`;
    return this.#replace(identity, (placeholder) => {
      fileSystem.removeDirectory(archive);
      archiveCorruptMember(fileSystem, { directory, archive, identity: placeholder });
    });
  }

  /**
   * Removes a member of an abandoned cluster, or one that was superseded, and returns where its files are. They are kept for
   * good, because they may have writes that the backup lacks.
   */
  async archive(identity: Identity): Promise<string> {
    const { fileSystem, path: directory } = this.#disk;
    const archive = `${directory}/abandoned-${identity.memberId}`;
    await this.#replace(identity, (placeholder) => archiveMember(fileSystem, { directory, archive, identity: placeholder }));
    return archive;
  }

  /** Turns an empty directory into the only member of a cluster that has yet to claim `generation`. */
  async prepare(
    self: InitialMember,
    target: { readonly generation: number; readonly epoch?: string | undefined },
    state: StartingState | undefined,
  ): Promise<void> {
    assert(state !== undefined || target.generation === 1, "only the first generation starts without a predecessor's state");
    assert(self.peerAddress !== "", "a replica that only dials never starts a cluster");
    const { name, peerAddress, needsClusterLease } = self;
    const random = this.#random;
    if (state === undefined) {
      const identity = createIdentity({ name, bootstrap: undefined }, random);
      const { memberId: id, incarnation } = identity;
      const record = { id, name, peerAddress, clientAddresses: [], incarnation, promotable: false };
      const initialBase = withClusterLease(createInitialBase([record]), needsClusterLease);
      const bytes = encodeIdentity({ ...identity, phase: "pending", initialBase, ...target });
      return this.#withLock(undefined, () => saveIdentity(this.#disk.fileSystem, this.#disk.path, bytes));
    }
    const { writeRestoredMember } = await import("../../node/membership/identity/restored-member.ts");
    const storage = await this.#disk.openStorage();
    try {
      if (storage.recovered.identity !== undefined || storage.recovered.log !== undefined) throw this.#changedError();
      const { bumpRevision } = state;
      const backup = { ...state, digest: `${DIGEST} ${state.description.revision + bumpRevision}` };
      const member = { name, bootstrap: { [name]: peerAddress }, bumpRevision, needsClusterLease };
      await writeRestoredMember({ ...member, storage, random, backup, pause: async () => {} });
      // The generation comes last, because it marks the directory as complete.
      await storage.saveIdentity(encodeIdentity({ ...this.readIdentity()!, ...target, recovery: state.recovery }));
    } finally {
      await storage.close();
    }
  }

  /** `move` replaces the identity with that of a joining node, so that after a crash the next step discards what is left. */
  #replace(identity: Identity, move: (placeholder: Uint8Array) => void): Promise<void> {
    const { fileSystem, path } = this.#disk;
    return this.#withLock(identity, () => {
      move(encodeIdentity(joiningIdentity(identity, this.#random)));
      fileSystem.removeDirectory(`${path}/discarded`);
      fileSystem.remove(`${path}/${IDENTITY_FILE.name}`);
      fileSystem.syncDirectory(path);
    });
  }

  async #withLock(expected: Identity | undefined, write: () => void): Promise<void> {
    const lock = await this.#disk.lock();
    try {
      const identity = this.readIdentity();
      const fields = ["incarnation", "phase", "generation"] as const;
      if (fields.some((field) => identity?.[field] !== expected?.[field])) throw this.#changedError();
      withDiskErrors(write);
    } finally {
      lock.release();
    }
  }

  #changedError(): EngineError {
    const { path } = this.#disk;
    return new EngineError("IN_USE", `another process has changed ${path}`, { resource: "dataDir", location: path });
  }
}

function withDiskErrors<T>(run: () => T): T {
  try {
    return run();
  } catch (error) {
    throw FileError.is(error) ? diskError(error, 0) : error;
  }
}
