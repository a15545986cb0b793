/**
 * Rehearses a restore of a whole timeline in memory. Each base records the hash of the live member's state, so
 * replaying the increments up to the next base must arrive at that base's hash.
 */
import { corruptObjectError } from "../object-codec.ts";
import { readTimelines } from "../timeline.ts";
import type { BackupReader } from "./backup-reader.ts";
import { hashState, Replay } from "./replay.ts";
import { BACKUP_REPLAY_SLICE_RECORDS } from "../limits.ts";
import { planRestore } from "./restore-plan.ts";

export interface VerifiedTimeline {
  readonly timeline: string;
  readonly revision: number;
  readonly keys: number;
  /** Equals the cluster's maintenance.hash() at that revision. */
  readonly hash: number;
  readonly objects: number;
  readonly hashesCompared: number;
  /** The restorable revisions. There are gaps between the ranges. */
  readonly ranges: readonly { readonly from: number; readonly to: number }[];
}

/** Rejects as a restore would, and with CORRUPT if a hash differs. */
export async function verifyTimeline(reader: BackupReader, id: string | undefined): Promise<VerifiedTimeline> {
  const { bucket, codec } = reader.options;
  const { timeline } = planRestore(bucket.url, readTimelines(await reader.list()), codec.keyId, { timeline: id });
  const bases = timeline.bases(codec.keyId);
  const chains = timeline.chains(codec.keyId);
  const baseIndexes = new Set(bases.map(({ last }) => last));
  /** The hashes that the increments led to, by index. */
  const replayed = new Map<number, number>();
  const laterBases = bases.filter((base) => !chains.some(([first]) => first === base));
  let objects = 0;
  let hashesCompared = 0;
  let startsChain = true;
  let replay: Replay | undefined;
  let newest = { revision: 0, keys: 0, hash: 0 };
  const newestUpload = chains.at(-1)!.at(-1)!;
  for await (const part of reader.download(timeline, [...chains.flat(), ...laterBases])) {
    const { name, upload, isLast, metadata } = part;
    if (upload.kind === "base" && startsChain) {
      replay = new Replay(reader, {});
      replay.onEntry = (kv) =>
        baseIndexes.has(kv.appliedIndex)
          ? hashState(reader, kv).then((hash) => void replayed.set(kv.appliedIndex, hash))
          : undefined;
    }
    startsChain = isLast;
    await replay!.add(part);
    objects++;
    if (!isLast) continue;
    const kv = replay!.kv!;
    for (const hash of upload.kind === "base" ? [await hashState(reader, kv), replayed.get(upload.last)] : []) {
      if (hash === undefined) continue;
      if (hash !== metadata.stateHash)
        throw corruptObjectError(name, `the state with hash ${metadata.stateHash}`, `hash ${hash}`);
      hashesCompared++;
    }
    const hasher = upload.last >= newestUpload.last ? kv.hash() : undefined;
    if (hasher === undefined || "rejected" in hasher) continue;
    while (!hasher.step(BACKUP_REPLAY_SLICE_RECORDS)) await reader.pause();
    newest = { revision: kv.revision, keys: kv.table.keys, hash: hasher.hash };
  }
  const ranges = chains.map((chain) => ({ from: chain[0].revision, to: chain.at(-1)!.revision }));
  return { timeline: timeline.id, ...newest, objects, hashesCompared, ranges };
}
