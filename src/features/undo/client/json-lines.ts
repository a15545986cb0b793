/** Exports and imports keys as JSON lines. Text is a JSON string, and any other bytes are { base64 }, as in the CLI's output. */
import { bestEffort } from "../../../host/best-effort.ts";
import type { KeyRange, KeyValue } from "../../../client/kv.ts";
import type { ExportOptions, ImportOptions, ImportResult, SourceKeyValue } from "../api.ts";
import { checkChoice, checkFlag, checkOptions } from "../../../client/validation.ts";
import { ByteWriter, equalBytes, mapKey } from "../../../core/bytes.ts";
import { KEY_BYTES_MAX } from "../../../core/limits.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { decodeText, decodeTypedText, encodeText } from "../../../host/text.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { findSkippedMachine, findSkipReason, writeGuarded, type GuardedWrite } from "./guarded-writes.ts";
import { UNDO_TXN_BYTES_MAX, UNDO_TXN_KEYS_MAX } from "../limits.ts";

/** Maximum size of an imported line: a value of 16 MiB in which JSON escapes every byte, and its key. */
const IMPORT_LINE_BYTES_MAX = 100 << 20;
/**
 * Maximum number of JSON values in an imported line. A valid one has five, and millions of them would exhaust the heap when
 * parsed.
 */
const IMPORT_LINE_ELEMENTS_MAX = 1_000;
const KNOWN_EXPORT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "revision", "ifMachine"]);
const KNOWN_IMPORT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "ifExists", "dryRun", "ifMachine"]);
const NEWLINE = 10;
const SPACE = 32;
const QUOTE = 34;
const BACKSLASH = 92;
const ELEMENT_STARTS = encodeText("[{,");

type Chunks = AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>;

export async function* exportLines(scope: Scope, range: KeyRange, options: ExportOptions = {}): AsyncGenerator<string> {
  checkOptions(options, KNOWN_EXPORT, "options");
  const { ifMachine, ...read } = options;
  checkChoice(ifMachine, "ifMachine", ["reject", "skip"]);
  for await (const kv of scope.client.scan(range, read))
    if (findSkippedMachine(kv.keyBytes, ifMachine) === undefined) yield formatExportLine(kv);
}

export function formatExportLine({ keyBytes, value, lease }: KeyValue): string {
  return `${JSON.stringify({ key: encodeField(keyBytes), value: encodeField(value), lease })}\n`;
}

export async function importLines(scope: Scope, chunks: Chunks, options: ImportOptions = {}): Promise<ImportResult> {
  checkOptions(options, KNOWN_IMPORT, "options");
  const { ifExists, ifMachine, dryRun, ...call } = options;
  checkChoice(ifMachine, "ifMachine", ["reject", "skip"]);
  checkChoice(ifExists, "ifExists", ["keep", "overwrite"]);
  checkFlag(dryRun, "dryRun");
  if (!(Symbol.asyncIterator in Object(chunks) || Symbol.iterator in Object(chunks)))
    throw invalidArgument("lines", "must be a string, or a stream or an iterable of strings or bytes");
  const result = { created: 0, updated: 0, unchanged: 0, conflicts: 0, skipped: 0 };
  const batches = readBatches(typeof chunks === "string" || chunks instanceof Uint8Array ? [chunks] : chunks, ifMachine);
  for await (const batch of withImportedCount(batches, () => (dryRun === true ? 0 : result.created + result.updated))) {
    const existing = await Promise.all(batch.map(({ key }) => scope.client.get(key, call)));
    const writes: GuardedWrite[] = [];
    for (const [at, kv] of batch.entries()) {
      const now = existing[at];
      if (findSkipReason(kv.key, kv, now) !== undefined) result.skipped++;
      else if (now !== undefined && equalBytes(now.value, kv.value)) result.unchanged++;
      else if (now !== undefined && ifExists !== "overwrite") result.conflicts++;
      else writes.push({ key: kv.key, value: kv.value, modRevision: now?.modRevision ?? 0 });
    }
    const conflicts = dryRun === true ? [] : await writeGuarded(scope, writes, call);
    for (const write of writes)
      result[conflicts.includes(write) ? "conflicts" : write.modRevision === 0 ? "created" : "updated"]++;
  }
  return result;
}

/** Adds to the error of an invalid line how many keys have been written before it. */
async function* withImportedCount<T>(batches: AsyncIterable<T>, count: () => number): AsyncGenerator<T> {
  try {
    yield* batches;
  } catch (error) {
    if (count() === 0 || !EngineError.is(error, "INVALID_ARGUMENT")) throw error;
    throw invalidArgument(error.details.argument, `${error.details.reason}; ${count()} of the earlier lines have been imported`);
  }
}

/** Yields batches that fit in a transaction, which may write each key only once. */
async function* readBatches(chunks: Chunks, ifMachine: ImportOptions["ifMachine"]): AsyncGenerator<readonly SourceKeyValue[]> {
  const batch = new Map<string, SourceKeyValue>();
  let bytes = 0;
  for await (const [line, number] of splitLines(chunks)) {
    const kv = parseLine(line, number);
    if (kv === undefined) continue;
    findSkippedMachine(kv.key, ifMachine);
    if (batch.size >= UNDO_TXN_KEYS_MAX || bytes >= UNDO_TXN_BYTES_MAX || batch.has(mapKey(kv.key))) {
      yield [...batch.values()];
      batch.clear();
      bytes = 0;
    }
    batch.set(mapKey(kv.key), kv);
    bytes += line.length;
  }
  yield [...batch.values()];
}

/** Yields the lines that are not blank, with their numbers. A line is valid only until the next one is requested. */
async function* splitLines(chunks: Chunks): AsyncGenerator<readonly [Uint8Array, number]> {
  const line = new ByteWriter();
  let number = 1;
  for await (const chunk of encodeChunks(chunks)) {
    for (let start = 0; start < chunk.length;) {
      // Blank lines cause no I/O, so yielding each of them would block the event loop.
      if (line.length === 0 && chunk[start]! <= SPACE) {
        if (chunk[start++] === NEWLINE) number++;
        continue;
      }
      const newline = chunk.indexOf(NEWLINE, start);
      const end = newline < 0 ? chunk.length : newline;
      if (line.length + end - start > IMPORT_LINE_BYTES_MAX)
        throw lineError(number, `exceeds ${IMPORT_LINE_BYTES_MAX >> 20} MiB`);
      line.raw(chunk.subarray(start, end));
      if (newline < 0) break;
      yield [line.written(), number];
      [line.length, start] = [0, end + 1];
      number++;
    }
  }
  if (line.length > 0) yield [line.written(), number];
}

/** Encoding would silently replace half of a surrogate pair, so a pair that spans two chunks is joined first. */
async function* encodeChunks(chunks: Chunks): AsyncGenerator<Uint8Array> {
  let half = "";
  for await (const chunk of chunks) {
    if (typeof chunk === "string") {
      const text = half + chunk;
      half = /[\uD800-\uDBFF]/.test(text.slice(-1)) ? text.slice(-1) : "";
      const whole = text.slice(0, text.length - half.length);
      if (!whole.isWellFormed()) throw invalidArgument("lines", "must not contain a lone surrogate");
      yield encodeText(whole);
    } else if (chunk instanceof Uint8Array && half === "") yield chunk;
    else throw invalidArgument("lines", "must yield either strings or bytes");
  }
}

/** Returns undefined for a line that has only a byte order mark. */
function parseLine(line: Uint8Array, number: number): SourceKeyValue | undefined {
  const text = bestEffort(() => decodeTypedText(line));
  if (text === undefined) throw lineError(number, "is not UTF-8 text; save the file as UTF-8, not as UTF-16 or Latin-1");
  if (text.trim() === "") return undefined;
  const fields: Readonly<Record<string, unknown>> = {
    ...(hasFewElements(line) ? bestEffort(() => JSON.parse(text) as object) : {}),
  };
  const key = decodeField(fields["key"]);
  const value = decodeField(fields["value"]);
  if (key === undefined || value === undefined)
    throw lineError(number, 'must be one JSON object with a "key" and a "value", each a string or { "base64": string }');
  if (key.length === 0 || key.length > KEY_BYTES_MAX)
    throw lineError(number, `must be an object with a key of 1 to ${KEY_BYTES_MAX} bytes, got ${key.length}`);
  return { key, value, lease: typeof fields["lease"] === "string" ? fields["lease"] : undefined };
}

/** Counts the arrays, objects and commas outside strings, without parsing. */
function hasFewElements(line: Uint8Array): boolean {
  let count = 0;
  let isInString = false;
  for (let at = 0; at < line.length && count <= IMPORT_LINE_ELEMENTS_MAX; at++) {
    const byte = line[at]!;
    if (byte === QUOTE) isInString = !isInString;
    else if (byte === BACKSLASH) at++;
    else if (!isInString && ELEMENT_STARTS.includes(byte)) count++;
  }
  return count <= IMPORT_LINE_ELEMENTS_MAX;
}

function lineError(number: number, reason: string): Error {
  return invalidArgument("lines", `line ${number} ${reason}`);
}

function encodeField(bytes: Uint8Array): unknown {
  return decodeText(bytes) ?? { base64: bytes.toBase64() };
}

function decodeField(field: unknown): Uint8Array | undefined {
  // Encoding would silently replace a lone surrogate.
  if (typeof field === "string") return field.isWellFormed() ? encodeText(field) : undefined;
  const base64: unknown = Reflect.get(Object(field), "base64");
  const bytes = typeof base64 === "string" ? Buffer.from(base64, "base64") : undefined;
  // Buffer.from() skips invalid characters.
  return bytes?.toString("base64") === base64 ? bytes : undefined;
}
