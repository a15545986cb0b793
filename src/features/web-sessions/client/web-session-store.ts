/** What the session stores of all frameworks, and the CLI, share. */
import { stringifyLossless } from "../../../client/lossless-json.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { blameArgument, invalidArgument, overLimitError, EngineError } from "../../../errors.ts";
import { decodeJson, decodeText, encodeText } from "../../../host/text.ts";
import type { Lister, ListRequest } from "../../../client/listings/lister.ts";
import { encodeKey, toRecordName, toRecordPrefix, shortened } from "../../../client/scope/record-names.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";
import { malformedLookupError } from "../../../client/internal-calls.ts";
import { checkName, describeValue } from "../../../client/validation.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import {
  isTouchDue,
  readWebSessionBody,
  type WebSessionBody,
  type WebSessionLabel,
  type DestroyByUserResult,
  type LabeledSessionCommand,
  type PlainSessionCommand,
  type WebSessionResult,
} from "../commands/web-session-command.ts";
import { WEB_SESSION_COMMAND_SET } from "../commands/web-session-codecs.generated.ts";
import type { WebSessionLookup, WebSessionUsage } from "../state/web-session-machine.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import type { ExpressSessionStoreOptions } from "../api.ts";
import type { LeasedRecord } from "../../../client/data/reads.ts";
import { LeasedRecords } from "../../../client/leased-records.ts";
import { WEB_SESSIONS, readWebSessionRecord } from "../state/web-session-records.ts";

const PREFIX = "__d-engine/web-sessions/";
const EMPTY = new Uint8Array(0);
/** No session has this generation, which is not UTF-8. */
const NO_GENERATION = Uint8Array.of(0xff);
const BLANK = { id: EMPTY, ttlMs: 0, expected: EMPTY, generation: EMPTY, cookie: EMPTY, data: EMPTY };

export interface WebSessionCookie {
  readonly expires?: Date | string | null | undefined;
  readonly originalMaxAge?: number | null | undefined;
}

/** Its other properties are the application's data. */
export interface WebSession {
  readonly cookie?: WebSessionCookie | undefined;
  readonly __fastifySessionMetadata?: { readonly generation: string };
}

export type EncodedWebSession = Pick<WebSessionBody, "cookie" | "data"> & WebSessionLabel;

export interface StoredWebSession {
  readonly session: WebSession;
  /**
   * A second copy, if there is a serializer. Its output cannot show changes, because it includes the cookie and may be encrypted.
   */
  readonly original?: WebSession;
  readonly body: WebSessionBody;
  /** On the client's monotonic clock. */
  readonly deadline: number;
}

/** With `expected`, a save applies only to a session of that generation. See LabeledSessionCommand. */
interface SaveConditions {
  readonly generation?: string;
  readonly expected?: string | undefined;
  readonly wasEmpty?: boolean | undefined;
}

/** Reads are linearizable by default. */
type StoreSettings = Pick<ExpressSessionStoreOptions<WebSession>, "userOf" | "serializer" | "consistency">;

/** By ID, with one character per byte. An expired session has no time remaining. */
type Records = ReadonlyMap<string, TimedBody>;
type TimedBody = WebSessionBody & { readonly remainingMs: number; readonly isSettled?: boolean };

export class WebSessionStore {
  readonly #scope: Scope;
  readonly #prefix: Uint8Array;
  readonly #call: CallOptions;
  readonly #settings: StoreSettings;
  readonly #records: LeasedRecords<TimedBody | undefined>;

  constructor(scope: Scope, name: string, call: CallOptions, settings: StoreSettings = {}) {
    checkName(name, "name");
    this.#scope = scope;
    this.#call = call;
    this.#settings = settings;
    this.#prefix = toRecordPrefix(`${scope.namespace}${PREFIX}${name}/`);
    this.#records = new LeasedRecords(scope.internalCalls, this.#prefix, {
      table: "records",
      tag: WEB_SESSIONS.entryTag,
      usesLease: settings.consistency === "lease",
      timeoutMs: call.timeoutMs,
      decode: toTimedBody,
    });
  }

  async get(id: string): Promise<StoredWebSession | undefined> {
    const body = this.#records.read(toRecordName(id));
    return await this.#toStored(body instanceof Promise ? await body : body);
  }

  /**
   * Like get(), for a save that may turn out to need no write. It may be acknowledged only once every replica sees the result,
   * which another request may have written a moment ago.
   */
  async getSettled(id: string): Promise<StoredWebSession | undefined> {
    const name = toRecordName(id);
    const local = this.#records.read(name);
    // What is known here may be as old as the lease.
    const body = await (local instanceof Promise || local?.isSettled !== false ? local : this.#records.lookUp(name));
    const stored = await this.#toStored(body);
    if (body?.isSettled === true) return stored;
    // This changes nothing, but like any write, it is acknowledged only once all replicas have the state before it.
    await this.#run("", { ...BLANK, kind: "touch", id: encodeKey(id), expected: NO_GENERATION }, toOutcome);
    return stored;
  }

  #toStored(body: TimedBody | undefined): StoredWebSession | undefined | Promise<StoredWebSession> {
    if (body === undefined || body.remainingMs <= 0) return undefined;
    const deadline = this.#scope.host.clock.now() + body.remainingMs;
    if (this.#settings.serializer === undefined) return { session: toSession(body), body, deadline };
    const copies = Promise.all([this.#parse(body), this.#parse(body)]);
    return copies.then(([session, original]) => ({ session, original, body, deadline }));
  }

  /** Throws INVALID_ARGUMENT, or what the application's functions throw. */
  encode(session: WebSession): EncodedWebSession {
    const { cookie, ...data } = session;
    const { serializer } = this.#settings;
    const encoded = encodePart(
      serializer === undefined
        ? blameArgument("session", () => stringifyLossless(data, WEB_SESSION_BYTES_MAX)!)
        : serializer.stringify(session),
    );
    const { contents, user } = this.#labelOf(session);
    return { cookie: encodeCookie(cookie), data: encoded, contents, user };
  }

  /** Resolves with false, and stores nothing, if the conditions do not hold. May throw instead of rejecting. */
  save(id: string, session: EncodedWebSession, ttlMs: number, conditions: SaveConditions = {}): Promise<boolean> {
    const { generation = "", expected, wasEmpty = false } = conditions;
    const command = {
      kind: expected === undefined ? "add" : "replace",
      id: encodeKey(id),
      ttlMs: Math.min(ttlMs, WEB_SESSION_TTL_MS_MAX),
      expected: expected ? encodeKey(expected) : EMPTY,
      generation: generation === "" ? EMPTY : encodeKey(generation),
      cookie: session.cookie,
      data: session.data,
      contents: session.contents,
      user: session.user,
      expectedCookie: EMPTY,
      wasEmpty,
    } as const;
    return this.#run(id, command, isDone);
  }

  isTouchDue(deadline: number, ttlMs: number): boolean {
    return isTouchDue(this.remainingMs(deadline), Math.min(ttlMs, WEB_SESSION_TTL_MS_MAX));
  }

  remainingMs(deadline: number): number {
    const { clock } = this.#scope.host;
    return deadline - clock.now();
  }

  /**
   * Stores only a cookie and a TTL. If another request has written the session since `stored` was read, it does so only if
   * `overwrites`. Resolves with whether the session still exists.
   */
  async touch(id: string, stored: StoredWebSession, cookie: Uint8Array, ttlMs: number, overwrites: boolean): Promise<boolean> {
    const { generation, data, cookie: expectedCookie } = stored.body;
    const fields = {
      id: encodeKey(id),
      ttlMs: Math.min(ttlMs, WEB_SESSION_TTL_MS_MAX),
      expected: generation,
      generation,
      cookie,
      data,
    };
    const command = { ...fields, ...this.#labelOf(stored.session), kind: "extend", expectedCookie, wasEmpty: false } as const;
    let outcome = await this.#run(id, command, toOutcome);
    if (outcome === "changed" && overwrites) outcome = await this.#run(id, { ...fields, kind: "touch" }, toOutcome);
    return outcome !== "missed";
  }

  async destroy(id: string): Promise<boolean> {
    return await this.#run(id, { ...BLANK, kind: "destroy", id: encodeKey(id) }, isDone);
  }

  /** Outpaces any flood of logins, because each step removes more sessions than can be created meanwhile. */
  async clear(): Promise<void> {
    const command = { ...BLANK, kind: "clear" } as const;
    const { internalCalls } = this.#scope;
    let hasMore: boolean;
    do hasMore = await internalCalls.run(WEB_SESSION_COMMAND_SET, this.#prefix, command, this.#call, (step) => step.hasMore);
    while (hasMore);
  }

  /**
   * Without `userOf`, as in the CLI, it ends the user's indexed sessions, and then rejects with REJECTED if there may be others.
   */
  async destroyByUser(user: string | number, except = ""): Promise<number> {
    const command = { kind: "destroyByUser", user: encodeUser(user), except: encodeKey(except) } as const;
    let destroyed = 0;
    let result: DestroyByUserResult;
    do {
      result = await this.#scope.internalCalls.run(WEB_SESSION_COMMAND_SET, this.#prefix, command, this.#call, (step) => step);
      destroyed += result.destroyed;
    } while (result.hasMore);
    if (result.unindexed === 0) return destroyed;
    if (this.#settings.userOf === undefined) {
      const message =
        `ended ${destroyed} of the user's sessions, but ${result.unindexed} of the store's were saved without userOf and ` +
        "may be theirs too; call destroyByUser() in the application, or clear the store";
      throw new EngineError("REJECTED", message, { reason: "unindexedSessions" });
    }
    for await (const { id, __fastifySessionMetadata: metadata } of this.list(user)) {
      const isSpared = except !== "" && (id === shortened(except) || metadata?.generation === except);
      if (!isSpared && (await this.destroy(id))) destroyed++;
    }
    return destroyed;
  }

  /**
   * Yields each session that exists throughout once, or each of one user. A long ID is yielded as its hash, which the other
   * methods accept.
   */
  async *list(ofUser?: string | number): AsyncGenerator<WebSession & { readonly id: string }> {
    const user = ofUser === undefined ? undefined : mapKey(encodeUser(ofUser));
    for (let from = "", page; (page = await this.#lookUp({ from, user })).size > 0;)
      for (const [id, record] of page) {
        from = `${id}\0`;
        const session = record.remainingMs > 0 ? await this.#parse(record) : undefined;
        if (session === undefined || (user !== undefined && mapKey(this.#labelOf(session).user) !== user)) continue;
        yield { ...session, id: decodeText(mapKeyToBytes(id)) ?? id };
      }
  }

  async #parse(body: WebSessionBody): Promise<WebSession> {
    const { serializer } = this.#settings;
    if (serializer === undefined) return toSession(body);
    return { ...(await serializer.parse(decodeText(body.data) ?? "")), ...toSession({ ...body, data: EMPTY }) };
  }

  #labelOf(session: WebSession): WebSessionLabel {
    const { userOf } = this.#settings;
    if (isEmptySession(session)) return { contents: "empty", user: EMPTY };
    if (userOf === undefined) return { contents: "unindexed", user: EMPTY };
    const user = userOf(session) ?? "";
    return { contents: "indexed", user: user === "" ? EMPTY : encodeUser(user, "the result of userOf") };
  }

  #run<T>(id: string, command: PlainSessionCommand | LabeledSessionCommand, read: (result: WebSessionResult) => T): Promise<T> {
    const write = this.#scope.internalCalls.run(WEB_SESSION_COMMAND_SET, this.#prefix, command, this.#call, read);
    const name = toRecordName(id);
    this.#records.release(name);
    return this.#records.track(name, write);
  }

  async #lookUp(query: Omit<WebSessionLookup, "kind">): Promise<Records> {
    const result = await this.#scope.internalCalls.lookUp(this.#prefix, { kind: "webSessions", ...query }, this.#call);
    const reader = new ByteReader().open(result);
    const records = new Map<string, TimedBody>();
    while (reader.hasMore) records.set(mapKey(reader.bytes()), { remainingMs: reader.f64(), ...readWebSessionBody(reader) });
    return reader.close() ? records : malformedLookupError();
  }
}

/** Throws OVERLOADED if the store is full. */
function toOutcome({ outcome, maxBytes }: WebSessionResult): WebSessionResult["outcome"] {
  if (outcome !== "full") return outcome;
  const message =
    `the session store has reached its ${maxBytes} bytes; store nothing for anonymous visitors, shorten the cookie's ` +
    "maxAge, or raise limits.maxDataBytes";
  throw overLimitError(message, "sessionStoreBytes", maxBytes, RETRY_AFTER_RESOURCE_MS);
}

function isDone(result: WebSessionResult): boolean {
  return toOutcome(result) === "done";
}

/** Lists the stores that have sessions, for the metrics, the CLI and the dashboard. */
export async function readWebSessionStores(lister: Lister, request: ListRequest): Promise<WebSessionStores> {
  const { items, cursor } = await lister.listPrefixes<WebSessionUsage>("webSessions", PREFIX, request);
  return { stores: items, cursor };
}

export interface WebSessionStores {
  readonly stores: readonly (Record<"name" | "namespace", string> & WebSessionUsage)[];
  readonly cursor: string | undefined;
}

/** Returns whether the session has nothing but what its library puts into every one. */
export function isEmptySession(session: WebSession): boolean {
  return Object.keys(session).every((name) => name === "cookie" || name === "__fastifySessionMetadata");
}

function encodeUser(user: string | number, argument = "user"): Uint8Array {
  if ((typeof user === "string" && user !== "") || Number.isFinite(user)) return encodeKey(String(user));
  throw invalidArgument(argument, `must be a non-empty string or a number, got ${describeValue(user)}`);
}

export function encodeCookie(cookie: WebSessionCookie | undefined): Uint8Array {
  return cookie === undefined ? EMPTY : encodePart(JSON.stringify(cookie));
}

/** Buffer.from() takes its memory from a pool, whereas a TextEncoder would allocate a buffer each time. */
function encodePart(text: string): Uint8Array {
  // The application's serializer may return anything.
  const bytes = typeof text === "string" ? Buffer.from(text) : encodeText(text);
  if (bytes.length <= WEB_SESSION_BYTES_MAX) return bytes;
  throw invalidArgument(
    "session",
    `must be at most ${WEB_SESSION_BYTES_MAX} bytes of JSON, got ${bytes.length}; keep large data elsewhere`,
  );
}

function toSession({ cookie, data }: WebSessionBody): WebSession {
  return cookie.length === 0 ? { ...decodeJson(data) } : { cookie: decodeJson(cookie), ...decodeJson(data) };
}

function toTimedBody({ value, clusterMs, isSettled }: LeasedRecord): TimedBody | undefined {
  if (value === undefined) return undefined;
  const { generation, cookie, data, deadline } = readWebSessionRecord(new ByteReader().open(value));
  return { generation, cookie, data, remainingMs: deadline - clusterMs, isSettled };
}
