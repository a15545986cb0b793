/**
 * Measures the time since a timeline ended. It uses the bucket's clock, so a host's fast clock cannot inflate it.
 *
 * The newest object was stored after the last lease clock reading in the backup, so no time is counted twice. The ledger's seal
 * would not do, because a repair can add later readings.
 */
import { EngineError } from "../../errors.ts";
import { randomId } from "../../host/random.ts";
import type { ListedObject } from "../buckets/bucket.ts";
import type { BackupReader } from "./backup-reader.ts";

/** Subtracted from the time between two timestamps of a bucket. It covers their rounding, and the skew among its servers. */
const BACKUP_TIMESTAMP_MARGIN_MS = 5_000;

/**
 * Returns a lower bound of the time since the last of `objects` was stored, which is 0 if that is unknown. `clockId` is
 * from that object's metadata. Rejects only with ABORTED.
 */
export async function measureAge(
  reader: BackupReader,
  objects: readonly ListedObject[],
  clockId: string | undefined,
): Promise<number> {
  const nowMs = await readBucketTime(reader);
  if (nowMs === undefined || clockId !== reader.options.bucket.clockId?.()) return 0;
  const endMs = objects.reduce((latest, { storedAt }) => Math.max(latest, storedAt?.getTime() ?? nowMs), 0);
  return Math.max(0, Math.floor(nowMs - endMs - BACKUP_TIMESTAMP_MARGIN_MS));
}

async function readBucketTime(reader: BackupReader): Promise<number | undefined> {
  const { bucket, random } = reader.options;
  const name = `probes/${randomId(random)}`;
  try {
    await reader.request(() => bucket.create(name, Uint8Array.of(0x0a)));
    return (await reader.list("probes/")).find((object) => object.name === name)?.storedAt?.getTime();
  } catch (error) {
    // A full or read-only backup must not keep the cluster from starting. Its uploader reports the problem.
    if (EngineError.is(error, "ABORTED")) throw error;
    return undefined;
  } finally {
    bucket.delete(name).catch(() => {}); // A leftover is harmless.
  }
}
