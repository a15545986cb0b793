/** The dashboard's calls that export and import keys, and revert them to their history. */
import { createHash } from "node:crypto";
import { mapKey } from "../../../core/bytes.ts";
import { prefixSpan, clipSpan } from "../../../core/key-spans.ts";
import {
  toByteString,
  spanToKeyRange,
  encodeBase64,
  staleViewError,
  type DashboardHandlers,
  type DashboardFeature,
  type CallParams,
  type HandlerContext,
} from "../../../dashboard/calls/handler.ts";
import { writeIfUnchanged } from "../../../dashboard/calls/keys.ts";
import { DASHBOARD_CHUNK_BYTES, DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import type { ByteString, Base64, PrefixAt } from "../../../dashboard/protocol.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import type { RevertChange, ImportResult, RevertPlan } from "../api.ts";
import { findSkippedMachine, findSkipReason } from "../client/guarded-writes.ts";
import { formatExportLine } from "../client/json-lines.ts";
import { REVERT_CHANGE_OVERHEAD_BYTES } from "../limits.ts";

/** Maximum size of the two values for which the preview of a revert shows a diff. */
const DASHBOARD_PREVIEW_DIFF_BYTES_MAX = 8 << 10;
/** Maximum size of a prefix to revert, before and after combined. The plan is held in the server's memory. */
const DASHBOARD_REVERT_BYTES_MAX = 16 << 20;

export interface RevertPreview {
  readonly count: number;
  readonly skipped: number;
  /** `values` has the current value and the one to restore, unless they are large. */
  readonly sample: readonly { key: ByteString; kind: RevertChange["kind"]; values: readonly Base64[] | undefined }[];
  /** Identifies the whole plan. */
  readonly digest: string;
}

type ImportCall = [{ lines: Base64; overwrite: boolean }, ImportResult];

export interface UndoReads {
  export: [PrefixAt & { start?: ByteString | undefined }, { lines: string; next: ByteString | undefined }];
  previewImport: ImportCall;
  previewRevert: [{ prefix: ByteString; revision: number }, RevertPreview];
}

export interface UndoWrites {
  restore: [{ key: ByteString; revision: number; modRevision: number }, void];
  import: ImportCall;
  revert: [{ prefix: ByteString; revision: number; digest: string }, { applied: number; conflicts: number }];
}

const reads: DashboardHandlers<UndoReads> = {
  async export(params, { client, signal }) {
    const span = prefixSpan(mapKey(params.key("prefix")));
    const rest = clipSpan(span, [toByteString(params.optional("key", "start") ?? ""), span[1]]);
    let lines = "";
    for await (const kv of client.scan(spanToKeyRange(rest), { revision: params.optional("number", "revision"), signal })) {
      if (lines.length >= DASHBOARD_CHUNK_BYTES) return { lines, next: mapKey(kv.keyBytes) };
      rejectMachine(kv.keyBytes);
      lines += formatExportLine(kv);
    }
    return { lines, next: undefined };
  },

  previewImport: (params, context) => importLines(params, context, true),

  async previewRevert(params, context) {
    const plan = await planSmallRevert(params, context);
    const sample = plan.changes.slice(0, DASHBOARD_PAGE_ROWS).map(({ key, kind, current, value }) => ({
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

const writes: DashboardHandlers<UndoWrites> = {
  async restore(params, context) {
    const { client, signal } = context;
    const key = params.key("key");
    const revision = params.number("revision");
    const old = await client.get(key, { revision, signal }).catch(async (error: unknown) => {
      if (!EngineError.is(error, "COMPACTED")) throw error;
      // A version outlives its revision if it was still current when the history was compacted.
      const oldest = await client.get(key, { revision: error.details.compactRevision, signal });
      if (oldest?.modRevision !== revision) throw error;
      return oldest;
    });
    if (old === undefined) throw invalidArgument("revision", "the key did not exist at that revision");
    if (findSkipReason(key, old, await client.get(key, { signal })) !== undefined)
      throw invalidArgument("key", "cannot be reverted, because it has or had a lease, or belongs to a schedule");
    await writeIfUnchanged(params, context, { put: key, value: old.value });
  },

  import: (params, context) => importLines(params, context, false),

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

export const UNDO_DASHBOARD: DashboardFeature<UndoReads, UndoWrites> = {
  reads,
  writes,
  bulkCalls: ["export", "previewImport", "import", "previewRevert", "revert"],
};

function rejectMachine(key: Uint8Array): void {
  if (findSkippedMachine(key, "skip") !== undefined)
    throw invalidArgument("prefix", "has a state machine, which only a backup can copy or restore; choose a subdirectory");
}

function importLines(
  params: CallParams<"lines" | "overwrite">,
  { client, signal }: HandlerContext,
  dryRun: boolean,
): Promise<ImportResult> {
  return client.import([params.base64("lines")], { ifExists: params.flag("overwrite") ? "overwrite" : "keep", dryRun, signal });
}

/** A plan may take a gigabyte, which suits the CLI's process but not a server's. */
async function planSmallRevert(
  params: CallParams<"prefix" | "revision">,
  { client, signal }: HandlerContext,
): Promise<RevertPlan> {
  const range = params.prefix("prefix");
  const to = params.number("revision");
  let bytes = 0;
  for (const revision of [to, undefined]) {
    for await (const { keyBytes, value } of client.scan(range, { revision, signal })) {
      rejectMachine(keyBytes);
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
