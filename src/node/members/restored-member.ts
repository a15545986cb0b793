/**
 * Creates a member from a backup. The state is built from the backup, which verifies it, and then
 * written to a new data directory as the snapshot that a new cluster's log starts from. The
 * identity is written first and records the backup, so that after a crash the directory is rejected
 * until its log exists, instead of starting without its data.
 *
 * A single member is bootstrapped immediately. A member of a larger cluster waits on first open for
 * the others (founding.ts), which must have restored the same backup.
 */
import { ImageWriter } from "../../storage/image.ts";
import { readFounding } from "../../core/kv/snapshots/writing.ts";
import { SnapshotFault, SnapshotRestoring } from "../../core/kv/snapshots/restoring.ts";
import { SNAPSHOT_VERSION } from "../../core/kv/snapshots/format.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { Random } from "../../host/random.ts";
import { corruptBackup, readBackup, type ReadBackup } from "../../storage/backup/reader.ts";
import type { BackupDescription } from "../../storage/backup/format.ts";
import type { Storage } from "../../storage/storage.ts";
import { isAlone } from "./founding-list.ts";
import { foundingMeta } from "./founding.ts";
import { encodeIdentity, newIdentity } from "./identity.ts";
import type { RestoredBackup } from "../context/node-context.ts";

/** A new member's initial state, from a backup or a survivor (survivor.ts). */
export interface Beginning {
  readonly kv: KvMachine;
  /** Identifies the state. All members of a new cluster must start from the same one. */
  readonly digest: string;
  readonly description: Pick<BackupDescription, "revision" | "index" | "clockMs" | "featureLevel">;
  /** See RestoredBackup. */
  readonly lostCluster?: string | undefined;
}

/** A complete backup and its contents. */
export interface LoadedBackup extends Beginning, ReadBackup {
  readonly description: BackupDescription;
  readonly keys: number;
}

export interface LoadBackupOptions {
  readonly random: Random;
  /** Yields to other work on this thread, once per slice of the backup. Rejects to abort. */
  pause(): Promise<void>;
  /** Rejects to abort the read. */
  readonly stop: Promise<never>;
}

/** Reads an entire backup and builds its state in memory. Rejects with CORRUPT or INCOMPATIBLE. */
export async function loadBackup(
  from: AsyncIterable<Uint8Array>,
  { random, pause, stop }: LoadBackupOptions,
): Promise<LoadedBackup> {
  const table = createTable({ hashSeed: { low: random.uint32(), high: random.uint32() } });
  const restoring = new SnapshotRestoring({ table });
  let streamBytes = 0;
  let lastAt = 0;
  const parts = {
    begin: (): void => {},
    slice: (bytes: Uint8Array, offset: number): Promise<void> => {
      const fault = restoring.write(bytes);
      // The fault may be in an earlier slice, since records can span slices.
      if (fault !== undefined) throw streamFault(fault, offset + Math.max(0, fault.offset - streamBytes));
      streamBytes += bytes.byteLength;
      lastAt = offset;
      return pause();
    },
  };
  const read = await readBackup(from, parts, stop);
  const { revision, compactRevision, index, clockMs } = read.description;
  const kv = restoring.finish({ index, term: 1 });
  if (kv instanceof SnapshotFault) throw streamFault(kv, lastAt);
  if (kv.revision !== revision || kv.compactRevision !== compactRevision || kv.clockMs !== clockMs)
    throw corruptBackup(0, "a description that matches the data", "the description of a different state");
  return { ...read, kv, keys: table.keys };
}

function streamFault({ reason }: SnapshotFault, offset: number): EngineError {
  if (reason !== "version") return corruptBackup(offset, "a valid snapshot stream", reason);
  return new EngineError("INCOMPATIBLE", "the backup was created by a newer version of d-engine", {
    what: "snapshot stream",
    found: "a newer version",
    supported: String(SNAPSHOT_VERSION),
  });
}

export interface RestoredMemberOptions {
  /** Must belong to a new data directory. */
  readonly storage: Storage;
  readonly random: Random;
  readonly backup: Beginning;
  readonly name: string;
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  readonly bumpRevision: number;
  /** Yields to other work on this thread, as in LoadBackupOptions. */
  pause(): Promise<void>;
}

/** Returns what all members restored from this backup have in common. */
export function restoredBackup(
  { digest, description, lostCluster }: Omit<Beginning, "kv">,
  bumpRevision: number,
): RestoredBackup {
  const { index, clockMs, featureLevel } = description;
  return {
    digest: `${digest} ${bumpRevision}`,
    index,
    clockMs,
    featureLevel,
    ...(lostCluster === undefined ? {} : { lostCluster }),
  };
}

/** Resolves to the data's revision once the member is durable. */
export async function writeRestoredMember(options: RestoredMemberOptions): Promise<number> {
  const { storage, random, backup, name, bootstrap, bumpRevision } = options;
  const revision = backup.description.revision + bumpRevision;
  if (!Number.isSafeInteger(revision))
    throw invalidArgument("bumpRevision", `revision ${backup.description.revision} cannot be bumped by that much`);
  const restored = restoredBackup(backup, bumpRevision);
  const identity = newIdentity({ name, bootstrap, restored }, random);
  const { memberId, incarnation } = identity;
  const own = { id: memberId, name, peerAddress: bootstrap?.[name] ?? "", clientAddresses: [], incarnation, promotable: false };
  const founding = foundingMeta([own], restored);
  await storage.saveIdentity(encodeIdentity(isAlone(bootstrap) ? { ...identity, phase: "pending", founding } : identity));
  const nobody = { ...NO_MEMBERS, featureLevel: restored.featureLevel };
  await writeImage(options, isAlone(bootstrap) ? founding : { ...founding, configuration: nobody });
  return revision;
}

/** Placeholder until the members have met. */
const NO_MEMBERS = { incoming: [], outgoing: [], learners: [], learnersNext: [], members: [] };

async function writeImage({ storage, backup, bumpRevision, pause }: RestoredMemberOptions, meta: SnapshotMeta): Promise<void> {
  const reading = readFounding(backup.kv, bumpRevision);
  const writer = new ImageWriter(storage, meta);
  try {
    await writer.writeAll(reading, pause);
    await writer.commit({ resetLog: true });
  } finally {
    reading.cancel();
    await writer.abandon();
  }
}
