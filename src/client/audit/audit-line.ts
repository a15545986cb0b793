/**
 * What the audit log is told of a call, and the line that it makes of that. An event has no place
 * for a value, a password, a token or the text of an error. So none of them can reach a line.
 */
import { dateOf } from "../../host/clock.ts";
import { decodeText } from "../../host/text.ts";
import type { AuditOutcome, AuditRule } from "./audit-options.ts";

/** A line has at most this many keys, and of each key and each name this many bytes. */
const KEYS_MAX = 16;
export const AUDIT_KEY_BYTES_MAX = 256;
const NAME_LENGTH_MAX = 256;

/** A key, or with `end` the keys from `key` up to it. An end of one zero byte means no end. */
export interface AuditKey {
  readonly key: Uint8Array;
  readonly end?: Uint8Array | undefined;
}

/** One call. */
export interface AuditEvent {
  /** It is undefined for the application, and for a client that has not said who it is. */
  readonly user: string | undefined;
  /** It is undefined for calls from within the process. */
  readonly address: string | undefined;
  readonly operation: string;
  readonly keys?: readonly AuditKey[] | undefined;
  /** What the call is about besides keys, such as a user, a role, a lease or a member. */
  readonly about?: Readonly<Record<string, string>> | undefined;
  /** The revision of the data after the change. */
  readonly revision?: number | undefined;
  readonly outcome: AuditOutcome;
  /** The code of the error. */
  readonly code?: string | undefined;
}

/** Returns the line of an event, with its newline. `head` is the result of lineHeadOf(). */
export function lineOf(head: object, event: AuditEvent): string {
  const { user, address, operation, keys = [], about, revision, outcome, code } = event;
  const line = {
    ...head,
    user: user?.slice(0, NAME_LENGTH_MAX),
    address,
    operation,
    keys: keys.length === 0 ? undefined : keys.slice(0, KEYS_MAX).map(shownKey),
    moreKeys: keys.length > KEYS_MAX ? keys.length - KEYS_MAX : undefined,
    about: about && Object.fromEntries(Object.entries(about).map(([name, text]) => [name, text.slice(0, NAME_LENGTH_MAX)])),
    revision,
    outcome,
    code,
  };
  return `${JSON.stringify(line)}\n`;
}

/** Returns the fields with which every line begins. */
export function lineHeadOf(wallMs: number, member: string): object {
  return { time: dateOf(wallMs).toISOString(), member };
}

function shownKey({ key, end }: AuditKey): object {
  const isCut = key.length > AUDIT_KEY_BYTES_MAX || (end?.length ?? 0) > AUDIT_KEY_BYTES_MAX;
  return { ...shownPart("key", key), ...(end === undefined ? {} : shownPart("end", end)), ...(isCut ? { cut: true } : {}) };
}

function shownPart(name: string, whole: Uint8Array): object {
  const bytes = whole.subarray(0, AUDIT_KEY_BYTES_MAX);
  const text = decodeText(bytes);
  return text === undefined ? { [`${name}Base64`]: Buffer.from(bytes).toString("base64") } : { [name]: text };
}

/** Returns a function that tells whether one of the rules leaves an event out. */
export function createOmission(rules: readonly AuditRule[]): (event: AuditEvent) => boolean {
  const prepared = rules.map((rule) => ({ ...rule, prefixes: rule.prefixes?.map((prefix) => Buffer.from(prefix)) }));
  return ({ user, operation, outcome, keys = [] }) =>
    prepared.some(
      ({ users, operations, outcomes, prefixes }) =>
        (users === undefined || (user !== undefined && users.includes(user))) &&
        (operations?.includes(operation) ?? true) &&
        (outcomes?.includes(outcome) ?? true) &&
        (prefixes === undefined || (keys.length > 0 && keys.every((key) => prefixes.some((prefix) => isWithin(key, prefix))))),
    );
}

function isWithin({ key, end }: AuditKey, prefix: Buffer): boolean {
  const begins = (bytes: Uint8Array): boolean => prefix.equals(bytes.subarray(0, prefix.length));
  if (!begins(key)) return false;
  if (end === undefined || begins(end)) return true;
  // The first key behind the prefix is also an end within it. UTF-8 has no byte 255.
  return end.length === prefix.length && end.every((byte, i) => byte === prefix[i]! + Number(i === end.length - 1));
}
