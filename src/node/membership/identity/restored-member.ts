/**
 * Creates a member from a snapshot file or a continuous backup. Its verified state is
 * written to a new data directory as the snapshot that a new cluster's log starts from. The
 * identity is written first and records the backup, so that after a crash the directory is rejected
 * until its log exists, instead of starting without its data.
 *
 * A single member is bootstrapped immediately. A member of a larger cluster waits on first open for
 * the others (bootstrap.ts), which must have restored the same backup.
 */
import { SnapshotStreamWriter } from "../../../storage/snapshot-stream.ts";
import { readBootstrapSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import { INDEX_SLICE_KEYS } from "../../../core/kv/snapshots/snapshot-restorer.ts";
import { isStartRevision, type StateOrigin } from "../../../core/kv/snapshots/bootstrap-state.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { SnapshotMeta } from "../../../core/raft/message.ts";
import { invalidArgument } from "../../../errors.ts";
import { zlibCrc32 } from "../../../host/node-builtins.ts";
import type { Random } from "../../../host/random.ts";
import type { SnapshotDescription } from "../../../protocol/messages.ts";
import type { Storage } from "../../../storage/storage.ts";
import { isSingleNodeList } from "./bootstrap-list.ts";
import { createInitialBase, withClusterLease } from "./initial-base.ts";
import { encodeIdentity, createIdentity, initialRecord } from "./identity.ts";
import { indexBump } from "./start-revision.ts";
import type { RestoredBackup } from "../../context/node-context.ts";
import { RECOVERY_REVISION_BUMP } from "../../limits.ts";

/** Limits how far a restore without a start revision advances the log index. */
const RESTORE_INDEX_BUMP_MAX = 2 ** 40;

/** A new member's initial state, from a backup or a survivor (disaster-recovery.ts). */
export interface InitialState extends StateOrigin {
  readonly kv: KvMachine;
  /** Identifies the state. All members of a new cluster must start from the same one. */
  readonly digest: string;
  readonly description: Pick<SnapshotDescription, "revision" | "index" | "clockMs" | "featureLevel">;
  /** See RestoredBackup. */
  readonly lostCluster?: string | undefined;
}

export interface RestoredMemberOptions {
  /** Must belong to a new data directory. */
  readonly storage: Storage;
  readonly random: Random;
  readonly backup: InitialState;
  readonly name: string;
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  readonly bumpRevision: number;
  readonly needsClusterLease?: boolean;
  /** Yields to other work on this thread. Rejects to abort. */
  pause(): Promise<void>;
}

/** Describes the backup in the identity. Lease and session IDs derive from the log index, so a reserved revision raises it. */
export function restoredBackup(
  { kv, digest, description, lostCluster, isReserved }: InitialState,
  bumpRevision: number,
): RestoredBackup {
  const { revision, index, clockMs, featureLevel } = description;
  const common = { clockMs, featureLevel, ...(lostCluster === undefined ? {} : { lostCluster }) };
  const startRevision = revision + bumpRevision;
  if (isReserved === true && isStartRevision(startRevision) && startRevision > kv.unversioned.sequence) {
    const startIndex = index + RECOVERY_REVISION_BUMP + indexBump(revision, startRevision);
    return { digest: `${digest} time`, index: startIndex, startRevision, ...common };
  }
  const skipped = isReserved === true ? Math.min(bumpRevision, RESTORE_INDEX_BUMP_MAX) : 0;
  return { digest: `${digest} ${bumpRevision}`, index: index + skipped, ...common };
}

/** Resolves to the data's revision once the member is durable. */
export async function writeRestoredMember(options: RestoredMemberOptions): Promise<number> {
  const { storage, random, backup, name, bootstrap, bumpRevision } = options;
  const revision = backup.description.revision + bumpRevision;
  if (!Number.isSafeInteger(revision))
    throw invalidArgument("bumpRevision", `revision ${backup.description.revision} cannot be bumped by that much`);
  const restored = restoredBackup(backup, bumpRevision);
  const identity = createIdentity({ name, bootstrap, restored }, random);
  const record = initialRecord(identity, bootstrap?.[name] ?? "");
  const initialBase = withClusterLease(createInitialBase([record], restored), options.needsClusterLease === true);
  await storage.saveIdentity(
    encodeIdentity(isSingleNodeList(bootstrap) ? { ...identity, phase: "pending", initialBase } : identity),
  );
  const emptyConfiguration = { ...NO_MEMBERS, featureLevel: restored.featureLevel };
  await writeSnapshot(options, isSingleNodeList(bootstrap) ? initialBase : { ...initialBase, configuration: emptyConfiguration });
  return revision;
}

/** Placeholder until the members have met. */
const NO_MEMBERS = { incoming: [], outgoing: [], learners: [], learnersNext: [], members: [] };

/** Stores the state as a new cluster starts with it, and starts the log there. */
export async function writeSnapshot(
  { storage, backup, bumpRevision, pause }: Pick<RestoredMemberOptions, "storage" | "backup" | "bumpRevision" | "pause">,
  meta: SnapshotMeta,
): Promise<void> {
  const { kv } = backup;
  // The history is written in the order of its revisions, and everything else in key order.
  const hasBase = bumpRevision > 0 || kv.compactRevision > 0;
  for (const table of [hasBase ? kv.table : undefined, kv.unversioned.table])
    while (table?.endBulkLoad(INDEX_SLICE_KEYS) === false) await pause();
  const reader = readBootstrapSnapshot(kv, bumpRevision, backup, zlibCrc32);
  const writer = new SnapshotStreamWriter(storage, meta);
  try {
    await writer.writeAll({ read: (maxBytes) => reader.readView(maxBytes, maxBytes) }, pause);
    await writer.commit({ resetLog: true, keys: kv.table.keys });
  } finally {
    reader.cancel();
    await writer.abandon();
  }
}
