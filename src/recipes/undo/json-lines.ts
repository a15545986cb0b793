/** Exports and imports keys as JSON lines. Text is a JSON string, and any other bytes are { base64 }, as in the CLI's output. */
import type { KeyRange } from "../../client/kv.ts";
import type { ExportOptions, ImportOptions, ImportResult, SourceKeyValue } from "../../client/undo.ts";
import { checkFlag, checkOptions } from "../../client/validation.ts";
import { equalBytes, mapKey } from "../../core/bytes.ts";
import { invalidArgument } from "../../errors.ts";
import { decodeJson, decodeText, encodeText } from "../../host/text.ts";
import { IMPORT_LINE_BYTES_MAX, UNDO_TXN_BYTES_MAX, UNDO_TXN_KEYS_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";
import { findSkipReason, writeGuarded, type GuardedWrite } from "./guarded-writes.ts";

const KNOWN_EXPORT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "revision"]);
const KNOWN_IMPORT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "overwrite", "dryRun"]);
const NEWLINE = 10;

type Chunks = AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>;

export async function* exportLines(scope: Scope, range: KeyRange, options: ExportOptions = {}): AsyncGenerator<string> {
  checkOptions(options, KNOWN_EXPORT, "options");
  for await (const { keyBytes, value, lease } of scope.client.scan(range, options))
    yield `${JSON.stringify({ key: encodeField(keyBytes), value: encodeField(value), lease })}\n`;
}

export async function importLines(scope: Scope, chunks: Chunks, options: ImportOptions = {}): Promise<ImportResult> {
  checkOptions(options, KNOWN_IMPORT, "options");
  const { overwrite, dryRun, ...call } = options;
  checkFlag(overwrite, "overwrite");
  checkFlag(dryRun, "dryRun");
  if (!(Symbol.asyncIterator in Object(chunks) || Symbol.iterator in Object(chunks)))
    throw invalidArgument("lines", "must be a string, or a stream or an iterable of strings or bytes");
  const result = { created: 0, updated: 0, unchanged: 0, conflicts: 0, skipped: 0 };
  for await (const group of readGroups(typeof chunks === "string" || chunks instanceof Uint8Array ? [chunks] : chunks)) {
    const existing = await Promise.all(group.map(({ key }) => scope.client.get(key, call)));
    const writes: GuardedWrite[] = [];
    for (const [at, kv] of group.entries()) {
      const now = existing[at];
      if (findSkipReason(kv.key, kv, now) !== undefined) result.skipped++;
      else if (now !== undefined && equalBytes(now.value, kv.value)) result.unchanged++;
      else if (now !== undefined && overwrite !== true) result.conflicts++;
      else writes.push({ key: kv.key, value: kv.value, modRevision: now?.modRevision ?? 0 });
    }
    const conflicts = dryRun === true ? [] : await writeGuarded(scope, writes, call);
    for (const write of writes)
      result[conflicts.includes(write) ? "conflicts" : write.modRevision === 0 ? "created" : "updated"]++;
  }
  return result;
}

/** Yields groups that fit in a transaction, which may write each key only once. */
async function* readGroups(chunks: Chunks): AsyncGenerator<readonly SourceKeyValue[]> {
  const group = new Map<string, SourceKeyValue>();
  let [number, bytes] = [0, 0];
  for await (const line of splitLines(chunks)) {
    number++;
    if (line.every((byte) => byte <= 32)) continue;
    const kv = parseLine(line, number);
    if (group.size >= UNDO_TXN_KEYS_MAX || bytes >= UNDO_TXN_BYTES_MAX || group.has(mapKey(kv.key))) {
      yield [...group.values()];
      group.clear();
      bytes = 0;
    }
    group.set(mapKey(kv.key), kv);
    bytes += line.length;
  }
  yield [...group.values()];
}

async function* splitLines(chunks: Chunks): AsyncGenerator<Uint8Array> {
  let parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    let rest = typeof chunk === "string" ? encodeText(chunk) : chunk;
    if (!(rest instanceof Uint8Array)) throw invalidArgument("lines", "must yield strings or bytes");
    for (let end = rest.indexOf(NEWLINE); end >= 0; end = rest.indexOf(NEWLINE)) {
      yield Buffer.concat([...parts, rest.subarray(0, end)]);
      [parts, bytes, rest] = [[], 0, rest.subarray(end + 1)];
    }
    if (rest.length > 0) parts.push(new Uint8Array(rest));
    bytes += rest.length;
    if (bytes > IMPORT_LINE_BYTES_MAX) throw invalidArgument("lines", `a line exceeds ${IMPORT_LINE_BYTES_MAX >> 20} MiB`);
  }
  yield Buffer.concat(parts);
}

function parseLine(line: Uint8Array, number: number): SourceKeyValue {
  const fields: Readonly<Record<string, unknown>> = { ...decodeJson(line) };
  const [key, value] = [decodeField(fields["key"]), decodeField(fields["value"])];
  if (key === undefined || key.length === 0 || value === undefined) {
    const reason = `line ${number} must be a JSON object with a non-empty "key" and a "value", each a string or { "base64": string }`;
    throw invalidArgument("lines", `${reason}; earlier lines may have been imported`);
  }
  return { key, value, lease: typeof fields["lease"] === "string" ? fields["lease"] : undefined };
}

function encodeField(bytes: Uint8Array): unknown {
  const text = decodeText(bytes);
  return text !== undefined && Buffer.byteLength(text) === bytes.length
    ? text
    : { base64: Buffer.from(bytes).toString("base64") };
}

function decodeField(field: unknown): Uint8Array | undefined {
  // Encoding would silently replace a lone surrogate.
  if (typeof field === "string") return /\p{Surrogate}/u.test(field) ? undefined : encodeText(field);
  const base64: unknown = Reflect.get(Object(field), "base64");
  const bytes = typeof base64 === "string" ? Buffer.from(base64, "base64") : undefined;
  // Buffer.from() skips invalid characters.
  return bytes?.toString("base64") === base64 ? bytes : undefined;
}
