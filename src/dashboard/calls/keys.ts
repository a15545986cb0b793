/** The calls that browse, search and edit keys. */
import type { SearchOptions } from "../../client/inspection.ts";
import type { Op } from "../../client/transaction.ts";
import { EngineError } from "../../errors.ts";
import { mapKey } from "../../core/bytes.ts";
import { DASHBOARD_CALL_TIMEOUT_MS, DASHBOARD_PAGE_ROWS } from "../limits.ts";
import {
  encodeBase64,
  staleViewError,
  toByteString,
  type CallParams,
  type DashboardHandlers,
  type HandlerContext,
  type DashboardFeature,
} from "./handler.ts";
import { isFeatureKey } from "../../core/feature-keys.ts";
import type { KeyReads, KeyWrites } from "../protocol.ts";

/** Keys that the preview of a deletion examines for leases and the state of features. */
const DASHBOARD_SUMMARY_KEYS_MAX = 50_000;

const toPageOptions = (params: CallParams<"revision" | "cursor">, signal: AbortSignal): SearchOptions => ({
  revision: params.optional("number", "revision"),
  cursor: params.optional("text", "cursor"),
  limit: DASHBOARD_PAGE_ROWS,
  signal,
});

const reads: DashboardHandlers<KeyReads> = {
  async children(params, { client, signal }) {
    const sizes = params.flag("sizes");
    const timeoutMs = sizes ? DASHBOARD_CALL_TIMEOUT_MS : undefined;
    const page = await client.inspect.listChildren(params.key("prefix"), { ...toPageOptions(params, signal), sizes, timeoutMs });
    return { ...page, children: page.children.map((child) => ({ ...child, key: toByteString(child.key) })) };
  },

  async search(params, { client, signal }) {
    const { matches, cursor } = await client.inspect.search(params.prefix("prefix"), params.text("text"), {
      ...toPageOptions(params, signal),
      in: params.text("in") as SearchOptions["in"],
      ignoreCase: true,
      timeoutMs: DASHBOARD_CALL_TIMEOUT_MS,
    });
    return { matches: matches.map((match) => ({ ...match, key: toByteString(match.key) })), cursor };
  },

  async get(params, { client, signal }) {
    const kv = await client.get(params.key("key"), { revision: params.optional("number", "revision"), signal });
    if (kv === undefined) return { stored: undefined };
    const { createRevision, modRevision, version, lease } = kv;
    const time = await client.getRevisionTime(modRevision, { signal });
    return { stored: { value: encodeBase64(kv.value), createRevision, modRevision, version, lease, time } };
  },

  async summarize(params, { client, signal }) {
    const range = params.prefix("prefix");
    const options = { keysOnly: true, revision: params.optional("number", "revision"), signal } as const;
    const first = await client.range(range, { ...options, limit: DASHBOARD_PAGE_ROWS });
    const revision = options.revision ?? first.revision;
    let managed = 0;
    let examined = 0;
    for await (const { keyBytes, lease } of client.scan(range, { ...options, revision, limit: DASHBOARD_SUMMARY_KEYS_MAX })) {
      if (lease !== undefined || isFeatureKey(mapKey(keyBytes))) managed++;
      examined++;
    }
    return { revision, count: first.count, sample: first.kvs.map(({ keyBytes }) => mapKey(keyBytes)), managed, examined };
  },
};

const writes: DashboardHandlers<KeyWrites> = {
  // An edit must not turn an ephemeral key into a permanent one.
  put: (params, context) =>
    writeIfUnchanged(params, context, {
      put: params.key("key"),
      value: params.base64("value"),
      ignoreLease: params.number("modRevision") > 0,
    }),

  delete: (params, context) => writeIfUnchanged(params, context, { delete: params.key("key") }),

  async deletePrefix(params, { client, signal }) {
    // The client rejects an empty prefix, so no request can delete all keys.
    const range = { prefix: params.key("prefix") };
    const compare = [{ range, modRevision: { lessThan: params.number("revision") + 1 } }];
    const result = await client.txn({ compare, success: [{ delete: range }] }, { signal });
    if (!result.succeeded)
      throw staleViewError("keys were written since the preview, so nothing was deleted; review the new preview");
    return { deleted: result.results[0].deleted };
  },
};

export const KEY_CALLS: DashboardFeature<KeyReads, KeyWrites> = { reads, writes, bulkCalls: ["summarize"] };

export async function writeIfUnchanged(
  params: CallParams<"key" | "modRevision">,
  { client, signal }: HandlerContext,
  op: Op,
): Promise<void> {
  const modRevision = params.number("modRevision");
  const txn = { compare: [{ key: params.key("key"), modRevision }], success: [op] };
  const { succeeded } = await client.txn(txn, { signal }).catch((error: unknown) => {
    // The comparison is denied first, but the user has asked for a write.
    if (!EngineError.is(error, "PERMISSION_DENIED")) throw error;
    const message = "permission denied: changing this key requires read and write access to it";
    throw new EngineError("PERMISSION_DENIED", message, error.details, { cause: error });
  });
  if (succeeded) return;
  throw staleViewError(
    `the key ${modRevision === 0 ? "already exists" : "has changed since you opened it"}, so nothing was written`,
  );
}
