/** What the session stores of all frameworks, and the CLI, share. */
import { toBytes } from "../../../client/calls/arguments.ts";
import { isTouchDue, type WebSessionCalls, type WebSessionCommand, type WebSessionRecord } from "./web-session-calls.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { OWNER_KEY_BYTES_MAX } from "../../../core/limits.ts";
import { invalidArgument } from "../../../errors.ts";
import { decodeJson, decodeText, encodeJson } from "../../../host/text.ts";
import { cursorOf, type Lister, type ListRequest } from "../../../client/listings/lister.ts";
import { checkName } from "../../queues/client/queue-options.ts";
import { encodeKey } from "../../rate-limits/client/limiter-keys.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";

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

export class WebSessionStore {
  readonly #scope: Scope;
  readonly #calls: WebSessionCalls;
  readonly #owner: Uint8Array;
  readonly #call: CallOptions;

  constructor(scope: Scope, name: string, call: CallOptions) {
    checkName(name, "name");
    this.#scope = scope;
    this.#calls = scope.internalCalls.webSessions;
    this.#call = call;
    this.#owner = new Uint8Array(toBytes(`${scope.namespace}${PREFIX}${name}/`, "name"));
    if (this.#owner.length > OWNER_KEY_BYTES_MAX)
      throw invalidArgument("name", `must be at most ${OWNER_KEY_BYTES_MAX} bytes with its namespace and prefix`);
  }

  async get(id: string): Promise<StoredWebSession | undefined> {
    const record = await this.#calls.get(this.#owner, mapKey(encodeKey(id)), this.#call);
    if (record === undefined || record.remainingMs === 0) return undefined;
    return { session: toSession(record), deadline: this.#scope.host.clock.now() + record.remainingMs };
  }

  /** With `expected`, resolves with false, and stores nothing, unless a session of that generation exists. */
  async save(id: string, { cookie, ...data }: WebSession, ttlMs: number, generation = "", expected?: string): Promise<boolean> {
    const names = { id: encodeKey(id), generation: encodeKey(generation), expected: encodeKey(expected ?? "") };
    return await this.#run(expected === undefined ? "create" : "update", {
      ...names,
      ttlMs,
      cookie: encode(cookie),
      data: encode(data),
    });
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
    for (let from = "", page; (page = await this.#calls.list(this.#owner, from, this.#call)).size > 0;)
      for (const [id, record] of page) {
        if (record.remainingMs > 0) yield { ...toSession(record), id: decodeText(mapKeyToBytes(id)) ?? id };
        from = `${id}\0`;
      }
  }

  #run(kind: WebSessionCommand["kind"], fields: Partial<WebSessionCommand>): Promise<boolean> {
    const ttlMs = Math.min(fields.ttlMs ?? 0, WEB_SESSION_TTL_MS_MAX);
    return this.#calls.run(this.#owner, { ...BLANK, ...fields, kind, ttlMs }, this.#call);
  }
}

/** Lists the stores that have sessions, for the metrics and the CLI. */
export async function readWebSessionStores(
  lister: Lister,
  { prefix, from, limit, read }: ListRequest,
): Promise<WebSessionStores> {
  const page = await lister.list(lister.spanOf(prefix), { kind: "webSessions", from, limit }, read);
  const stores = page.items.flatMap(({ prefix: owner, ...usage }) => {
    const path = lister.decodeName(owner) ?? "";
    const at = path.indexOf(PREFIX);
    return at < 0 ? [] : [{ name: path.slice(at + PREFIX.length, -1), namespace: path.slice(0, at), ...usage }];
  });
  return { stores, cursor: cursorOf("webSessions", page.next) };
}

interface WebSessionStores {
  readonly stores: readonly (Record<"name" | "namespace", string> & Record<"sessions" | "bytes" | "maxBytes", number>)[];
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

function toSession({ cookie, data }: WebSessionRecord): WebSession {
  return cookie.length === 0 ? { ...decodeJson(data) } : { cookie: decodeJson(cookie), ...decodeJson(data) };
}
