/** The calls that read the MVCC history and revert to it. */
import { createHash } from "node:crypto";
import type { RevertPlan } from "../api.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { clipSpan, prefixSpan } from "../../../core/key-spans.ts";
import { STAMP_SUFFIX } from "../../../core/recipe-keys.ts";
import { invalidArgument } from "../../../errors.ts";
import { parsePastTime } from "../../../host/time-text.ts";
import { findSkipReason } from "../client/guarded-writes.ts";
import * as limits from "../../../dashboard/limits.ts";
import type { KeyChange } from "../../../dashboard/protocol.ts";
import { findViewerSpans } from "../../../dashboard/viewer.ts";
import {
  encodeBase64,
  spanToKeyRange,
  staleViewError,
  toByteString,
  type CallParams,
  type DashboardHandlers,
  type HandlerContext,
} from "../../../dashboard/calls/handler.ts";
import { REVERT_CHANGE_OVERHEAD_BYTES } from "../limits.ts";
import type { KeyVersion } from "../../../client/kv.ts";

/** Maximum size of the two values for which the preview of a revert shows a diff. */
const DASHBOARD_PREVIEW_DIFF_BYTES_MAX = 8 << 10;
/** Total size of the values in a key's history. The two newest versions are returned regardless. */
const DASHBOARD_HISTORY_BYTES_MAX = 2 << 20;
/** History can be read only forward, so the newest versions are sought in ever longer windows of revisions. */
const DASHBOARD_HISTORY_WINDOWS: readonly number[] = [1_000, 30_000, Infinity];
/** Maximum size of a prefix to revert, before and after combined. The plan is held in the server's memory. */
const DASHBOARD_REVERT_BYTES_MAX = 16 << 20;
/** Revisions that the live feed shows when it opens. */
const DASHBOARD_FEED_INITIAL_REVISIONS = 50;
/** Internal changes that one poll of the live feed skips before it marks a gap. */
const DASHBOARD_FEED_HIDDEN_MAX = 2_000;
/** Key ranges that the live feed follows for a user who may read only parts of a prefix. Each takes a watch. */
const DASHBOARD_FEED_SPANS_MAX = 32;
export const HISTORY_READS: DashboardHandlers<"history" | "revisionAt" | "timeOf" | "changes" | "previewRevert"> = {
  async history(params, { client, signal }) {
    const key = params.key("key");
    const { revision } = await client.txn({ success: [{ get: key }] }, { signal });
    let newest = { versions: [] as KeyChange[], more: false };
    for (const window of DASHBOARD_HISTORY_WINDOWS) {
      const fromRevision = window < revision ? revision - window : undefined;
      newest = await keepNewest(client.history(key, { fromRevision, signal }));
      if (newest.more || fromRevision === undefined) break;
    }
    return newest;
  },

  async revisionAt(params, { client, signal }) {
    const time = new Date(parsePastTime(params.text("time"), "time", Date.now()));
    return { revision: await client.revisionAt(time, { signal }) };
  },

  timeOf: async (params, { client, signal }) => ({ time: await client.timeOf(params.number("revision"), { signal }) }),

  /** Returns one page and skips the rest, so that the cost of an open feed does not grow with the write throughput. */
  async changes(params, { engine, viewer, client, signal }) {
    const bounds = prefixSpan(mapKey(params.key("prefix")));
    const readable = await findViewerSpans(engine, viewer, "read");
    const spans = readable.map((span) => clipSpan(span, bounds)).filter(([start, end]) => start < end);
    // The status is local, so a member without a quorum would appear idle. This linearizable read fails instead.
    await client.members({ signal });
    const { revision, compactRevision } = await client.maintenance.status({ signal });
    const after = params.optional("number", "after") ?? Math.max(compactRevision, revision - DASHBOARD_FEED_INITIAL_REVISIONS);
    const showsInternal = params.flag("internal");
    const changes: KeyChange[] = [];
    let hidden = 0;
    let isPartial = spans.length > DASHBOARD_FEED_SPANS_MAX;
    for (const span of after < revision ? spans.slice(0, DASHBOARD_FEED_SPANS_MAX) : []) {
      for await (const version of client.history(spanToKeyRange(span), { fromRevision: after + 1, signal })) {
        if (version.revision > revision) break;
        if (changes.length === limits.DASHBOARD_PAGE_ROWS || hidden === DASHBOARD_FEED_HIDDEN_MAX) {
          isPartial = true;
          break;
        }
        if (!showsInternal && isInternal(version)) hidden++;
        else changes.push(toKeyChange(version, limits.DASHBOARD_EXCERPT_BYTES));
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

  async previewRevert(params, context) {
    const plan = await planSmallRevert(params, context);
    const sample = plan.changes.slice(0, limits.DASHBOARD_PAGE_ROWS).map(({ key, kind, current, value }) => ({
      key: toByteString(key),
      kind,
      values:
        (current?.length ?? 0) + (value?.length ?? 0) > DASHBOARD_PREVIEW_DIFF_BYTES_MAX
          ? undefined
          : [encodeBase64(current), encodeBase64(value)],
    }));
    return { count: plan.changes.length, skipped: plan.skipped.length, sample, digest: digestOf(plan) };
  },
};

export const HISTORY_WRITES: DashboardHandlers<"revert"> = {
  /** Plans again instead of keeping the preview, so that any member can serve either call. */
  async revert(params, context) {
    const plan = await planSmallRevert(params, context);
    if (digestOf(plan) !== params.text("digest"))
      throw staleViewError("keys have changed since the preview, so nothing was reverted; review the new preview");
    // Without the signal, so that closing the page does not leave the revert half done.
    const { applied, conflicts } = await plan.apply();
    return { applied, conflicts: conflicts.length };
  },
};

const LOCK_STAMP = new RegExp(`/[\\da-f]{1,16}\\${STAMP_SUFFIX}$`);

/** Returns whether the key holds a recipe's bookkeeping. */
function isInternal({ key, value }: KeyVersion): boolean {
  const name = toByteString(key);
  return LOCK_STAMP.test(name) || findSkipReason(mapKeyToBytes(name), value && { value }) === "reserved";
}

function toKeyChange({ key, value, ...version }: KeyVersion, maxBytes?: number): KeyChange {
  return { ...version, key: toByteString(key), value: value && encodeBase64(value, maxBytes), bytes: value?.length ?? 0 };
}

/** Returns the last versions that fit in a response, newest first. */
async function keepNewest(history: AsyncIterable<KeyVersion>): Promise<{ versions: KeyChange[]; more: boolean }> {
  const versions: KeyChange[] = [];
  let [bytes, more] = [0, false];
  for await (const version of history) {
    versions.unshift(toKeyChange(version));
    bytes += versions[0]!.bytes;
    while (versions.length > limits.DASHBOARD_PAGE_ROWS || (versions.length > 2 && bytes > DASHBOARD_HISTORY_BYTES_MAX)) {
      bytes -= versions.pop()!.bytes;
      more = true;
    }
  }
  return { versions, more };
}

/** A plan may take a gigabyte, which suits the CLI's process but not a server's. */
async function planSmallRevert(
  params: CallParams<"prefix" | "revision">,
  { client, signal }: HandlerContext,
): Promise<RevertPlan> {
  const [range, to] = [params.prefix("prefix"), params.number("revision")];
  let bytes = 0;
  for (const revision of [to, undefined]) {
    for await (const { keyBytes, value } of client.scan(range, { revision, signal })) {
      bytes += REVERT_CHANGE_OVERHEAD_BYTES + keyBytes.length + value.length;
      if (bytes > DASHBOARD_REVERT_BYTES_MAX)
        throw invalidArgument("prefix", "too large to revert in the dashboard; choose a subdirectory, or run d-engine revert");
    }
  }
  return await client.planRevert(range, { to, signal });
}

function digestOf({ changes }: RevertPlan): string {
  const hash = createHash("sha256");
  for (const { key, kind, current } of changes) hash.update(JSON.stringify([toByteString(key), kind, encodeBase64(current)]));
  return hash.digest("hex");
}
