/** `txn` parses a transaction from text and runs it. */
import { decodeText, decodeTypedText, encodeText } from "../../host/text.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import type { CliCommand } from "../command.ts";
import { usageError, blameUsage } from "../exit.ts";
import { prefixRangeEnd } from "../key-range.ts";
import { jsonKeyValue, formatPair } from "../output.ts";
import { parseLeaseId } from "./lease.ts";
import { readStdin } from "../input.ts";
import { remoteCommand } from "../remote.ts";

/** Maximum number of lines that `txn` parses. The server applies its own limit on operations. */
const TXN_INPUT_LINES_MAX = 10_000;

export const txn: CliCommand = remoteCommand("txn")
  .description("Run a transaction read from standard input. Exits with status 1 if a comparison fails.")
  .notes(
    "The input has three sections, separated by blank lines: comparisons, operations on success, and operations on failure.",
    '  value("a") = "1"       also ver(), create(), mod(), lease(), and < > !=',
    "  put a 2                double quotes allow spaces and Go's escapes, such as \\n, \\u00e9 and \\xff",
    "  put a '{\"b\": 1}'       text in single quotes is taken literally",
    "  get a                  also get a b, for the range from a (inclusive) to b (exclusive), and get --prefix a",
    "  delete a               or del a, as in etcdctl",
  )
  .runs(async (remote, _line, io) => {
    const input = await readStdin(io);
    const text = blameUsage("standard input", () => decodeTypedText(input));
    const request = parseTxn(text);
    const response = await remote.call("etcdserverpb.KV", "Txn", request);
    return {
      json: { succeeded: response.succeeded, revision: response.header?.revision, results: response.responses.map(resultJson) },
      text: `${response.succeeded ? "SUCCESS" : "FAILURE"}\n${response.responses.map(resultText).join("")}`,
      isNegative: !response.succeeded,
    };
  });

/** Throws ExitError (usage) with the line number. */
export function parseTxn(text: string): MessageInit<"etcdserverpb.TxnRequest"> {
  const lines = text.split(/\r\n?|\n/);
  if (lines.length > TXN_INPUT_LINES_MAX) throw usageError(`transaction exceeds ${TXN_INPUT_LINES_MAX} lines`);
  const compare: MessageInit<"etcdserverpb.Compare">[] = [];
  const success: MessageInit<"etcdserverpb.RequestOp">[] = [];
  const failure: typeof success = [];
  let section = 0;
  for (const [i, rawLine] of lines.entries()) {
    const line = rawLine.trim();
    const context = `line ${i + 1}`;
    if (line === "") section++;
    else if (section === 0) compare.push(blameUsage(context, () => parseCompare(line)));
    else if (section > 2) throw usageError(`${context}: a transaction has only three sections; remove a blank line above`);
    else (section === 1 ? success : failure).push(blameUsage(context, () => parseOperation(line)));
  }
  return { compare, success, failure };
}

/** The names of each comparison target, at the index of its wire value. */
const TARGETS = [/^ver(?:sion)?$/, /^c(?:reate)?$/, /^m(?:od)?$/, /^val(?:ue)?$/, /^lease$/];
const RESULTS: Readonly<Record<string, number>> = { "=": 0, "==": 0, ">": 1, "<": 2, "!=": 3 };

function parseCompare(text: string): MessageInit<"etcdserverpb.Compare"> {
  const match = /^([a-z]+)\s*\(\s*("(?:[^"\\]|\\.)*"|'[^']*'|`[^`]*`|[^)]*?)\s*\)\s*([!=<>~]+)\s*(.*)$/i.exec(text);
  const [, name = "", key = "", operator = "", value = ""] = match ?? [];
  const target = TARGETS.findIndex((names) => names.test(name.toLowerCase()));
  if (target < 0) throw usageError(`invalid comparison ${JSON.stringify(text)}; expected a form such as value("a") = "1"`);
  if (!Object.hasOwn(RESULTS, operator)) throw usageError(`unknown operator ${operator}; expected =, !=, < or >`);
  const keyToken = singleToken(key, "key");
  const valueToken = singleToken(value, "operand");
  if (keyToken.bytes.length === 0) throw usageError("missing key");
  const base = { key: keyToken.bytes, target, result: RESULTS[operator]! };
  if (target === 3) return { ...base, value: valueToken.bytes };
  const valueText = decodeText(valueToken.bytes) ?? "";
  if (target === 4) return { ...base, lease: parseLeaseId(valueText) };
  const count = /^\d+$/.test(valueText) ? Number(valueText) : Number.NaN;
  if (!Number.isSafeInteger(count))
    throw usageError(`${name}() must be compared with an integer, not ${JSON.stringify(valueText)}`);
  return { ...base, [["version", "create_revision", "mod_revision"][target]!]: count };
}

function parseOperation(line: string): MessageInit<"etcdserverpb.RequestOp"> {
  const [first, ...args] = tokenize(line);
  const verb = first === undefined ? "" : (decodeText(first.bytes)?.toLowerCase() ?? "");
  if (!["put", "get", "delete", "del"].includes(verb))
    throw usageError(`unknown operation ${JSON.stringify(verb)}; expected put, get or delete`);
  const options = args.filter(({ bytes, isQuoted }) => !isQuoted && decodeText(bytes)?.startsWith("--") === true);
  const unknown = options.map(({ bytes }) => decodeText(bytes) ?? "").find((option) => option !== "--prefix" || verb === "put");
  if (unknown !== undefined) throw usageError(`unknown option ${unknown} for ${verb}; quote it to use it as an argument`);
  const isPrefix = options.length > 0;
  const rest = args.filter((token) => !options.includes(token)).map(({ bytes }) => bytes);
  const [key, second] = rest;
  if (key === undefined || key.length === 0) throw usageError("missing key");
  if (rest.length > (isPrefix ? 1 : 2)) throw usageError("too many arguments");
  if (verb === "put") {
    if (second === undefined) throw usageError("put requires a key and a value");
    return { request_put: { key, value: second } };
  }
  const interval = { key, range_end: isPrefix ? prefixRangeEnd(key) : (second ?? new Uint8Array(0)) };
  return verb === "get" ? { request_range: interval } : { request_delete_range: interval };
}

interface Token {
  readonly bytes: Uint8Array;
  readonly isQuoted: boolean;
}

function singleToken(line: string, description: string): Token {
  // In a comparison, etcdctl also reads Go's raw strings.
  if (/^`[^`]*`$/.test(line)) return { bytes: encodeText(line.slice(1, -1)), isQuoted: true };
  const [token, extra] = tokenize(line);
  if (token === undefined) throw usageError(`missing ${description}`);
  if (extra !== undefined) throw usageError(`${description} contains whitespace; put it in quotes`);
  return token;
}

/** Splits a line at unquoted whitespace. Double quotes support Go's escapes, and single quotes are literal. */
function tokenize(text: string): Token[] {
  return Array.from(text.matchAll(/"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s"'][^\s"]*)|\S/gs), (match) => {
    const [word, escaped, literal, plain] = match;
    const content = escaped ?? literal ?? plain;
    if (content === undefined) throw usageError("unterminated quoted string");
    if (/\S/.test(text.charAt(match.index + word.length)))
      throw usageError("a quote is in the middle of a word; put the whole word in single quotes");
    if (/^[“‘„]/.test(word)) throw usageError('a word starts with a typographic quote; use "');
    return { bytes: escaped === undefined ? encodeText(content) : unescapeBytes(content), isQuoted: plain === undefined };
  });
}

const ESCAPES: Readonly<Record<string, number>> = { a: 7, b: 8, t: 9, n: 10, v: 11, f: 12, r: 13, '"': 34, "\\": 92 };

/** Follows Go's strconv.Unquote, in which \x and octal escapes are bytes, and \u and \U are code points. */
function unescapeBytes(text: string): Uint8Array {
  const pattern = /\\(x\p{AHex}{2}|u\p{AHex}{4}|U\p{AHex}{8}|[0-3][0-7]{2}|.)|[^\\]+/gsu;
  const parts = Array.from(text.matchAll(pattern), ([matched, code]) => {
    if (code === undefined) return encodeText(matched);
    if (Object.hasOwn(ESCAPES, code)) return Uint8Array.of(ESCAPES[code]!);
    const value = /^\d{3}$/.test(code) ? Number.parseInt(code, 8) : Number.parseInt(code.slice(1), 16);
    if (code.length === 3) return Uint8Array.of(value);
    if (value <= 0x10_ff_ff && String.fromCodePoint(value).isWellFormed()) return encodeText(String.fromCodePoint(value));
    throw usageError(`invalid escape ${matched}; write a backslash as \\\\, or use single quotes`);
  });
  return Buffer.concat(parts);
}

function resultJson(response: ProtoMessage<"etcdserverpb.ResponseOp">): unknown {
  const { response_put: put, response_range: range, response_delete_range: deleted } = response;
  if (put !== undefined) return { put: true };
  if (range !== undefined) return { kvs: range.kvs.map(kvToJson), count: range.count };
  return { deleted: deleted?.deleted ?? 0 };
}

function kvToJson(kv: ProtoMessage<"mvccpb.KeyValue">): object {
  const { key, create_revision: createRevision, mod_revision: modRevision, lease } = kv;
  return jsonKeyValue({ ...kv, keyBytes: key, createRevision, modRevision, lease: lease === NO_ID ? undefined : lease });
}

function resultText(response: ProtoMessage<"etcdserverpb.ResponseOp">): string {
  const { response_range: range, response_delete_range: deleted } = response;
  if (range !== undefined) return `\n${range.kvs.map((kv) => formatPair(kv.key, kv.value)).join("")}`;
  return deleted === undefined ? "\nOK\n" : `\n${deleted.deleted}\n`;
}
