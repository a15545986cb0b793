/**
 * Defines audit events and formats them as lines. An event has no field for a value, password,
 * token or error message, so none of these can leak into the log.
 */
import { dateOf } from "../../host/time/clock.ts";
import { decodeText } from "../../host/text.ts";
import type { AuditOutcome, AuditRule } from "../../options/audit-options.ts";
import { AUDIT_KEY_BYTES_MAX } from "../limits.ts";

/** Maximum number of keys listed in one line, which bounds its size. The rest are only counted. */
const AUDIT_LINE_KEYS_MAX = 16;
/** Text fields such as user names and addresses are truncated to this length, because they may be untrusted input. */
const AUDIT_NAME_LENGTH_MAX = 256;

/**
 * A key, or the range from `key` up to `end`. An `end` of a single zero byte means unbounded. Both
 * are byte strings.
 */
export interface AuditKey {
  readonly key: string;
  readonly end?: string | undefined;
}

/** One audited call. */
export interface AuditEvent {
  /** Undefined for the application and for unauthenticated clients. */
  readonly user: string | undefined;
  /** Undefined for in-process calls. */
  readonly address: string | undefined;
  readonly operation: string;
  readonly keys?: readonly AuditKey[] | undefined;
  /** Subjects of the call other than keys, such as a user, role, lease or member. */
  readonly about?: Readonly<Record<string, string>> | undefined;
  /** The store revision after the change. */
  readonly revision?: number | undefined;
  readonly outcome: AuditOutcome;
  readonly code?: string | undefined;
}

/**
 * Formats an event as a newline-terminated line. `prefix` comes from formatAuditPrefix(). The JSON is
 * concatenated by hand because JSON.stringify() on a whole object is several times slower.
 */
export function formatAuditLine(prefix: string, event: AuditEvent): string {
  const { user, address, operation, keys = [], about, revision, outcome, code } = event;
  let line = prefix + textField("user", user) + textField("address", address) + textField("operation", operation);
  if (keys.length > 0) line += `,"keys":[${keys.slice(0, AUDIT_LINE_KEYS_MAX).map(formatKey).join(",")}]`;
  if (keys.length > AUDIT_LINE_KEYS_MAX) line += `,"moreKeys":${keys.length - AUDIT_LINE_KEYS_MAX}`;
  if (about !== undefined) {
    const fields = Object.entries(about).map(([name, text]) => textField(name, text));
    line += `,"about":{${fields.join("").slice(1)}}`;
  }
  if (revision !== undefined) line += `,"revision":${revision}`;
  return `${line},"outcome":"${outcome}"${textField("code", code)}}\n`;
}

/** Returns the prefix of every line: the opening brace, time and member. */
export function formatAuditPrefix(wallMs: number, member: string): string {
  return `{"time":"${dateOf(wallMs).toISOString()}"${textField("member", member)}`;
}

/** Formats a field with a leading comma. `name` must not need escaping. */
function textField(name: string, text: string | undefined): string {
  return text === undefined ? "" : `,"${name}":${JSON.stringify(text.slice(0, AUDIT_NAME_LENGTH_MAX))}`;
}

function formatKey({ key, end }: AuditKey): string {
  const isTruncated = key.length > AUDIT_KEY_BYTES_MAX || (end?.length ?? 0) > AUDIT_KEY_BYTES_MAX;
  const endField = end === undefined ? "" : `,${formatKeyField("end", end)}`;
  return `{${formatKeyField("key", key)}${endField}${isTruncated ? ',"cut":true' : ""}}`;
}

function formatKeyField(name: string, bytes: string): string {
  const truncated = bytes.slice(0, AUDIT_KEY_BYTES_MAX);
  const text = /[\x80-\xff]/.test(truncated) ? decodeText(Buffer.from(truncated, "latin1")) : truncated;
  return text === undefined ? `"${name}Base64":"${btoa(truncated)}"` : `"${name}":${JSON.stringify(text)}`;
}

/** Returns a predicate for whether any of the rules omits an event. */
export function createOmitFilter(rules: readonly AuditRule[]): (event: AuditEvent) => boolean {
  const encodedRules = rules.map((rule) => ({
    ...rule,
    prefixes: rule.prefixes?.map((prefix) => Buffer.from(prefix).toString("latin1")),
  }));
  return ({ user, operation, outcome, keys = [] }) =>
    encodedRules.some(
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
  // The prefix's own range end also counts as within it. UTF-8 never contains byte 255.
  return end === prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
}
