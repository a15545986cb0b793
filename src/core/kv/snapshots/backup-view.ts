/**
 * Keeps evictable records out of a backup's bases. The result equals the state that a replay of the backup's entries reaches
 * (backup/upload/backup-entries.ts), which is how a backup is verified.
 */
import { isEvictableOp } from "../commands/command-table.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";

/** Must be called at once, because a cached result refers to its live session. */
export function toBackupView(view: SnapshotView): SnapshotView {
  const results = view.sessions.results.map((result) => {
    const { session, sequence, bytes } = result;
    const op = session.outcomes[sequence & (session.outcomes.length - 1)]! & 0xff;
    return isEvictableOp(op) ? { ...result, bytes: new Uint8Array(bytes.length) } : result;
  });
  return { ...view, sessions: { ...view.sessions, results }, evictable: undefined };
}
