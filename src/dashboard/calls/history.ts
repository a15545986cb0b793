/** The calls that read the MVCC history. */
import { mapKey } from "../../core/bytes.ts";
import { isFeatureKey } from "../../core/feature-keys.ts";
import { clipSpan, prefixSpan } from "../../core/key-spans.ts";
import { parsePastTime } from "../../host/time/time-text.ts";
import type { KeyChange, HistoryReads } from "../protocol.ts";
import {
  findViewerSpans,
  encodeBase64,
  spanToKeyRange,
  toByteString,
  type DashboardHandlers,
  type DashboardFeature,
} from "./handler.ts";
import { DASHBOARD_PAGE_ROWS, DASHBOARD_EXCERPT_BYTES } from "../limits.ts";
import type { KeyVersion } from "../../client/kv.ts";

/** Total size of the values in a key's history. The two newest versions are returned regardless. */
const DASHBOARD_HISTORY_BYTES_MAX = 2 << 20;
/** History can be read only forward, so the newest versions are sought in ever longer windows of revisions. */
const DASHBOARD_HISTORY_WINDOWS: readonly number[] = [1_000, 30_000, Infinity];
/** Revisions that the live feed shows when it opens. */
const DASHBOARD_FEED_INITIAL_REVISIONS = 50;
/** Internal changes that one poll of the live feed skips before it marks a gap. */
const DASHBOARD_FEED_HIDDEN_MAX = 2_000;
/** Key ranges that the live feed follows for a user who may read only parts of a prefix. Each takes a watch. */
const DASHBOARD_FEED_SPANS_MAX = 32;

const reads: DashboardHandlers<HistoryReads> = {
  async history(params, { client, signal }) {
    const key = params.key("key");
    const { revision } = await client.txn({ success: [{ get: key }] }, { signal });
    let newest = { versions: [] as KeyChange[], more: false };
    for (const window of DASHBOARD_HISTORY_WINDOWS) {
      const fromRevision = window < revision ? revision - window : undefined;
      newest = await keepNewest(client.scanHistory(key, { fromRevision, signal }));
      if (newest.more || fromRevision === undefined) break;
    }
    return newest;
  },

  async revisionAt(params, { client, signal }) {
    const time = new Date(parsePastTime(params.text("time"), "time", Date.now()));
    return { revision: await client.getRevisionAt(time, { signal }) };
  },

  timeOf: async (params, { client, signal }) => ({ time: await client.getRevisionTime(params.number("revision"), { signal }) }),

  /** Returns one page and skips the rest, so that the cost of an open feed does not grow with the write throughput. */
  async changes(params, context) {
    const { client, signal } = context;
    const bounds = prefixSpan(mapKey(params.key("prefix")));
    const readable = await findViewerSpans(context, "read");
    const spans = readable.map((span) => clipSpan(span, bounds)).filter(([start, end]) => start < end);
    // The status is local, so a member without a quorum would appear idle. This linearizable read fails instead.
    await client.listMembers({ signal });
    const { revision, compactRevision } = await client.maintenance.status({ signal });
    const after = params.optional("number", "after") ?? Math.max(compactRevision, revision - DASHBOARD_FEED_INITIAL_REVISIONS);
    const showsInternal = params.flag("internal");
    const changes: KeyChange[] = [];
    let hidden = 0;
    let isPartial = spans.length > DASHBOARD_FEED_SPANS_MAX;
    for (const span of after < revision ? spans.slice(0, DASHBOARD_FEED_SPANS_MAX) : []) {
      for await (const version of client.scanHistory(spanToKeyRange(span), { fromRevision: after + 1, signal })) {
        if (version.revision > revision) break;
        if (changes.length === DASHBOARD_PAGE_ROWS || hidden === DASHBOARD_FEED_HIDDEN_MAX) {
          isPartial = true;
          break;
        }
        if (!showsInternal && isFeatureKey(toByteString(version.key))) hidden++;
        else changes.push(toKeyChange(version, DASHBOARD_EXCERPT_BYTES));
      }
    }
    // History silently starts later if a compaction has passed `after`, which may have happened since the first status.
    if (after < revision) isPartial ||= after < (await client.maintenance.status({ signal })).compactRevision;
    // Behind a load balancer, this member may lag behind the one that served the previous poll.
    return {
      changes: changes.toSorted((a, b) => b.revision - a.revision),
      revision: Math.max(after, revision),
      hidden,
      isPartial,
    };
  },
};

export const HISTORY_CALLS: DashboardFeature<HistoryReads> = { reads, writes: {}, bulkCalls: ["history", "changes"] };

function toKeyChange({ key, value, ...version }: KeyVersion, maxBytes?: number): KeyChange {
  return { ...version, key: toByteString(key), value: value && encodeBase64(value, maxBytes), bytes: value?.length ?? 0 };
}

/** Returns the last versions that fit in a response, newest first. */
async function keepNewest(history: AsyncIterable<KeyVersion>): Promise<{ versions: KeyChange[]; more: boolean }> {
  const versions: KeyChange[] = [];
  let bytes = 0;
  let more = false;
  for await (const version of history) {
    versions.unshift(toKeyChange(version));
    bytes += versions[0]!.bytes;
    while (versions.length > DASHBOARD_PAGE_ROWS || (versions.length > 2 && bytes > DASHBOARD_HISTORY_BYTES_MAX)) {
      bytes -= versions.pop()!.bytes;
      more = true;
    }
  }
  return { versions, more };
}
