/**
 * A simple key-value interface for curl: GET, PUT and DELETE on /kv/KEY, listing by prefix, and
 * watches as resumable server-sent events. Keys and values that are text are sent as text. Others
 * are sent as base64, in fields named accordingly.
 */
import { isUtf8 } from "node:buffer";
import { setImmediate } from "node:timers/promises";
import { formatBytesField, formatKeyValueFields, type KeyValueParts } from "../../client/decoded-kv.ts";
import { toErrorBody } from "./http-errors.ts";
import { JSON_TYPE, respondJson, type HttpCall } from "./http-call.ts";
import { toJsonBytes, type EmbedBytes } from "./json-bytes.ts";
import type { Consistency, KeyValue, ReadOptions, Target } from "../../client/kv.ts";
import type { Client } from "../../client/client.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { prefixRange, unpackRange } from "../grpc/range-pages.ts";
import type { Backend } from "../grpc/backend.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { HTTP_WATCH_PROGRESS_MS } from "../limits.ts";
import { prefixEnd, mapKeyToBytes } from "../../core/bytes.ts";
import type { AuthorizationMode, Rule } from "../auth/rule.ts";
import type { PackedRange } from "../grpc/kv-responses.ts";
import type { AdmittedRequest, Route } from "./route.ts";
import { FairQueue } from "../../client/auth/fair-queue.ts";

/** Default and maximum number of keys that one GET of a prefix under /kv returns. */
const HTTP_LIST_KEYS_MAX = 1_000;
/**
 * Maximum number of /kv list pages being read and written concurrently. It is small because a page
 * can be six times larger as JSON.
 */
const HTTP_LIST_CONCURRENT_PAGES_MAX = 4;
export const KV_PATH: RegExp = /^\/kv(?:\/|$)/;
const PREFIX = "/kv/";
const ANY_KEY = Uint8Array.of(0);

const isWatch = (call: HttpCall): boolean => call.query.has("watch") || call.header("accept") === "text/event-stream";
const isList = (call: HttpCall): boolean => call.query.has("prefix");

export function createKvRoutes(backend: Backend): Route[] {
  const pageQueue = new FairQueue({ limit: "listPages", maxRunning: HTTP_LIST_CONCURRENT_PAGES_MAX, maxWaiting: Infinity });
  const stream = { path: KV_PATH, method: "GET", rule: keyRule("continuous", "read") } as const;
  // In mode "write", the guard does not check the response. The caller's own client authorizes these calls again.
  const read = { path: KV_PATH, rule: keyRule("write", "read") };
  const write = { path: KV_PATH, rule: keyRule("write", "write") };
  return [
    { ...stream, operation: "Watch", when: isWatch, handle: (request) => watchKeys(backend, request) },
    { ...stream, operation: "Range", when: isList, handle: (request) => listKeys(backend, request, pageQueue) },
    { ...read, operation: "Range", method: "GET", handle: ({ call, caller }) => getKey(backend.clientFor(caller), call) },
    { ...write, operation: "Put", method: "PUT", handle: ({ call, caller }) => putKey(backend.clientFor(caller), call) },
    {
      ...write,
      operation: "DeleteRange",
      method: "DELETE",
      handle: ({ call, caller }) => deleteKeys(backend.clientFor(caller), call),
    },
  ];
}

/** The rule throws INVALID_ARGUMENT for a request without a key. */
function keyRule(mode: AuthorizationMode, kind: "read" | "write"): Rule<HttpCall> {
  const requiredPermissions = (call: HttpCall): readonly RequiredPermission[] => {
    const key = parseKey(call);
    return [{ kind, where: isList(call) && call.method !== "PUT" ? { start: key, end: prefixEnd(key) } : key }];
  };
  return { mode, requiredPermissions };
}

function parseKey(call: HttpCall): Uint8Array {
  const key = decodeKey(call.path.slice(PREFIX.length));
  if (key.length === 0 && !isList(call)) throw invalidArgument("path", "must be /kv/KEY, or /kv/?prefix for all keys");
  return key;
}

function parseTarget(call: HttpCall): Target {
  return isList(call) ? toRange(parseKey(call)) : parseKey(call);
}

async function deleteKeys(client: Client, call: HttpCall): Promise<void> {
  const { deleted, revision } = await client.delete(parseTarget(call));
  respondJson(call, 200, { deleted, revision });
}

/** Percent-decodes a path to bytes. %XX can be any byte. */
function decodeKey(path: string): Uint8Array {
  return mapKeyToBytes(path.replaceAll(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16))));
}

function toRange(prefix: Uint8Array): { readonly all: true } | { readonly prefix: Uint8Array } {
  return prefix.length === 0 ? { all: true } : { prefix };
}

function parseNumber({ query }: HttpCall, name: string): number | undefined {
  return query.has(name) ? Number(query.get(name)) : undefined;
}

function parseReadOptions(call: HttpCall): ReadOptions {
  const consistency = (call.query.get("consistency") ?? undefined) as Consistency | undefined;
  return { consistency, revision: parseNumber(call, "revision") };
}

async function getKey(client: Client, call: HttpCall): Promise<void> {
  const kv = await client.get(parseKey(call), parseReadOptions(call));
  if (kv === undefined) return respondJson(call, 404, { error: "key not found" });
  if (call.query.has("json"))
    return call.respond(
      200,
      JSON_TYPE,
      toJsonBytes((embed) => `${JSON.stringify(kvJson(kv, embed))}\n`),
    );
  const headers = {
    "content-type": isUtf8(kv.value) ? "text/plain; charset=utf-8" : "application/octet-stream",
    // Keeps browsers from rendering the value as a page.
    "x-content-type-options": "nosniff",
    // Shared caches must not store a response that a cookie authorized.
    "cache-control": "private, no-cache",
    etag: `"${kv.modRevision}"`,
    "x-create-revision": String(kv.createRevision),
    "x-mod-revision": String(kv.modRevision),
    "x-version": String(kv.version),
  };
  call.respond(200, headers, kv.value);
}

async function listKeys(backend: Backend, request: AdmittedRequest, pageQueue: FairQueue): Promise<void> {
  const { call, context, caller } = request;
  const prefix = parseKey(call);
  const requestedLimit = parseNumber(call, "limit") ?? HTTP_LIST_KEYS_MAX;
  if (!Number.isInteger(requestedLimit) || requestedLimit < 1)
    throw invalidArgument("limit", `must be an integer from 1 to ${HTTP_LIST_KEYS_MAX}`);
  const limit = Math.min(requestedLimit, HTTP_LIST_KEYS_MAX);
  const options = { ...parseReadOptions(call), limit: 1, keysOnly: true };
  const { count, revision } = await backend.clientFor(caller).range(toRange(prefix), options);
  let lead = `${JSON.stringify({ revision, count, more: count > limit }).slice(0, -1)},"kvs":[`;
  let cancellation: Error | undefined;
  context.onCancel((reason) => (cancellation = reason));
  const encode = (page: PackedRange, isLast: boolean): Uint8Array => {
    // Permission may have been revoked while the page was read.
    if (cancellation !== undefined) throw cancellation;
    const chunk = toJsonBytes((embed) => {
      const kvs = unpackRange(page).map((kv) => JSON.stringify(formatKv(kv, embed)));
      return `${lead}${kvs.join(",")}${isLast ? "]}\n" : ""}`;
    });
    lead = ",";
    return chunk;
  };
  // An eventual read suffices, because the node has just served this revision.
  const pages = await pageQueue.run({ source: "" }, async () => {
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
      if (chunk.done === true) return false;
      call.write(chunk.value);
      // Cached pages need no I/O. Without this, all waiting lists would encode theirs before a socket could send or drop any.
      await setImmediate();
      return true;
    };
    do await call.drained();
    while (call.method !== "HEAD" && (await pageQueue.run({ source: "" }, writeNext)));
    call.end();
  } finally {
    pages.close();
  }
}

async function putKey(client: Client, call: HttpCall): Promise<void> {
  const { revision } = await client.put(parseKey(call), call.body, { ttlMs: parseNumber(call, "ttlMs") });
  respondJson(call, 200, { revision }, { etag: `"${revision}"` });
}

/** Responds with an event stream. If read permission is lost, the last event reports it. */
async function watchKeys(backend: Backend, { call, context, caller }: AdmittedRequest): Promise<void> {
  // A reconnecting browser sends the last revision that it saw.
  const lastEventId = call.header("last-event-id") ?? "";
  const fromRevision = /^\d+$/.test(lastEventId) ? Number(lastEventId) + 1 : parseNumber(call, "revision");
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
  const options = { prevKv: call.query.has("prevKv"), progressMs: HTTP_WATCH_PROGRESS_MS, fromRevision };
  const watch = backend.clientFor(caller).watch(parseTarget(call), options);
  stop = (): void => void watch.close();
  const { revision } = await watch.ready().catch((error: unknown) => Promise.reject(cancellation ?? (error as Error)));
  call.onHalfClosed(stop);
  call.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store", "x-revision": String(revision) });
  try {
    call.write(": watching\n\n");
    for await (const batch of watch) {
      if (cancellation !== undefined) break;
      if (!call.write(toJsonBytes((embed) => formatEvents(batch, embed)))) await call.drained();
    }
  } catch (error) {
    cancellation ??= error as Error;
  }
  if (cancellation !== undefined) call.write(`event: error\ndata: ${JSON.stringify(toErrorBody(cancellation))}\n\n\n`);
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
function formatEvents(batch: WatchBatch, embed: EmbedBytes): string {
  if (batch.kind !== "events")
    return `event: ${batch.kind}\nid: ${batch.revision}\ndata: ${JSON.stringify({ revision: batch.revision })}\n\n\n`;
  const last = batch.more === true ? -1 : batch.events.length - 1;
  const texts = batch.events.map((event, i) => {
    const data =
      event.kind === "put"
        ? { ...kvJson(event.kv, embed), created: event.created }
        : { ...formatBytesField("key", event.keyBytes), modRevision: batch.revision, cause: event.cause };
    const line = JSON.stringify({ ...data, prevKv: event.prevKv && kvJson(event.prevKv, embed) });
    return `event: ${event.kind}\n${i === last ? `id: ${batch.revision}\n` : ""}data: ${line}\n\n\n`;
  });
  return texts.join("");
}

function kvJson(kv: KeyValue, embed: EmbedBytes): object {
  return formatKv({ ...kv, key: kv.keyBytes, value: kv.value }, embed);
}

function formatKv(kv: KeyValueParts, embed: EmbedBytes): object {
  const { value } = kv;
  return formatKeyValueFields(kv, isUtf8(value) ? { value: embed(value, "utf8") } : { valueBase64: embed(value) });
}
