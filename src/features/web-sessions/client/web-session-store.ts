/** What the session stores of all frameworks, and the CLI, share. */
import type { CallOptions } from "../../../client/kv.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { invalidArgument, overLimitError } from "../../../errors.ts";
import { decodeJson, decodeText, encodeJson } from "../../../host/text.ts";
import type { Lister, ListRequest } from "../../../client/listings/lister.ts";
import { encodeKey, toRecordPrefix } from "../../../client/scope/record-names.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX, WEB_SESSION_LOOKUP_MAX } from "../limits.ts";
import { malformedLookupError } from "../../../client/internal-calls.ts";
import { checkName } from "../../../client/validation.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import { isTouchDue, readWebSessionBody, type WebSessionCommand, type WebSessionBody } from "../commands/web-session-command.ts";
import { WEB_SESSION_FAMILY } from "../commands/web-session-codecs.generated.ts";
import type { WebSessionLookup, WebSessionUsage } from "../state/web-session-machine.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";

const PREFIX = "__d-engine/web-sessions/";
const EMPTY = new Uint8Array(0);
const BLANK = { id: EMPTY, ttlMs: 0, expected: EMPTY, generation: EMPTY, cookie: EMPTY, data: EMPTY };

/** Its other properties are the application's data. */
export interface WebSession {
  readonly cookie?: { readonly expires?: Date | string | null | undefined } | undefined;
}

export interface StoredWebSession {
  readonly session: WebSession;
  /** On the client's monotonic clock. */
  readonly deadline: number;
}

/** By ID, with one character per byte. An expired session has no time remaining. */
type Records = ReadonlyMap<string, WebSessionBody & { readonly remainingMs: number }>;

export class WebSessionStore {
  readonly #scope: Scope;
  readonly #prefix: Uint8Array;
  readonly #call: CallOptions;
  /** The reads that have not been sent. */
  #batch: { readonly ids: Set<string>; readonly records: Promise<Records> } | undefined;

  constructor(scope: Scope, name: string, call: CallOptions) {
    checkName(name, "name");
    this.#scope = scope;
    this.#call = call;
    this.#prefix = toRecordPrefix(`${scope.namespace}${PREFIX}${name}/`);
  }

  /** Reads of one tick share a lookup. None joins a lookup that has been sent, which could miss a logout. */
  async get(id: string): Promise<StoredWebSession | undefined> {
    const name = mapKey(encodeKey(id));
    if (this.#batch === undefined || this.#batch.ids.size === WEB_SESSION_LOOKUP_MAX) {
      const ids = new Set<string>();
      const records = this.#scope.internalCalls.endOfTick().then(() => {
        this.#batch = undefined;
        return this.#lookUp({ ids: [...ids] });
      });
      this.#batch = { ids, records };
    }
    this.#batch.ids.add(name);
    const record = (await this.#batch.records).get(name);
    if (record === undefined || record.remainingMs === 0) return undefined;
    return { session: toSession(record), deadline: this.#scope.host.clock.now() + record.remainingMs };
  }

  /** With `expected`, resolves with false, and stores nothing, unless a session of that generation exists. */
  async save(id: string, { cookie, ...data }: WebSession, ttlMs: number, generation = "", expected?: string): Promise<boolean> {
    const names = { id: encodeKey(id), generation: encodeKey(generation), expected: encodeKey(expected ?? "") };
    const fields = { ...names, ttlMs, cookie: encode(cookie), data: encode(data) };
    return await this.#run(expected === undefined ? "create" : "update", fields);
  }

  isTouchDue(deadline: number, ttlMs: number): boolean {
    return isTouchDue(deadline - this.#scope.host.clock.now(), Math.min(ttlMs, WEB_SESSION_TTL_MS_MAX));
  }

  /** Stores only the cookie and the TTL. Resolves with whether a session of the `expected` generation exists. */
  async touch(id: string, { cookie }: WebSession, ttlMs: number, expected = ""): Promise<boolean> {
    return await this.#run("touch", { id: encodeKey(id), ttlMs, expected: encodeKey(expected), cookie: encode(cookie) });
  }

  async destroy(id: string): Promise<boolean> {
    return await this.#run("destroy", { id: encodeKey(id) });
  }

  /** Outpaces any flood of logins, because each step removes more sessions than can be created meanwhile. */
  async clear(): Promise<void> {
    while (!(await this.#run("clear", {})));
  }

  /** Yields each session that exists throughout once. A long ID is yielded as its hash, which the other methods accept. */
  async *list(): AsyncGenerator<WebSession & { readonly id: string }> {
    for (let from = "", page; (page = await this.#lookUp({ from })).size > 0;)
      for (const [id, record] of page) {
        if (record.remainingMs > 0) yield { ...toSession(record), id: decodeText(mapKeyToBytes(id)) ?? id };
        from = `${id}\0`;
      }
  }

  /** Resolves with whether the outcome is "done". */
  async #run(kind: WebSessionCommand["kind"], fields: Partial<WebSessionCommand>): Promise<boolean> {
    const command = { ...BLANK, ...fields, kind, ttlMs: Math.min(fields.ttlMs ?? 0, WEB_SESSION_TTL_MS_MAX) };
    return await this.#scope.internalCalls.run(WEB_SESSION_FAMILY, this.#prefix, command, this.#call, ({ outcome, maxBytes }) => {
      if (outcome !== "full") return outcome === "done";
      const message = `the session store has reached its ${maxBytes} bytes; set saveUninitialized to false, shorten the cookie's maxAge, or raise limits.maxDataBytes`;
      throw overLimitError(message, "sessionStoreBytes", maxBytes, RETRY_AFTER_RESOURCE_MS);
    });
  }

  async #lookUp(query: Omit<WebSessionLookup, "kind">): Promise<Records> {
    const result = await this.#scope.internalCalls.lookUp(this.#prefix, { kind: "webSessions", ...query }, this.#call);
    const reader = new ByteReader().open(result);
    const records = new Map<string, WebSessionBody & { remainingMs: number }>();
    while (reader.hasMore) records.set(mapKey(reader.bytes()), { remainingMs: reader.f64(), ...readWebSessionBody(reader) });
    return reader.close() ? records : malformedLookupError();
  }
}

/** Lists the stores that have sessions, for the metrics and the CLI. */
export async function readWebSessionStores(lister: Lister, request: ListRequest): Promise<WebSessionStores> {
  const { items, cursor } = await lister.listPrefixes<WebSessionUsage>("webSessions", PREFIX, request);
  return { stores: items, cursor };
}

interface WebSessionStores {
  readonly stores: readonly (Record<"name" | "namespace", string> & WebSessionUsage)[];
  readonly cursor: string | undefined;
}

function encode(part: object | undefined): Uint8Array {
  const bytes = part === undefined ? EMPTY : encodeJson(part);
  if (bytes.length <= WEB_SESSION_BYTES_MAX) return bytes;
  throw invalidArgument(
    "session",
    `must be at most ${WEB_SESSION_BYTES_MAX} bytes of JSON, got ${bytes.length}; keep large data elsewhere`,
  );
}

function toSession({ cookie, data }: WebSessionBody): WebSession {
  return cookie.length === 0 ? { ...decodeJson(data) } : { cookie: decodeJson(cookie), ...decodeJson(data) };
}
