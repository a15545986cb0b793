/**
 * A simple interface to keys, for people with curl. It has GET, PUT and DELETE of /kv/KEY, lists of
 * all keys with a prefix, and changes as server-sent events. A stream of events can continue where
 * it was cut off. Keys and values that are text stay text. Others are sent as base64, in fields
 * whose names say so.
 */
import { isUtf8 } from "node:buffer";
import { shownBytes, shownKeyValue } from "../../client/decoded-kv.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { Consistency, KeyValue, ReadOptions } from "../../client/kv.ts";
import type { Client } from "../../client/client.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { prefixRange, unpack, type Backend, type FewAtATime } from "../../api/index.ts";
import { EngineError, invalidArgument } from "../../errors.ts";

const LIST_LIMIT = 1_000;
const PROGRESS_MS = 15_000;
const PREFIX = "/kv/";
const ANY_KEY = Uint8Array.of(0);

/** Tells whether the path belongs to this interface. */
export function isKeysPath(path: string): boolean {
  return path === "/kv" || path.startsWith(PREFIX);
}

/** Answers a request. `listed` limits the pages of lists that are read at a time. */
export async function handleKeys(backend: Backend, call: HttpCall, listed: FewAtATime): Promise<void> {
  const { client } = backend;
  const key = decodeKey(call.path.slice(PREFIX.length));
  const isPrefix = call.query.has("prefix");
  if (key.length === 0 && !isPrefix) throw invalidArgument("path", "it must be /kv/KEY, or /kv/?prefix for all keys");
  switch (call.method) {
    case "GET":
    case "HEAD":
      if (isWatch(call)) return watch(client, call, key, isPrefix);
      return isPrefix ? list({ backend, listed }, call, key) : get(client, call, key);
    case "PUT":
      return put(client, call, key);
    case "DELETE": {
      const { deleted, revision } = await client.delete(isPrefix ? rangeOf(key) : key);
      return call.respond(200, JSON_TYPE, json({ deleted, revision }));
    }
    default:
      return call.respond(
        405,
        { ...JSON_TYPE, allow: "GET, HEAD, PUT, DELETE" },
        json({ error: "the method must be GET, PUT or DELETE" }),
      );
  }
}

function isWatch(call: HttpCall): boolean {
  return call.query.has("watch") || call.header("accept") === "text/event-stream";
}

/** Returns the bytes of a path. %XX can be any byte. */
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

function rangeOf(prefix: Uint8Array): { readonly all: true } | { readonly prefix: Uint8Array } {
  return prefix.length === 0 ? { all: true } : { prefix };
}

function readOptionsOf(call: HttpCall): ReadOptions {
  const { query } = call;
  const consistency = query.get("consistency");
  const revision = query.get("revision");
  return {
    ...(consistency === null ? {} : { consistency: consistency as Consistency }),
    ...(revision === null ? {} : { revision: Number(revision) }),
  };
}

async function get(client: Client, call: HttpCall, key: Uint8Array): Promise<void> {
  const kv = await client.get(key, readOptionsOf(call));
  if (kv === undefined) return call.respond(404, JSON_TYPE, json({ error: "there is no such key" }));
  if (call.query.has("json")) return call.respond(200, JSON_TYPE, json(kvJson(kv)));
  const { value } = kv;
  call.respond(
    200,
    {
      "content-type": isUtf8(value) ? "text/plain; charset=utf-8" : "application/octet-stream",
      // This keeps browsers from showing the value as a page.
      "x-content-type-options": "nosniff",
      etag: `"${kv.modRevision}"`,
      "x-create-revision": String(kv.createRevision),
      "x-mod-revision": String(kv.modRevision),
      "x-version": String(kv.version),
    },
    value,
  );
}

async function list(
  { backend, listed }: { readonly backend: Backend; readonly listed: FewAtATime },
  call: HttpCall,
  prefix: Uint8Array,
): Promise<void> {
  const asked = Number(call.query.get("limit") ?? LIST_LIMIT);
  if (!Number.isInteger(asked) || asked < 1) throw invalidArgument("limit", `it must be an integer from 1 to ${LIST_LIMIT}`);
  const limit = Math.min(asked, LIST_LIMIT);
  const { count, revision } = await backend.client.range(rangeOf(prefix), { ...readOptionsOf(call), limit: 1, keysOnly: true });
  let text = `${json({ revision, count, more: count > limit })
    .trimEnd()
    .slice(0, -1)},"kvs":[`;
  let isGone = false;
  call.onGone(() => (isGone = true));
  const encode = (page: Parameters<typeof unpack>[0], isLast: boolean): Buffer => {
    text += unpack(page)
      .map((kv) => JSON.stringify(shownKeyValue(kv)))
      .join(",");
    const piece = Buffer.from(`${text}${isLast ? "]}\n" : ""}`);
    text = ",";
    return piece;
  };
  // An eventual read is enough, because the node has just answered at this revision.
  const pages = await listed.run(async () => {
    const found = await backend.range(prefixRange(prefix, { limit, revision }), "eventual");
    if (found.isWhole) call.respond(200, JSON_TYPE, encode(found.first, true));
    return found;
  });
  if (pages.isWhole) return;
  try {
    call.begin(200, JSON_TYPE);
    const pieces = pages.read(encode)[Symbol.asyncIterator]();
    // The values may be large. So a page is read and sent at a time, as fast as the client takes
    // it. Nothing else is kept in memory while the client reads.
    const writeNext = async (): Promise<boolean> => {
      if (isGone) return false;
      const piece = await pieces.next();
      if (piece.done !== true) call.write(piece.value);
      return piece.done !== true;
    };
    do await call.drained();
    while (call.method !== "HEAD" && (await listed.run(writeNext)));
    call.end();
  } finally {
    pages.close();
  }
}

async function put(client: Client, call: HttpCall, key: Uint8Array): Promise<void> {
  const ttlMs = call.query.get("ttlMs");
  const { revision } = await client.put(key, call.body, ttlMs === null ? {} : { ttlMs: Number(ttlMs) });
  call.respond(200, { ...JSON_TYPE, etag: `"${revision}"` }, json({ revision }));
}

async function watch(client: Client, call: HttpCall, key: Uint8Array, isPrefix: boolean): Promise<void> {
  // A browser that was cut off sends the last revision that it has seen.
  const seen = call.header("last-event-id") ?? "";
  const from = call.query.get("revision");
  const fromRevision = /^\d+$/.test(seen) ? Number(seen) + 1 : from === null ? undefined : Number(from);
  let isGone = false;
  let stop = (): void => {};
  call.onGone(() => {
    isGone = true;
    stop();
  });
  if (fromRevision !== undefined) await checkHistory(client, fromRevision);
  // While another answer of this connection is being sent, the watch would only collect events.
  await call.drained();
  if (isGone) return;
  const watched = client.watch(isPrefix ? rangeOf(key) : key, {
    prevKv: call.query.has("prevKv"),
    progressMs: PROGRESS_MS,
    fromRevision,
  });
  stop = (): void => void watched.close();
  const { revision } = await watched.ready();
  call.onHalfClosed(stop);
  call.begin(200, { "content-type": "text/event-stream", "cache-control": "no-store", "x-revision": String(revision) });
  try {
    call.write(": watching\n\n");
    for await (const batch of watched) {
      if (!call.write(eventsOf(batch))) await call.drained();
    }
  } catch (error) {
    call.write(`event: error\ndata: ${json(errorBody(error))}\n\n`);
  } finally {
    if (!isGone) call.end();
  }
}

/**
 * Rejects with COMPACTED if the watch cannot begin at this revision. The status of the answer must
 * say so. After a stream that has ended, a browser tries again for ever. After status 410 it does
 * not.
 */
async function checkHistory(client: Client, fromRevision: number): Promise<void> {
  try {
    await client.get(ANY_KEY, { revision: fromRevision, consistency: "eventual" });
  } catch (error) {
    // The watch may begin at the next revision, which is still to come.
    if (!EngineError.is(error, "FUTURE_REVISION")) throw error;
  }
}

/**
 * Writes the events of one revision. The last event has the revision as its id. So a client that
 * continues misses nothing. It gets events twice only if it was cut off within a revision.
 */
function eventsOf(batch: WatchBatch): string {
  if (batch.kind !== "events")
    return `event: ${batch.kind}\nid: ${batch.revision}\ndata: ${json({ revision: batch.revision })}\n\n`;
  const last = batch.more === true ? -1 : batch.events.length - 1;
  return batch.events
    .map((event, i) => {
      const data =
        event.kind === "put"
          ? { ...kvJson(event.kv), created: event.created, ...before(event.prevKv) }
          : { ...shownBytes("key", event.keyBytes), modRevision: batch.revision, cause: event.cause, ...before(event.prevKv) };
      return `event: ${event.kind}\n${i === last ? `id: ${batch.revision}\n` : ""}data: ${json(data)}\n\n`;
    })
    .join("");
}

function before(kv: KeyValue | undefined): object {
  return kv === undefined ? {} : { prevKv: kvJson(kv) };
}

function kvJson(kv: KeyValue): object {
  return shownKeyValue({ ...kv, key: kv.keyBytes, value: kv.value });
}

/** Answers with an error of the engine. */
export function respondError(call: HttpCall, error: unknown): void {
  const body = errorBody(error);
  call.respond(EngineError.is(error) ? statusOf(error) : 500, JSON_TYPE, json(body));
}

function errorBody(error: unknown): object {
  if (!EngineError.is(error)) return { error: "internal error" };
  return { error: error.message, code: error.code, mayHaveApplied: error.mayHaveApplied };
}

function statusOf(error: EngineError): number {
  switch (error.code) {
    case "INVALID_ARGUMENT":
    case "FUTURE_REVISION":
      return 400;
    case "PERMISSION_DENIED":
      return 403;
    case "NOT_FOUND":
      return 404;
    case "COMPACTED":
      return 410;
    case "OVERLOADED":
      return 429;
    case "NO_SPACE":
      return 507;
    case "TIMEOUT":
      return 504;
    case "UNSUPPORTED":
      return 501;
    case "UNAVAILABLE":
    case "CLOSED":
      return 503;
    default:
      return 500;
  }
}

function json(value: object): string {
  return `${JSON.stringify(value)}\n`;
}
