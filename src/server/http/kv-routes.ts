/**
 * A simple key-value interface for curl: GET, PUT and DELETE on /kv/KEY, listing by prefix, and
 * watches as resumable server-sent events. Keys and values that are text are sent as text. Others
 * are sent as base64, in fields named accordingly.
 */
import { isUtf8 } from "node:buffer";
import { formatBytesField, formatKeyValueFields } from "../../client/decoded-kv.ts";
import type { AdmittedRequest } from "./guarded-call.ts";
import { toErrorBody } from "./http-errors.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { Consistency, KeyValue, ReadOptions, Target } from "../../client/kv.ts";
import type { Client } from "../../client/client.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { prefixRange, unpackRange } from "../grpc/range-pages.ts";
import type { Backend } from "../grpc/backend.ts";
import type { ConcurrencyLimiter } from "../grpc/concurrency-limiter.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { HTTP_WATCH_PROGRESS_MS } from "../limits.ts";

/** Default and maximum number of keys that one GET of a prefix under /kv returns. */
const HTTP_LIST_KEYS_MAX = 1_000;
const PREFIX = "/kv/";
const ANY_KEY = Uint8Array.of(0);

/** Returns whether a GET requests an event stream. */
export function isWatch(call: HttpCall): boolean {
  return call.query.has("watch") || call.header("accept") === "text/event-stream";
}

/** Returns whether a request targets all keys with a prefix. */
export function isList(call: HttpCall): boolean {
  return call.query.has("prefix");
}

/**
 * Returns a function that computes a request's required permissions, or throws INVALID_ARGUMENT if
 * it has no key.
 */
export function requiredKeyPermissions(kind: "read" | "write"): (call: HttpCall) => readonly RequiredPermission[] {
  return (call) => {
    const key = parseKey(call);
    return [{ kind, where: isList(call) && call.method !== "PUT" ? prefixRange(key, { limit: 0, revision: 0 }).interval : key }];
  };
}

function parseKey(call: HttpCall): Uint8Array {
  const key = decodeKey(call.path.slice(PREFIX.length));
  if (key.length === 0 && !isList(call)) throw invalidArgument("path", "must be /kv/KEY, or /kv/?prefix for all keys");
  return key;
}

function parseTarget(call: HttpCall): Target {
  return isList(call) ? toRange(parseKey(call)) : parseKey(call);
}

/** Handles a DELETE. */
export async function deleteKeys(backend: Backend, { call, caller }: AdmittedRequest): Promise<void> {
  const { deleted, revision } = await backend.clientFor(caller).delete(parseTarget(call));
  call.respond(200, JSON_TYPE, jsonLine({ deleted, revision }));
}

/** Percent-decodes a path to bytes. %XX can be any byte. */
function decodeKey(path: string): Uint8Array {
  const bytes: number[] = [];
  for (let i = 0; i < path.length; i++) {
    const hex = path.slice(i + 1, i + 3);
    if (path[i] === "%" && /^[0-9a-fA-F]{2}$/.test(hex)) {
      bytes.push(Number.parseInt(hex, 16));
      i += 2;
    } else bytes.push(path.charCodeAt(i));
  }
  return Uint8Array.from(bytes);
}

function toRange(prefix: Uint8Array): { readonly all: true } | { readonly prefix: Uint8Array } {
  return prefix.length === 0 ? { all: true } : { prefix };
}

function parseReadOptions(call: HttpCall): ReadOptions {
  const { query } = call;
  const consistency = query.get("consistency");
  const revision = query.get("revision");
  return {
    ...(consistency === null ? {} : { consistency: consistency as Consistency }),
    ...(revision === null ? {} : { revision: Number(revision) }),
  };
}

/** Handles a GET of one key. */
export async function getKey(backend: Backend, { call, caller }: AdmittedRequest): Promise<void> {
  const kv = await backend.clientFor(caller).get(parseKey(call), parseReadOptions(call));
  if (kv === undefined) return call.respond(404, JSON_TYPE, jsonLine({ error: "key not found" }));
  if (call.query.has("json")) return call.respond(200, JSON_TYPE, jsonLine(kvJson(kv)));
  const { value } = kv;
  call.respond(
    200,
    {
      "content-type": isUtf8(value) ? "text/plain; charset=utf-8" : "application/octet-stream",
      // Keeps browsers from rendering the value as a page.
      "x-content-type-options": "nosniff",
      // Shared caches must not store a response that a cookie authorized.
      "cache-control": "private, no-cache",
      etag: `"${kv.modRevision}"`,
      "x-create-revision": String(kv.createRevision),
      "x-mod-revision": String(kv.modRevision),
      "x-version": String(kv.version),
    },
    value,
  );
}

/** Handles a GET of a prefix. `pageLimiter` limits how many pages are read concurrently. */
export async function listKeys(
  backend: Backend,
  { call, context, caller }: AdmittedRequest,
  pageLimiter: ConcurrencyLimiter,
): Promise<void> {
  const prefix = parseKey(call);
  const requestedLimit = Number(call.query.get("limit") ?? HTTP_LIST_KEYS_MAX);
  if (!Number.isInteger(requestedLimit) || requestedLimit < 1)
    throw invalidArgument("limit", `must be an integer from 1 to ${HTTP_LIST_KEYS_MAX}`);
  const limit = Math.min(requestedLimit, HTTP_LIST_KEYS_MAX);
  const { count, revision } = await backend
    .clientFor(caller)
    .range(toRange(prefix), { ...parseReadOptions(call), limit: 1, keysOnly: true });
  let text = `${jsonLine({ revision, count, more: count > limit })
    .trimEnd()
    .slice(0, -1)},"kvs":[`;
  let cancellation: Error | undefined;
  context.onCancel((reason) => (cancellation = reason));
  const encode = (page: Parameters<typeof unpackRange>[0], isLast: boolean): Buffer => {
    // Permission may have been revoked while the page was read.
    if (cancellation !== undefined) throw cancellation;
    text += unpackRange(page)
      .map((kv) => JSON.stringify(formatKeyValueFields(kv)))
      .join(",");
    const chunk = Buffer.from(`${text}${isLast ? "]}\n" : ""}`);
    text = ",";
    return chunk;
  };
  // An eventual read suffices, because the node has just served this revision.
  const pages = await pageLimiter.run(async () => {
    const result = await backend.range(prefixRange(prefix, { limit, revision }), "eventual", undefined, caller);
    if (result.isSinglePage) call.respond(200, JSON_TYPE, encode(result.first, true));
    return result;
  });
  if (pages.isSinglePage) return;
  try {
    call.writeHead(200, JSON_TYPE);
    const chunks = pages.read(encode)[Symbol.asyncIterator]();
    // Values may be large, so read and send one page at a time, at the client's pace. Nothing else
    // is retained while the client reads.
    const writeNext = async (): Promise<boolean> => {
      if (cancellation !== undefined) return false;
      const chunk = await chunks.next();
      if (chunk.done !== true) call.write(chunk.value);
      return chunk.done !== true;
    };
    do await call.drained();
    while (call.method !== "HEAD" && (await pageLimiter.run(writeNext)));
    call.end();
  } finally {
    pages.close();
  }
}

/** Handles a PUT. */
export async function putKey(backend: Backend, { call, caller }: AdmittedRequest): Promise<void> {
  const ttlMs = call.query.get("ttlMs");
  const { revision } = await backend
    .clientFor(caller)
    .put(parseKey(call), call.body, ttlMs === null ? {} : { ttlMs: Number(ttlMs) });
  call.respond(200, { ...JSON_TYPE, etag: `"${revision}"` }, jsonLine({ revision }));
}

/** Responds with an event stream. If read permission is lost, the last event reports it. */
export async function watchKeys(backend: Backend, { call, context, caller }: AdmittedRequest): Promise<void> {
  // A reconnecting browser sends the last revision that it saw.
  const lastEventId = call.header("last-event-id") ?? "";
  const revisionParam = call.query.get("revision");
  const fromRevision = /^\d+$/.test(lastEventId)
    ? Number(lastEventId) + 1
    : revisionParam === null
      ? undefined
      : Number(revisionParam);
  let cancellation: Error | undefined;
  let stop = (): void => {};
  context.onCancel((reason) => {
    cancellation = reason;
    stop();
  });
  if (fromRevision !== undefined) await checkHistory(backend.client, fromRevision);
  // While an earlier response on this connection is being sent, the watch would only accumulate
  // events.
  await call.drained();
  if (cancellation !== undefined) throw cancellation;
  // Use the caller's own client, so that the watch counts against its limits.
  const watch = backend.clientFor(caller).watch(parseTarget(call), {
    prevKv: call.query.has("prevKv"),
    progressMs: HTTP_WATCH_PROGRESS_MS,
    fromRevision,
  });
  stop = (): void => void watch.close();
  const { revision } = await watch.ready().catch((error: unknown) => Promise.reject(cancellation ?? (error as Error)));
  call.onHalfClosed(stop);
  call.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store", "x-revision": String(revision) });
  try {
    call.write(": watching\n\n");
    for await (const batch of watch) {
      if (cancellation !== undefined) break;
      if (!call.write(formatEvents(batch))) await call.drained();
    }
  } catch (error) {
    cancellation ??= error as Error;
  }
  if (cancellation !== undefined) call.write(`event: error\ndata: ${jsonLine(toErrorBody(cancellation))}\n\n`);
  call.end();
}

/**
 * Rejects with COMPACTED if the watch cannot start at this revision. This must show in the response
 * status, because a browser reconnects forever after a stream ends, but not after status 410.
 */
async function checkHistory(client: Client, fromRevision: number): Promise<void> {
  try {
    await client.get(ANY_KEY, { revision: fromRevision, consistency: "eventual" });
  } catch (error) {
    // The watch may start at the next revision, which does not exist yet.
    if (!EngineError.is(error, "FUTURE_REVISION")) throw error;
  }
}

/**
 * Formats the events of one revision. The last event carries the revision as its ID, so a resuming
 * client misses nothing, and sees duplicates only if it was disconnected mid-revision.
 */
function formatEvents(batch: WatchBatch): string {
  if (batch.kind !== "events")
    return `event: ${batch.kind}\nid: ${batch.revision}\ndata: ${jsonLine({ revision: batch.revision })}\n\n`;
  const last = batch.more === true ? -1 : batch.events.length - 1;
  return batch.events
    .map((event, i) => {
      const data =
        event.kind === "put"
          ? { ...kvJson(event.kv), created: event.created, ...prevKvJson(event.prevKv) }
          : {
              ...formatBytesField("key", event.keyBytes),
              modRevision: batch.revision,
              cause: event.cause,
              ...prevKvJson(event.prevKv),
            };
      return `event: ${event.kind}\n${i === last ? `id: ${batch.revision}\n` : ""}data: ${jsonLine(data)}\n\n`;
    })
    .join("");
}

function prevKvJson(kv: KeyValue | undefined): object {
  return kv === undefined ? {} : { prevKv: kvJson(kv) };
}

function kvJson(kv: KeyValue): object {
  return formatKeyValueFields({ ...kv, key: kv.keyBytes, value: kv.value });
}

function jsonLine(value: object): string {
  return `${JSON.stringify(value)}\n`;
}
