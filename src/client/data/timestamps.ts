/** Translates between revisions and wall-clock times. */
import { EngineError } from "../../errors.ts";
import { dateOf } from "../../host/time/clock.ts";
import { parseTime } from "../../host/time/time-text.ts";
import { ReadBatch } from "../../core/kv/reads/point-reads.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { CallOptions, Revision, KeyVersion } from "../kv.ts";
import { CALL_OPTIONS, checkNumber, checkOptions } from "../validation.ts";

export async function revisionAt(context: SenderContext, time: Date | string, options: CallOptions = {}): Promise<Revision> {
  const call = context.checkCall(options);
  const timeMs = parseTime(time, "time", context.clock.wallNow());
  return (await context.request<"revisionAt">(call, { kind: "revisionAt", timeMs })).revision;
}

export async function timeOf(context: SenderContext, revision: Revision, options: CallOptions = {}): Promise<Date | undefined> {
  checkOptions(options, CALL_OPTIONS, "options");
  checkNumber(revision ?? null, "revision", { min: 1 });
  const [info] = await describeRevisions(context, [revision], [], options);
  return info!.writtenAt;
}

/**
 * Looks up at most REVISION_LOOKUPS_MAX revisions. An author is returned only if `keys` has, at the
 * same position, a key that the revision wrote.
 */
export async function describeRevisions(
  context: SenderContext,
  revisions: readonly Revision[],
  keys: readonly Uint8Array[],
  options: CallOptions,
): Promise<readonly Pick<KeyVersion, "writtenAt" | "author">[]> {
  const batch = new ReadBatch();
  for (const key of keys) batch.get(key);
  const request = context.request<"revisions">(options, { kind: "revisions", revisions, keys: batch.finish() });
  // etcd does not know the call.
  const response = await request.catch((error: unknown) => {
    if (!EngineError.is(error, "UNSUPPORTED")) throw error;
  });
  return revisions.map((_, at) => ({
    writtenAt: response?.times[at] ? dateOf(response.times[at]) : undefined,
    author: response?.authors[at] || undefined,
  }));
}
