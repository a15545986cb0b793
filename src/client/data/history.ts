/** Reads the retained versions of keys: a scan at the start of history, then a watch up to the current revision. */
import { REVISION_LOOKUPS_MAX } from "../../core/limits.ts";
import { EngineError } from "../../errors.ts";
import { decodeText } from "../../host/text.ts";
import { toTargetInterval } from "../calls/arguments.ts";
import { CALL_OPTIONS, type SenderContext } from "../calls/client-context.ts";
import type { Primitives } from "../client.ts";
import type { Bytes, CallOptions, KeyRange, Target } from "../kv.ts";
import { HISTORY_BUFFER_BYTES_MAX } from "../limits.ts";
import type { KeyVersion } from "../undo.ts";
import { checkOptions, isKey } from "../validation.ts";
import { describeRevisions } from "./timestamps.ts";

type Reader = Pick<Primitives, "range" | "scan" | "watch">;
type Change = Pick<KeyVersion, "revision" | "kind" | "value"> & { readonly keyBytes: Bytes };

export async function* readHistory(
  client: Reader,
  context: SenderContext,
  target: Target,
  options: CallOptions = {},
): AsyncGenerator<KeyVersion> {
  checkOptions(options, CALL_OPTIONS, "options");
  const buffered: Change[] = [];
  let bytes = 0;
  const describe = async (changes: readonly Change[]): Promise<readonly KeyVersion[]> => {
    const [revisions, keys] = [changes.map(({ revision }) => revision), changes.map(({ keyBytes }) => keyBytes)];
    const infos = await describeRevisions(context, revisions, keys, options);
    return changes.map(({ keyBytes, ...change }, at) => ({ key: decodeText(keyBytes) ?? keyBytes, ...change, ...infos[at]! }));
  };
  for await (const change of readChanges(client, target, options)) {
    bytes += change.keyBytes.length + (change.value?.length ?? 0);
    if (buffered.push(change) < REVISION_LOOKUPS_MAX && bytes < HISTORY_BUFFER_BYTES_MAX) continue;
    bytes = 0;
    yield* await describe(buffered.splice(0));
  }
  if (buffered.length > 0) yield* await describe(buffered);
}

async function* readChanges(client: Reader, target: Target, options: CallOptions): AsyncGenerator<Change> {
  const range: KeyRange = isKey(target) ? (toTargetInterval(target) as KeyRange) : target;
  const { revision: last } = await client.range(range, { ...options, limit: 1, keysOnly: true });
  const first = await findFirstRevision(client, range, options);
  // The current revision stays readable even if its events are gone, as after a restore, so it cannot be watched.
  const hasEvents = first < last;
  for await (const { keyBytes, modRevision, value } of client.scan(range, { ...options, revision: first }))
    if (modRevision < first || !hasEvents) yield { keyBytes, revision: modRevision, kind: "put", value };
  if (!hasEvents) return;
  const watch = client.watch(target, { fromRevision: first, signal: options.signal });
  try {
    await watch.ready();
    // A progress batch shows that the watch has passed `last`. Any error surfaces in the loop.
    watch.requestProgress().catch(() => {});
    for await (const batch of watch) {
      const { revision } = batch;
      if (batch.kind === "events" && revision <= last) {
        for (const event of batch.events) {
          if (event.kind === "put") yield { keyBytes: event.kv.keyBytes, revision, kind: "put", value: event.kv.value };
          else {
            const kind = event.cause === "expiry" || event.cause === "revocation" ? event.cause : "delete";
            yield { keyBytes: event.keyBytes, revision, kind, value: undefined };
          }
        }
        if (batch.more === true) continue;
      }
      if (revision >= last) return;
      if (batch.kind === "progress") watch.requestProgress().catch(() => {});
    }
  } finally {
    await watch.close();
  }
}

async function findFirstRevision(client: Reader, range: KeyRange, options: CallOptions): Promise<number> {
  try {
    await client.range(range, { ...options, revision: 1, limit: 1, keysOnly: true });
    return 1;
  } catch (error) {
    if (EngineError.is(error, "COMPACTED")) return error.details.compactRevision;
    throw error;
  }
}
