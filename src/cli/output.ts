/** Formats bytes, key-values, tables, sizes and progress for output. command.ts selects the output format. */
import type { KeyMeta } from "../client/kv.ts";
import { decodeText } from "../host/text.ts";
import { DAY_MS, HOUR_MS } from "../host/time/time-units.ts";
import type { ProcessIo } from "./command.ts";

const PROGRESS_BAR_WIDTH = 30;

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
export const jsonBytes = (bytes: Uint8Array): unknown => decodeText(bytes) ?? { base64: bytes.toBase64() };

/** Formats a key that may already be text for JSON. */
export const jsonKey = (key: string | Uint8Array): unknown => (typeof key === "string" ? key : jsonBytes(key));

/** Formats a key and its value as etcdctl does, one per line. */
export const formatPair = (key: Uint8Array, value: Uint8Array): string => `${formatBytes(key)}\n${formatBytes(value)}\n`;

export const joinLines = (lines: readonly string[]): string => lines.map((line) => `${line}\n`).join("");

/** Returns a count with its noun, such as "1 job" or "2 jobs". */
export const formatCountOf = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** Returns the name of a queue, a limiter or the like, followed by its namespace if it has one. */
export const formatNameInNamespace = ({ name, namespace }: Readonly<Record<"name" | "namespace", string>>): string =>
  namespace === "" ? name : `${name} (in ${namespace})`;

export function jsonKeyValue(
  kv: Omit<KeyMeta, "key" | "keyBytes"> & { readonly keyBytes: Uint8Array; readonly value?: Uint8Array },
): object {
  const { keyBytes, value, createRevision, modRevision, version, lease } = kv;
  return { key: jsonBytes(keyBytes), value: value && jsonBytes(value), createRevision, modRevision, version, lease };
}

type Cell = string | number;

/** Formats rows as columns separated by two spaces. The first row is the header. */
export function formatTable(cells: readonly (readonly Cell[])[]): string {
  const rows = cells.map((row) => row.map(String));
  const widths: number[] = [];
  for (const row of rows) for (const [i, cell] of row.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  const lines = rows.map((row) => row.map((cell, i) => cell.padEnd(i === row.length - 1 ? 0 : widths[i]!)).join("  "));
  return lines.map((line) => `${line.trimEnd()}\n`).join("");
}

/** Like formatTable(), for cells that users control. */
export function formatRows(rows: readonly (readonly Cell[])[]): string {
  return formatTable(rows.map((row) => row.map((cell) => escapeControlChars(formatCell(String(cell))))));
}

/** Like formatRows(), with a row for each item. `columns` maps each heading to its cell, which is empty if undefined. */
export function formatColumns<T>(items: readonly T[], columns: Readonly<Record<string, (item: T) => Cell | undefined>>): string {
  return formatRows([Object.keys(columns), ...items.map((item) => Object.values(columns).map((cellOf) => cellOf(item) ?? ""))]);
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

/** Runs `work` with a callback that draws a bar on standard error, if that is a terminal. */
export async function withProgressBar<T>(
  label: string,
  io: ProcessIo,
  work: (onProgress: (progress: { readonly doneBytes: number; readonly totalBytes: number }) => void) => Promise<T>,
): Promise<T> {
  let shown: number | undefined;
  try {
    return await work(({ doneBytes, totalBytes }) => {
      const percent = Math.min(100, Math.floor((100 * doneBytes) / Math.max(1, totalBytes)));
      if (io.redrawStderr === undefined || percent === shown) return;
      shown = percent;
      const bar = "#".repeat(Math.floor((PROGRESS_BAR_WIDTH * percent) / 100)).padEnd(PROGRESS_BAR_WIDTH, "-");
      io.redrawStderr(`${label} [${bar}] ${percent}% of ${formatSize(totalBytes)}`);
    });
  } finally {
    if (shown !== undefined) io.printStderr("");
  }
}
