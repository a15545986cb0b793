/**
 * Uploads the state of a fenced cluster's member to the backup, so that the successor can start from the most recent
 * copy wherever it runs. The cluster never commits again, so the whole log counts, as in disaster recovery.
 */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { BACKUP_PART_BYTES, BACKUP_REPLAY_SLICE_BYTES } from "../../backup/limits.ts";
import { ObjectCodec } from "../../backup/object-codec.ts";
import { BackupReader, type BackupReaderOptions } from "../../backup/restore/backup-reader.ts";
import { fingerprintOf, readTimelines, Timeline, type Upload, type UploadHeader } from "../../backup/timeline.ts";
import { readBackupSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import { EngineError } from "../../errors.ts";
import { randomId } from "../../host/random.ts";
import { readSurvivingMember, type SurvivingMember } from "../../node/disaster-recovery.ts";
import type { Storage } from "../../storage/storage.ts";
import { VERSION } from "../../version.ts";
import type { CopyOffer, Ledger } from "../ledger/ledger.ts";
import type { ReplicaDisk } from "./replica-directory.ts";

export interface SurvivingCopyOptions extends Pick<BackupReaderOptions, "clock" | "random"> {
  readonly ledger: Ledger;
  readonly backup: { readonly bucket: Bucket; readonly encryptionKey: string | undefined };
  readonly disk: ReplicaDisk;
}

/** Returns the uploaded base that an offer announced, if it is complete. */
export function findOfferedBase(timeline: Timeline | undefined, keyId: string, offer: CopyOffer): Upload | undefined {
  return timeline?.bases(keyId).find((base) => base.last === offer.index && base.fingerprint === offer.fingerprint);
}

/** Returns the uploaded revision, or undefined if the disk has nothing more recent than the bucket. Rejects as both do. */
export async function uploadSurvivingCopy(options: SurvivingCopyOptions): Promise<number | undefined> {
  const { ledger, backup, disk, clock, random } = options;
  const codec = new ObjectCodec(backup.encryptionKey);
  const reader = new BackupReader({ bucket: backup.bucket, codec, clock, random, signal: undefined });
  const storage = await disk.openStorage();
  try {
    const member = await readSurvivingMember(storage, random, () => reader.pause(), { directory: disk.path });
    const { clusterId, joinedIndex = 0, isDiverged } = member.identity;
    if (isDiverged === true || member.last.index < joinedIndex) return undefined;
    // A synchronous backup has every committed entry, and this log may be that of a deposed leader.
    const newest = await ledger.readNewestHeartbeat(clusterId);
    if (newest?.term === "fence" && newest.synchronous !== undefined) return undefined;
    const timeline = readTimelines(await reader.list(`${clusterId}/`)).at(-1) ?? new Timeline(clusterId, 1);
    const offer = { ...member.last, fingerprint: fingerprintOf(member.kv.clockMs), timeMs: Math.floor(member.lastEntryAt ?? 0) };
    const offers = await ledger.readCopyOffers(clusterId);
    // Another survivor's copy need not be a prefix of this log, so the logs are compared as in an election.
    const uploaded = offers.find((other) => findOfferedBase(timeline, codec.keyId, other) !== undefined);
    const isNewer =
      uploaded === undefined
        ? await extendsBackup(storage, timeline.chains(codec.keyId).at(-1)?.at(-1))
        : (offer.term - uploaded.term || offer.index - uploaded.index) > 0;
    if (!isNewer) return undefined;
    await ledger.addCopyOffer(clusterId, offer);
    await uploadBase(reader, timeline, member, offer);
    return member.kv.revision;
  } catch (error) {
    if (EngineError.is(error, "CORRUPT") && !error.details.path.startsWith(ledger.url)) return undefined;
    throw error;
  } finally {
    await storage.close();
  }
}

/** The log of a deposed leader can be longer than the backup and still lack its last entries. */
async function extendsBackup(storage: Storage, tip: Upload | undefined): Promise<boolean> {
  const { firstIndex, lastIndex } = storage.recovered.log!;
  if (tip === undefined || tip.last >= lastIndex) return tip === undefined;
  if (tip.last < firstIndex) return true;
  const [entry] = await storage.read({ from: tip.last, through: tip.last, maxBytes: 1 });
  return entry !== undefined && fingerprintOf(entry.clockMs) === tip.fingerprint;
}

async function uploadBase(reader: BackupReader, timeline: Timeline, member: SurvivingMember, offer: CopyOffer): Promise<void> {
  const { codec, clock, random } = reader.options;
  const { kv, description } = member;
  const { revision, featureLevel } = description;
  const header: UploadHeader = {
    kind: "base",
    first: 0,
    last: offer.index,
    fingerprint: offer.fingerprint,
    revision,
    sequence: kv.unversioned.sequence,
    timeMs: Math.max(offer.timeMs, Math.floor(clock.wallNow())),
    keyId: codec.keyId,
    id: randomId(random).slice(4),
  };
  const snapshot = readBackupSnapshot(kv);
  for (let part = 0, isLast = false; !isLast; part++) {
    const chunks: Uint8Array[] = [];
    for (let bytes = 0; bytes < BACKUP_PART_BYTES && !isLast; await reader.pause()) {
      const chunk = snapshot.read(BACKUP_REPLAY_SLICE_BYTES);
      isLast = chunk === undefined;
      if (chunk !== undefined) chunks.push(chunk);
      bytes += chunk?.byteLength ?? 0;
    }
    const name = timeline.objectName(header, part, isLast);
    const stateHash = isLast ? snapshot.hash : undefined;
    const object = codec.encode(name, { featureLevel, writtenBy: VERSION, stateHash }, chunks);
    await reader.request((bucket) => bucket.create(name, object));
  }
}
