/**
 * Log Matching (Raft 5.3): two entries with the same index and term are identical, as are all
 * entries before them. It suffices to check that they have the same bytes and that their
 * predecessors have the same term; the rest follows by induction.
 */
import type { LogWrite } from "../../../src/storage/storage.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView } from "./invariant.ts";

interface EntryFingerprint {
  readonly checksum: number;
  readonly prevTerm: number | undefined;
  readonly writer: string;
}

export class LogMatching implements Invariant {
  readonly #entries = new Map<number, Map<number, EntryFingerprint>>();

  onWrite(member: MemberView, write: LogWrite): void {
    const [first] = write.entries;
    if (first === undefined) return;
    const { written } = member.log;
    if (first.index > written.lastIndex + 1) {
      throw new CheckFailure("log matching", `${member.name} left a gap: wrote index ${first.index} after ${written.lastIndex}`);
    }
    let prevTerm = written.termAt(first.index - 1);
    for (const entry of write.entries) {
      const fingerprint: EntryFingerprint = { checksum: checksumOf(entry.record), prevTerm, writer: member.name };
      const terms = this.#entries.get(entry.index) ?? new Map<number, EntryFingerprint>();
      this.#entries.set(entry.index, terms);
      const other = terms.get(entry.term);
      if (other === undefined) terms.set(entry.term, fingerprint);
      else if (
        other.checksum !== fingerprint.checksum ||
        (prevTerm !== undefined && other.prevTerm !== undefined && other.prevTerm !== prevTerm)
      ) {
        throw new CheckFailure(
          "log matching",
          `${member.name} and ${other.writer} hold different entries at index ${entry.index} of term ${entry.term}`,
        );
      }
      prevTerm = entry.term;
    }
  }
}

/** FNV-1a. */
function checksumOf(bytes: Uint8Array): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < bytes.byteLength; i++) hash = Math.imul(hash ^ (bytes[i] as number), 0x01000193);
  return hash >>> 0;
}
