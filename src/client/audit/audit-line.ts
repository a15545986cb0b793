/**
 * Defines the events of the audit log, and makes a line of each. An event has no place for a
 * value, a password, a token or the text of an error. So none of them can reach a line.
 */
import { dateOf } from "../../host/clock.ts";
import { decodeText } from "../../host/text.ts";
import type { AuditOutcome, AuditRule } from "./audit-options.ts";

/** A line has at most this many keys, and of each key and each name this many bytes. */
const KEYS_MAX = 16;
export const AUDIT_KEY_BYTES_MAX = 256;
const NAME_LENGTH_MAX = 256;

/**
 * A key, or with `end` the keys from `key` up to it. An end of one zero byte means no end. Both have
 * one character for each byte.
 */
export interface AuditKey {
  readonly key: string;
  readonly end?: string | undefined;
}

/** One call. */
export interface AuditEvent {
  /** It is undefined for the application, and for a client that has not said who it is. */
  readonly user: string | undefined;
  /** It is undefined for calls from within the process. */
  readonly address: string | undefined;
  readonly operation: string;
  readonly keys?: readonly AuditKey[] | undefined;
  /** Names what the call is about besides keys, such as a user, a role, a lease or a member. */
  readonly about?: Readonly<Record<string, string>> | undefined;
  /** The revision of the data after the change. */
  readonly revision?: number | undefined;
  readonly outcome: AuditOutcome;
  /** The code of the error. */
  readonly code?: string | undefined;
}

/**
 * Returns the line of an event, with its newline. `head` is the result of lineHeadOf(). The text is
 * joined by hand, because JSON.stringify() of a whole object takes several times as long.
 */
export function lineOf(head: string, event: AuditEvent): string {
  const { user, address, operation, keys = [], about, revision, outcome, code } = event;
  let line = head + textField("user", user) + textField("address", address) + textField("operation", operation);
  if (keys.length > 0) line += `,"keys":[${keys.slice(0, KEYS_MAX).map(shownKey).join(",")}]`;
  if (keys.length > KEYS_MAX) line += `,"moreKeys":${keys.length - KEYS_MAX}`;
  if (about !== undefined) {
    const fields = Object.entries(about).map(([name, text]) => textField(name, text));
    line += `,"about":{${fields.join("").slice(1)}}`;
  }
  if (revision !== undefined) line += `,"revision":${revision}`;
  return `${line},"outcome":"${outcome}"${textField("code", code)}}\n`;
}

/** Returns the text with which every line begins: its brace, its time and its member. */
export function lineHeadOf(wallMs: number, member: string): string {
  return `{"time":"${dateOf(wallMs).toISOString()}"${textField("member", member)}`;
}

/** Returns a field with a comma before it. `name` must need no escaping. */
function textField(name: string, text: string | undefined): string {
  return text === undefined ? "" : `,"${name}":${JSON.stringify(text.slice(0, NAME_LENGTH_MAX))}`;
}

function shownKey({ key, end }: AuditKey): string {
  const isCut = key.length > AUDIT_KEY_BYTES_MAX || (end?.length ?? 0) > AUDIT_KEY_BYTES_MAX;
  return `{${shownPart("key", key)}${end === undefined ? "" : `,${shownPart("end", end)}`}${isCut ? ',"cut":true' : ""}}`;
}

function shownPart(name: string, whole: string): string {
  const part = whole.slice(0, AUDIT_KEY_BYTES_MAX);
  const text = /[\x80-\xff]/.test(part) ? decodeText(Buffer.from(part, "latin1")) : part;
  return text === undefined ? `"${name}Base64":"${btoa(part)}"` : `"${name}":${JSON.stringify(text)}`;
}

/** Returns a function that tells whether one of the rules leaves an event out. */
export function createOmission(rules: readonly AuditRule[]): (event: AuditEvent) => boolean {
  const prepared = rules.map((rule) => ({
    ...rule,
    prefixes: rule.prefixes?.map((prefix) => Buffer.from(prefix).toString("latin1")),
  }));
  return ({ user, operation, outcome, keys = [] }) =>
    prepared.some(
      ({ users, operations, outcomes, prefixes }) =>
        (users === undefined || (user !== undefined && users.includes(user))) &&
        (operations?.includes(operation) ?? true) &&
        (outcomes?.includes(outcome) ?? true) &&
        (prefixes === undefined || (keys.length > 0 && keys.every((key) => prefixes.some((prefix) => isWithin(key, prefix))))),
    );
}

function isWithin({ key, end }: AuditKey, prefix: string): boolean {
  if (!key.startsWith(prefix)) return false;
  if (end === undefined || end.startsWith(prefix)) return true;
  // The first key behind the prefix is also an end within it. UTF-8 has no byte 255.
  return end === prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
}
