/** Formats bytes, key-values, tables and sizes for output. command.ts selects the output format. */
import type { KeyValue } from "../client/kv.ts";
import { decodeText } from "../host/text.ts";
import type { ProtoMessage } from "../wire/schema/messages.ts";
import { DAY_MS, HOUR_MS } from "../host/time-units.ts";

type KeyValueMessage = ProtoMessage<"mvccpb.KeyValue">;

/** Formats bytes for display: text as is, and anything else as 0x-prefixed hex. */
export const formatBytes = (bytes: Uint8Array): string => decodeText(bytes) ?? `0x${Buffer.from(bytes).toString("hex")}`;

/**
 * Escapes control characters, which on a terminal could move the cursor, ring the bell or inject
 * commands.
 */
export const escapeControlChars = (text: string): string =>
  // oxlint-disable-next-line no-control-regex -- matching them is the purpose
  text.replaceAll(
    /[\u0000-\u0008\u000B-\u001F\u007F-\u009F]/g,
    (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );

/** Formats bytes for JSON: a string for text, and { base64 } for anything else. */
export const jsonBytes = (bytes: Uint8Array): unknown => decodeText(bytes) ?? { base64: Buffer.from(bytes).toString("base64") };

/** Formats a key that may already be text for JSON. */
export const jsonKey = (key: string | Uint8Array): unknown => (typeof key === "string" ? key : jsonBytes(key));

const NO_LEASE = "0000000000000000";

/** Returns one key-value as JSON. */
export function kvToJson(kv: KeyValueMessage, withValue: boolean): Record<string, unknown> {
  return {
    key: jsonBytes(kv.key),
    ...(withValue ? { value: jsonBytes(kv.value) } : {}),
    createRevision: kv.create_revision,
    modRevision: kv.mod_revision,
    version: kv.version,
    ...(kv.lease === NO_LEASE ? {} : { lease: kv.lease }),
  };
}

/** Returns a key-value of connect() as JSON. */
export function jsonKeyValue({
  keyBytes: key,
  value,
  createRevision,
  modRevision,
  version,
  lease = NO_LEASE,
}: KeyValue): Record<string, unknown> {
  return kvToJson({ key, value, create_revision: createRevision, mod_revision: modRevision, version, lease }, true);
}

/** Formats rows as columns separated by two spaces. The first row is the header. */
export function formatTable(rows: readonly (readonly string[])[]): string {
  const widths: number[] = [];
  for (const row of rows) for (const [i, cell] of row.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  const lines = rows.map((row) => row.map((cell, i) => cell.padEnd(i === row.length - 1 ? 0 : widths[i]!)).join("  "));
  return lines.map((line) => `${line.trimEnd()}\n`).join("");
}

/** Returns a size such as "1.5 MiB" or "12 KiB". */
export function formatSize(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let value = bytes;
  let unit = 0;
  for (; value >= 1024 && unit < units.length - 1; unit += 1) value /= 1024;
  return `${value >= 100 || unit === 0 ? Math.round(value) : value.toPrecision(3)} ${units[unit] ?? ""}`;
}

/** Formats a key or text for a table. Multi-line text is quoted, so that it cannot forge a row. */
export function formatCell(cell: string | Uint8Array): string {
  const text = typeof cell === "string" ? cell : formatBytes(cell);
  return /[\n\r]/.test(text) ? JSON.stringify(text) : text;
}

/** Returns a duration such as "40 s" or "3 h", in the largest unit of which it has at least two. */
export function formatAge(ms: number): string {
  const units = [
    ["d", DAY_MS],
    ["h", HOUR_MS],
    ["min", 60_000],
  ] as const;
  const [unit, unitMs] = units.find(([, each]) => ms >= 2 * each) ?? ["s", 1_000];
  return `${Math.round(ms / unitMs)} ${unit}`;
}

/** Returns how long ago a time was, or "-" if it is unknown. */
export function formatAgeOf(time: Date | undefined): string {
  return time === undefined ? "-" : formatAge(Math.max(0, Date.now() - time.getTime()));
}
