/** The frame in which a leader reports the progress of the continuous backup. Its payload is JSON. */
import { encodeJsonFrame } from "./json-frame.ts";
import { isCount } from "../../core/count.ts";
import { decodeJson } from "../../host/text.ts";
import type { BackupReport } from "../../protocol/backup-messages.ts";

export const FRAME_BACKUP_REPORT = 49;

export function encodeBackupReport(report: BackupReport): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_BACKUP_REPORT, report);
}

/** Returns undefined for malformed input. */
export function decodeBackupReport(frame: Uint8Array): BackupReport | undefined {
  const report = (decodeJson(frame.subarray(1)) ?? {}) as Partial<BackupReport>;
  const { term, keyId, branch, cursor, restorableSequence, restorableIndex, ledgerId, isBehind, status } = report;
  const { url, isEncrypted, timeline, restorableRevision, restorableAtMs, lastSuccessAtMs, error } = status ?? {};
  if (!isCount(term) || typeof keyId !== "string" || !isCount(branch) || branch === 0) return undefined;
  if (
    cursor !== undefined &&
    !([cursor?.index, cursor?.revision, cursor?.sequence].every(isCount) && typeof cursor.fingerprint === "string")
  )
    return undefined;
  if (typeof url !== "string" || typeof isEncrypted !== "boolean" || typeof timeline !== "string") return undefined;
  const counts = [restorableRevision, restorableSequence, restorableIndex, restorableAtMs, lastSuccessAtMs];
  if (!counts.every((count) => isCount(count ?? 0)) || typeof (error ?? "") !== "string") return undefined;
  const progress = { restorableRevision, restorableAtMs, lastSuccessAtMs };
  return {
    term,
    keyId,
    branch,
    cursor,
    restorableSequence,
    restorableIndex,
    ledgerId: typeof ledgerId === "string" ? ledgerId : undefined,
    isBehind: isBehind === true,
    status: { url, isEncrypted, timeline, ...progress, error },
  };
}
