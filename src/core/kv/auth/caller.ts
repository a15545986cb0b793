/**
 * A caller identifies who makes a call. The embedding application is trusted and has no caller. A
 * batch carries the callers of its commands so that every member can authorize them at apply time.
 * The callers follow the commands, run-length encoded:
 *
 *   u32 commands | u32 bytes | the caller as JSON, or no bytes for the application
 */
import { ByteWriter, mapKeyToBytes, mapKey, wordAt } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { AUTH_NAME_LENGTH_MAX, USER_ROLES_MAX } from "../../limits.ts";
import { TOKEN_ID_LENGTH } from "../limit-checks.ts";
import { asciiJson, isListOf, parseAsciiJson } from "../../ascii-json.ts";

/** Maximum number of decoded callers that the state machine caches. The cache is cleared when it is full. */
const CALLER_CACHE_ENTRIES_MAX = 4_096;

/** Identifies a token of an external issuer. Both times are in seconds since 1970. */
export type IssuerToken = readonly [id: string, issuedAt: number, expiresAt: number];

/** A caller's user name and the other attributes that affect authorization. */
export interface CallerAttributes {
  /** Empty if the caller is unauthenticated. */
  readonly user: string;
  /** For a token, the auth revision at authentication. A later password change invalidates the token. */
  readonly revision?: number | undefined;
  /** For a token issued by this cluster, the ID by which it can be revoked. */
  readonly token?: string | undefined;
  /** For a token from an external issuer, the fields needed to revoke it. */
  readonly issuerToken?: IssuerToken | undefined;
  /** Roles granted by an external issuer. If set, `user` is just a name, not a user in the auth store. */
  readonly roles?: readonly string[] | undefined;
  /** Ignores the root role for this caller. */
  readonly withoutRoot?: boolean | undefined;
  /** Authorizes the caller even while auth is disabled, as engine.as() requires. */
  readonly alwaysAuthorize?: boolean | undefined;
}

export interface Caller extends CallerAttributes {
  /** The caller's encoding in a batch. Equal callers have equal encodings. */
  readonly text: string;
  /** The call's source address, if audit logging is enabled. Not included in the batch. */
  readonly address?: string;
}

const WITHOUT_ROOT = 1;
const ALWAYS_AUTHORIZE = 2;
const RUN_HEADER_BYTES = 8;

/**
 * Creates a caller. Members reject its writes if a name is longer than AUTH_NAME_LENGTH_MAX or it has
 * more than USER_ROLES_MAX roles.
 */
export function createCaller(attributes: CallerAttributes): Caller {
  const { user, revision, token, issuerToken, roles, withoutRoot = false, alwaysAuthorize = false } = attributes;
  const flags = (withoutRoot ? WITHOUT_ROOT : 0) | (alwaysAuthorize ? ALWAYS_AUTHORIZE : 0);
  const rolesOrToken = roles ?? token;
  const optional =
    issuerToken !== undefined ? [rolesOrToken ?? null, issuerToken] : rolesOrToken === undefined ? [] : [rolesOrToken];
  const text = asciiJson([user, flags, revision ?? -1, ...optional]);
  return { user, revision, token, issuerToken, roles, withoutRoot, alwaysAuthorize, text };
}

/** An unauthenticated client of the server. */
export const ANONYMOUS: Caller = createCaller({ user: "" });
/** A client with an invalid token. Every real auth revision is greater than 0. */
export const BAD_TOKEN: Caller = createCaller({ user: "", revision: 0 });
/** Stands in for a caller that cannot be decoded. It is denied everything, even with auth disabled. */
const MALFORMED_CALLER: Caller = createCaller({ user: "", revision: 0, alwaysAuthorize: true });

export function isAuthName(name: unknown): name is string {
  return typeof name === "string" && name.length > 0 && name.length <= AUTH_NAME_LENGTH_MAX;
}

export function isTokenId(id: unknown): id is string {
  return typeof id === "string" && id.length === TOKEN_ID_LENGTH;
}

export function isIssuerToken(token: unknown): token is IssuerToken {
  return Array.isArray(token) && token.length === 3 && isTokenId(token[0]) && isCount(token[1]) && isCount(token[2]);
}

/**
 * Returns the caller's user name in the auth store, or undefined for the application and for users
 * of external issuers.
 */
export function localUserOf(caller: Caller | undefined): string | undefined {
  return caller === undefined || caller.user === "" || caller.roles !== undefined ? undefined : caller.user;
}

/** A principal that matches no caller, assigned to the sessions of a deleted user. */
export const NO_PRINCIPAL = "-";

/**
 * Returns the caller's principal: the identity that its sessions, leases and scans belong to. A name from an external issuer
 * or a certificate can collide with a user in the auth store who has different permissions, so a one-letter prefix
 * distinguishes them.
 */
export function principalOf(caller: CallerAttributes | undefined): string {
  if (caller?.roles !== undefined) return `o${caller.user}`;
  return caller === undefined || caller.user === "" ? "" : `${caller.withoutRoot === true ? "w" : "a"}${caller.user}`;
}

export function isPrincipal(principal: unknown): principal is string {
  return typeof principal === "string" && principal.length > 0 && principal.length <= AUTH_NAME_LENGTH_MAX + 1;
}

function parseCaller(text: string): Caller {
  const parsed = parseAsciiJson(text);
  const [user, flags, revision, rolesOrToken, issuerToken] = Array.isArray(parsed) ? (parsed as unknown[]) : [];
  if (!(user === "" || isAuthName(user)) || !isCount(flags) || !(revision === -1 || isCount(revision))) return MALFORMED_CALLER;
  const token = isTokenId(rolesOrToken) ? rolesOrToken : undefined;
  const roles = token === undefined && (rolesOrToken !== null || issuerToken === undefined) ? rolesOrToken : undefined;
  if (issuerToken !== undefined && !isIssuerToken(issuerToken)) return MALFORMED_CALLER;
  if (roles !== undefined && !isListOf(roles, USER_ROLES_MAX, isAuthName)) return MALFORMED_CALLER;
  return createCaller({
    user,
    revision: revision === -1 ? undefined : revision,
    token,
    issuerToken,
    roles,
    withoutRoot: (flags & WITHOUT_ROOT) !== 0,
    alwaysAuthorize: (flags & ALWAYS_AUTHORIZE) !== 0,
  });
}

/** Collects the callers of one batch. */
export class CallerRuns {
  readonly #writer = new ByteWriter(64);
  #text = "";
  #runOffset = -1;
  #runFirstCommand = 0;
  #commands = 0;

  get bytes(): number {
    return this.#writer.length;
  }

  /**
   * Attributes commands `from` (0-based, inclusive) to `end` (exclusive) to `caller`. Any commands
   * skipped before them belong to the application.
   */
  add(caller: Caller, from: number, end: number): void {
    this.#extend("", from);
    this.#extend(caller.text, end);
  }

  /** Returns the encoded runs for a batch with the given number of commands. */
  finish(commands: number): Uint8Array {
    this.#extend("", commands);
    return this.#writer.written();
  }

  #extend(text: string, end: number): void {
    if (end <= this.#commands) return;
    const writer = this.#writer;
    if (this.#runOffset < 0 || text !== this.#text) {
      this.#text = text;
      this.#runOffset = writer.length;
      this.#runFirstCommand = this.#commands;
      writer.u32(0);
      writer.bytes(mapKeyToBytes(text));
    }
    this.#commands = end;
    writer.setU32(this.#runOffset, end - this.#runFirstCommand);
  }
}

/** Decodes the callers of successive batches. The input is untrusted. */
export class CallerReader {
  readonly #cache = new Map<string, Caller>();
  #runs: Uint8Array | undefined = undefined;
  #at = 0;
  #remaining = 0;
  #caller: Caller | undefined = undefined;

  /** If `runs` is undefined, all commands belong to the application. */
  open(runs: Uint8Array | undefined): void {
    this.#runs = runs;
    this.#at = 0;
    this.#remaining = 0;
  }

  /** Returns the caller of the next command, or undefined for the application. */
  next(): Caller | undefined {
    const runs = this.#runs;
    if (runs === undefined) return undefined;
    if (this.#remaining === 0) this.#readRun(runs);
    this.#remaining--;
    return this.#caller;
  }

  #readRun(runs: Uint8Array): void {
    const from = this.#at + RUN_HEADER_BYTES;
    const commands = from > runs.length ? 0 : wordAt(runs, this.#at);
    const end = commands === 0 ? Number.POSITIVE_INFINITY : from + wordAt(runs, this.#at + 4);
    if (end > runs.length) {
      this.#remaining = Number.POSITIVE_INFINITY;
      this.#caller = MALFORMED_CALLER;
      return;
    }
    this.#at = end;
    this.#remaining = commands;
    this.#caller = end === from ? undefined : this.#getCaller(mapKey(runs.subarray(from, end)));
  }

  #getCaller(text: string): Caller {
    let caller = this.#cache.get(text);
    if (caller !== undefined) return caller;
    caller = parseCaller(text);
    if (this.#cache.size >= CALLER_CACHE_ENTRIES_MAX) this.#cache.clear();
    if (caller.text === text && text.length <= 4 * AUTH_NAME_LENGTH_MAX) this.#cache.set(text, caller);
    return caller;
  }
}
