/**
 * A caller says who makes a call. The application that embeds the engine is trusted, and has none.
 * A batch names the callers of its commands, so that every member can judge them when it applies
 * the batch. They stand behind the commands, as runs of commands that have the same caller:
 *
 *   u32 commands | u32 bytes | the caller as JSON, or no bytes for the application
 */
import { ByteWriter, bytesOfMapKey, mapKey } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { NAME_LENGTH_MAX, TOKEN_ID_LENGTH, USER_ROLES_MAX } from "../limits.ts";
import { asciiJson, isListOf, parseAsciiJson } from "./ascii-json.ts";

/** Describes a caller: its user, and what else counts when it is judged. */
export interface CallerFacts {
  /** It is empty if nobody has logged in. */
  readonly user: string;
  /** For a token: the revision of the accounts at the login. A later password makes the token bad. */
  readonly revision?: number | undefined;
  /** For a token of this cluster: its id, by which it can be revoked. */
  readonly token?: string | undefined;
  /** The roles that an outside issuer has given. Then `user` is only a name, and no account. */
  readonly roles?: readonly string[] | undefined;
  /** The role root does not count for this caller. */
  readonly withoutRoot?: boolean | undefined;
  /** The caller is judged while auth is off, too. So it is with engine.as(). */
  readonly isAlwaysJudged?: boolean | undefined;
}

export interface Caller extends CallerFacts {
  /** The caller as it stands in a batch. Equal callers have equal texts. */
  readonly text: string;
  /** Where the call comes from, if there is an audit log. It does not go into the batch. */
  readonly address?: string;
}

const WITHOUT_ROOT = 1;
const ALWAYS_JUDGED = 2;
const RUN_HEADER_BYTES = 8;
/** So many callers stay unpacked. Then all are forgotten. */
const KNOWN_CALLERS_MAX = 4_096;

/**
 * Makes a caller. Members refuse its writes if a name is longer than NAME_LENGTH_MAX, or if it has
 * more than USER_ROLES_MAX roles.
 */
export function createCaller({ user, revision, token, roles, withoutRoot = false, isAlwaysJudged = false }: CallerFacts): Caller {
  const flags = (withoutRoot ? WITHOUT_ROOT : 0) | (isAlwaysJudged ? ALWAYS_JUDGED : 0);
  const last = roles ?? token;
  const text = asciiJson([user, flags, revision ?? -1, ...(last === undefined ? [] : [last])]);
  return { user, revision, token, roles, withoutRoot, isAlwaysJudged, text };
}

/** A client of the server that has not logged in. */
export const ANONYMOUS: Caller = createCaller({ user: "" });
/** A client whose token is not valid. No revision of the accounts is as low as 0. */
export const BAD_TOKEN: Caller = createCaller({ user: "", revision: 0 });
/** This stands in for bytes that are no caller. It may do nothing, whether auth is on or off. */
const UNREADABLE: Caller = createCaller({ user: "", revision: 0, isAlwaysJudged: true });

export function isAccountName(name: unknown): name is string {
  return typeof name === "string" && name.length > 0 && name.length <= NAME_LENGTH_MAX;
}

export function isTokenId(id: unknown): id is string {
  return typeof id === "string" && id.length === TOKEN_ID_LENGTH;
}

/** Returns the name of the caller's account. The application and the users of outside issuers have none. */
export function accountOf(caller: Caller | undefined): string | undefined {
  return caller === undefined || caller.user === "" || caller.roles !== undefined ? undefined : caller.user;
}

/** No caller is this owner. The sessions of a deleted user get it. */
export const NO_OWNER = "-";

/**
 * Returns the caller as the owner of a session. An outside issuer or a certificate may give a name
 * that an account has too, but with other rights. So a letter before the name tells them apart.
 */
export function sessionOwnerOf(caller: CallerFacts | undefined): string {
  if (caller?.roles !== undefined) return `o${caller.user}`;
  return caller === undefined || caller.user === "" ? "" : `${caller.withoutRoot === true ? "w" : "a"}${caller.user}`;
}

export function isSessionOwner(owner: unknown): owner is string {
  return typeof owner === "string" && owner.length > 0 && owner.length <= NAME_LENGTH_MAX + 1;
}

function parseCaller(text: string): Caller {
  const parsed = parseAsciiJson(text);
  const [user, flags, revision, last] = Array.isArray(parsed) ? (parsed as unknown[]) : [];
  if (!(user === "" || isAccountName(user)) || !isCount(flags) || !(revision === -1 || isCount(revision))) return UNREADABLE;
  const token = isTokenId(last) ? last : undefined;
  const roles = token === undefined ? last : undefined;
  if (roles !== undefined && !isListOf(roles, USER_ROLES_MAX, isAccountName)) return UNREADABLE;
  return createCaller({
    user,
    revision: revision === -1 ? undefined : revision,
    token,
    roles,
    withoutRoot: (flags & WITHOUT_ROOT) !== 0,
    isAlwaysJudged: (flags & ALWAYS_JUDGED) !== 0,
  });
}

/** Collects the callers of one batch. */
export class CallerRuns {
  readonly #writer = new ByteWriter(64);
  #text = "";
  #runAt = -1;
  #runFrom = 0;
  #commands = 0;

  get bytes(): number {
    return this.#writer.length;
  }

  /**
   * Says that `caller` has made the commands from `from` up to `end`, counted from 0. Commands that
   * were left out before them are the application's.
   */
  add(caller: Caller, from: number, end: number): void {
    this.#extend("", from);
    this.#extend(caller.text, end);
  }

  /** Returns the runs of a batch of so many commands. */
  finish(commands: number): Uint8Array {
    this.#extend("", commands);
    return this.#writer.written();
  }

  #extend(text: string, end: number): void {
    if (end <= this.#commands) return;
    const writer = this.#writer;
    if (this.#runAt < 0 || text !== this.#text) {
      this.#text = text;
      this.#runAt = writer.length;
      this.#runFrom = this.#commands;
      writer.u32(0);
      writer.u32(text.length);
      writer.raw(bytesOfMapKey(text));
    }
    this.#commands = end;
    writer.setU32(this.#runAt, end - this.#runFrom);
  }
}

/** Reads the callers of one batch after another. The bytes are not trusted. */
export class CallerReader {
  readonly #known = new Map<string, Caller>();
  #runs: Uint8Array | undefined = undefined;
  #at = 0;
  #left = 0;
  #caller: Caller | undefined = undefined;

  /** Without runs, all commands are the application's. */
  open(runs: Uint8Array | undefined): void {
    this.#runs = runs;
    this.#at = 0;
    this.#left = 0;
  }

  /** Returns the caller of the next command, or undefined for the application. */
  next(): Caller | undefined {
    const runs = this.#runs;
    if (runs === undefined) return undefined;
    if (this.#left === 0) this.#readRun(runs);
    this.#left--;
    return this.#caller;
  }

  #readRun(runs: Uint8Array): void {
    const from = this.#at + RUN_HEADER_BYTES;
    const commands = from > runs.length ? 0 : wordAt(runs, this.#at);
    const end = commands === 0 ? Number.POSITIVE_INFINITY : from + wordAt(runs, this.#at + 4);
    if (end > runs.length) {
      this.#left = Number.POSITIVE_INFINITY;
      this.#caller = UNREADABLE;
      return;
    }
    this.#at = end;
    this.#left = commands;
    this.#caller = end === from ? undefined : this.#callerOf(mapKey(runs.subarray(from, end)));
  }

  #callerOf(text: string): Caller {
    let caller = this.#known.get(text);
    if (caller !== undefined) return caller;
    caller = parseCaller(text);
    if (this.#known.size >= KNOWN_CALLERS_MAX) this.#known.clear();
    if (caller.text === text && text.length <= 4 * NAME_LENGTH_MAX) this.#known.set(text, caller);
    return caller;
  }
}

function wordAt(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}
