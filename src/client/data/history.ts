/** Reads the retained versions of keys: a scan at the start of history, then a watch up to the current revision. */
import { REVISION_LOOKUPS_MAX } from "../../core/limits.ts";
import { EngineError } from "../../errors.ts";
import { decodeText } from "../../host/text.ts";
import { toTargetInterval } from "../calls/arguments.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { Bytes, CallOptions, KeyRange, Revision, Scan, Target, KeyHistoryOptions, KeyVersion } from "../kv.ts";
import { CALL_OPTIONS, checkNumber, checkOptions, isKey } from "../validation.ts";
import type { Watch } from "../watch.ts";
import { describeRevisions } from "./timestamps.ts";
import type { Primitives } from "../primitives.ts";

/** Size of the versions that scanHistory() buffers before it looks up their timestamps. It keeps the request small. */
const HISTORY_BUFFER_BYTES_MAX = 256 << 10;
/** Attempts of scanHistory() to get ahead of a moving compaction. Its lead at least doubles each time. */
const HISTORY_OPEN_ATTEMPTS_MAX = 12;
const HISTORY_OPTIONS: ReadonlySet<string> = new Set([...CALL_OPTIONS, "fromRevision"]);

type Reader = Pick<Primitives, "range" | "scan" | "watch">;
type Change = Pick<KeyVersion, "revision" | "kind" | "value"> & { readonly keyBytes: Bytes };

interface Streams {
  readonly first: Revision;
  readonly last: Revision;
  /** The keys at `first`. */
  readonly scan: Scan;
  /** The events from `first` on. May be undefined if that is `last`. */
  readonly watch: Watch | undefined;
}

export async function* readHistory(
  client: Reader,
  context: SenderContext,
  target: Target,
  historyOptions: KeyHistoryOptions = {},
): AsyncGenerator<KeyVersion> {
  checkOptions(historyOptions, HISTORY_OPTIONS, "options");
  const { fromRevision, ...options } = historyOptions;
  checkNumber(fromRevision, "fromRevision", { min: 1 });
  const buffered: Change[] = [];
  let bytes = 0;
  const describe = async (changes: readonly Change[]): Promise<readonly KeyVersion[]> => {
    const revisions = changes.map(({ revision }) => revision);
    const keys = changes.map(({ keyBytes }) => keyBytes);
    const infos = await describeRevisions(context, revisions, keys, options);
    return changes.map(({ keyBytes, ...change }, at) => ({ key: decodeText(keyBytes) ?? keyBytes, ...change, ...infos[at]! }));
  };
  for await (const change of readChanges(await openStreams(client, target, fromRevision, options), fromRevision)) {
    if (change.revision < (fromRevision ?? 0)) continue;
    bytes += change.keyBytes.length + (change.value?.length ?? 0);
    if (buffered.push(change) < REVISION_LOOKUPS_MAX && bytes < HISTORY_BUFFER_BYTES_MAX) continue;
    bytes = 0;
    yield* await describe(buffered.splice(0));
  }
  if (buffered.length > 0) yield* await describe(buffered);
}

async function* readChanges({ first, last, scan, watch }: Streams, fromRevision: Revision | undefined): AsyncGenerator<Change> {
  try {
    for await (const { keyBytes, modRevision, value } of fromRevision === undefined ? scan : [])
      if (modRevision < first || watch === undefined) yield { keyBytes, revision: modRevision, kind: "put", value };
    if (watch === undefined) return;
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
    await Promise.all([scan.close(), watch?.close()]);
  }
}

/**
 * Opens both streams before either is read, so that they pin their history. A cluster whose history is at its
 * limit compacts after every write, so each attempt starts further ahead of the compaction than the last.
 */
async function openStreams(
  client: Reader,
  target: Target,
  fromRevision: Revision | undefined,
  options: CallOptions,
): Promise<Streams> {
  const range: KeyRange = isKey(target) ? (toTargetInterval(target) as KeyRange) : target;
  // With `fromRevision`, the scan only pins the history. It starts one revision earlier, so that there is something to watch.
  const limit = fromRevision === undefined ? undefined : 1;
  let start = Math.max(1, (fromRevision ?? 1) - 1);
  let margin = 0;
  for (let attempt = 1; ; attempt++) {
    const { revision: last } = await client.range(range, { ...options, limit: 1, keysOnly: true });
    const first = Math.min(start, last);
    const scan = client.scan(range, { ...options, revision: first, limit });
    // The events of the current revision may be gone although it is readable, as after a restore. Watch it only if `fromRevision`
    // is set, in which case the scan supplies no versions. If that watch fails, the next attempt starts after it.
    const isWatched = first < last || (start === last && fromRevision !== undefined && fromRevision <= last);
    const watch = isWatched ? client.watch(target, { fromRevision: first, signal: options.signal }) : undefined;
    try {
      await Promise.all([scan.ready(), watch?.ready()]);
      return { first, last, scan, watch };
    } catch (error) {
      await Promise.all([scan.close(), watch?.close()]);
      if (!EngineError.is(error, "COMPACTED") || attempt === HISTORY_OPEN_ATTEMPTS_MAX) throw error;
      const { compactRevision } = error.details;
      // The first attempt only finds out where history starts.
      if (attempt > 1) margin = 2 * (margin + Math.max(1, compactRevision - first));
      start = compactRevision + margin;
    }
  }
}
