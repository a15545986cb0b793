/** Serves the calls that translate between revisions and times, and that look up authors. */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { EngineError, toWire } from "../../errors.ts";
import { formatTime } from "../../host/time/time-text.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";

export function lookUpRevisions(kv: KvMachine, { call, revisions, keys }: Call<"revisions">): FromNode {
  const times = revisions.map((revision) => kv.timeOf(revision) ?? 0);
  return { kind: "revisions", call, times, authors: findAuthors(kv, revisions, keys) };
}

/**
 * Returns the author of each revision, or "" unless that revision wrote the key at the same position in `keys`. The caller is
 * authorized only for those keys, and must not learn who wrote others.
 */
function findAuthors(kv: KvMachine, revisions: readonly number[], keys: Uint8Array): readonly string[] {
  const { table } = kv;
  const decoder = new ByteStringReader(keys);
  const newest = revisions.map(() => {
    const key = decoder.next();
    return key === undefined ? 0 : table.find(key);
  });
  const authors = revisions.map((revision) => kv.data.authors.get(revision));
  // Revisions usually ascend, so going backwards walks each key's chain of versions only once.
  const positions = new Map<number, number>();
  for (let at = revisions.length - 1; at >= 0; at--) {
    if (authors[at] === "") continue;
    const revision = revisions[at]!;
    const position = positions.get(newest[at]!) ?? 0;
    const ref = table.asOf(position !== 0 && table.revision(position) >= revision ? position : newest[at]!, revision);
    positions.set(newest[at]!, ref);
    if (ref === 0 || table.revision(ref) !== revision) authors[at] = "";
  }
  return authors;
}

export function findRevisionAt(kv: KvMachine, { call, timeMs }: Call<"revisionAt">): FromNode {
  const revision = kv.revisionAt(timeMs);
  if (revision !== undefined) return { kind: "revisionAt", call, revision };
  const { readableFrom: compactRevision, oldestTimeMs } = kv;
  const start = oldestTimeMs === undefined ? "" : `: timestamped history starts at ${formatTime(oldestTimeMs)}`;
  const error = new EngineError("COMPACTED", `no revision is retained for ${formatTime(timeMs)}${start}`, { compactRevision });
  return { kind: "failed", call, error: toWire(error) };
}
