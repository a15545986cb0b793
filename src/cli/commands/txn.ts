/** `txn` parses a transaction from text and runs it. */
import { decodeText, encodeText } from "../../host/text.ts";
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import type { ProtoMessage, MessageInit } from "../../api/schema/messages.ts";
import { readStdin, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { prefixRangeEnd } from "../key-range.ts";
import { jsonPair, shown } from "../output.ts";
import { leaseId } from "./put.ts";

const LINES_MAX = 10_000;

export const txn: ProgramCommand = {
  spec: {
    name: "txn",
    summary: "Run a transaction read from standard input. Exits with status 1 if a comparison fails.",
    words: [],
    options: ASKING_OPTIONS,
    notes: [
      "The input has three sections, separated by blank lines: comparisons, operations on success, and operations on failure.",
      '  value("a") = "1"       also ver(), create(), mod(), lease(), and < > !=',
      "  put a 2                double quotes allow spaces, \\n, \\t, and byte escapes such as \\xff",
      "  put a '{\"b\": 1}'       text in single quotes is taken literally",
      "  get a                  also get a b, for the range from a (inclusive) to b (exclusive), and get --prefix a",
      "  del a",
    ],
  },
  run: async (line, world) => {
    const text = decodeText(await readStdin(world));
    if (text === undefined) throw usageError("standard input is not valid UTF-8; write other bytes as \\xHH in double quotes");
    const request = parseTxn(text);
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.KV", "Txn", request);
      await printAnswer(
        line,
        world,
        { succeeded: answer.succeeded, revision: answer.header?.revision, results: answer.responses.map(resultJson) },
        `${answer.succeeded ? "SUCCESS" : "FAILURE"}\n${answer.responses.map(resultText).join("")}`,
      );
      return answer.succeeded ? EXIT.done : EXIT.no;
    });
  },
};

/** Throws ExitError (usage) with the line number. */
export function parseTxn(text: string): MessageInit<"etcdserverpb.TxnRequest"> {
  const lines = text.split(/\r?\n/);
  if (lines.length > LINES_MAX) throw usageError(`transaction exceeds ${LINES_MAX} lines`);
  const groups: { readonly number: number; readonly text: string }[][] = [[]];
  for (const [i, each] of lines.entries()) {
    const trimmed = each.trim();
    if (trimmed !== "") groups.at(-1)?.push({ number: i + 1, text: trimmed });
    else if (groups.length < 3 && i < lines.length - 1) groups.push([]);
  }
  const [compare = [], success = [], failure = []] = groups;
  return { compare: compare.map(parseCompare), success: success.map(parseOperation), failure: failure.map(parseOperation) };
}

interface Line {
  readonly number: number;
  readonly text: string;
}

const TARGETS: Readonly<Record<string, number>> = {
  ver: 0,
  version: 0,
  c: 1,
  create: 1,
  m: 2,
  mod: 2,
  val: 3,
  value: 3,
  lease: 4,
};
const RESULTS: Readonly<Record<string, number>> = { "=": 0, ">": 1, "<": 2, "!=": 3 };

function parseCompare({ number, text }: Line): MessageInit<"etcdserverpb.Compare"> {
  const found = /^([a-z]+)\(\s*("(?:[^"\\]|\\.)*"|'[^']*'|[^)]*?)\s*\)\s*(!=|=|<|>)\s*(.+)$/.exec(text);
  const [, name = "", key = "", operator = "", value = ""] = found ?? [];
  const target = TARGETS[name];
  if (found === null || target === undefined)
    throw usageError(`line ${number}: invalid comparison ${JSON.stringify(text)}; expected a form such as value("a") = "1"`);
  const keyWord = oneWord({ number, text: key }, "key");
  const valueWord = oneWord({ number, text: value }, "operand");
  if (keyWord.bytes.length === 0) throw usageError(`line ${number}: missing key`);
  const base = { key: keyWord.bytes, target, result: RESULTS[operator] ?? 0 };
  if (target === 3) return { ...base, value: valueWord.bytes };
  const valueText = decodeText(valueWord.bytes) ?? "";
  if (target === 4) return { ...base, lease: leaseId(valueText) };
  const count = /^\d+$/.test(valueText) ? Number(valueText) : Number.NaN;
  if (!Number.isSafeInteger(count))
    throw usageError(`line ${number}: ${name}() must be compared with an integer, not ${JSON.stringify(valueText)}`);
  return target === 0
    ? { ...base, version: count }
    : target === 1
      ? { ...base, create_revision: count }
      : { ...base, mod_revision: count };
}

function parseOperation(line: Line): MessageInit<"etcdserverpb.RequestOp"> {
  const [first, ...all] = words(line);
  const verb = first === undefined ? "" : (decodeText(first.bytes) ?? "");
  if (verb !== "put" && verb !== "get" && verb !== "del")
    throw usageError(`line ${line.number}: unknown operation ${JSON.stringify(verb)}; expected put, get or del`);
  const options = all.filter(({ bytes, isQuoted }) => !isQuoted && decodeText(bytes)?.startsWith("--") === true);
  const unknown = options.map(({ bytes }) => decodeText(bytes) ?? "").find((option) => option !== "--prefix" || verb === "put");
  if (unknown !== undefined)
    throw usageError(`line ${line.number}: unknown option ${unknown} for ${verb}; quote it to use it as an argument`);
  const isPrefix = options.length > 0;
  const rest = all.filter((word) => !options.includes(word)).map(({ bytes }) => bytes);
  const [key, second] = rest;
  if (key === undefined || key.length === 0) throw usageError(`line ${line.number}: missing key`);
  if (rest.length > (isPrefix ? 1 : 2)) throw usageError(`line ${line.number}: too many arguments`);
  if (verb === "put") {
    if (second === undefined) throw usageError(`line ${line.number}: put requires a key and a value`);
    return { request_put: { key, value: second } };
  }
  const interval = { key, range_end: isPrefix ? prefixRangeEnd(key) : (second ?? new Uint8Array(0)) };
  return verb === "get" ? { request_range: interval } : { request_delete_range: interval };
}

interface Word {
  readonly bytes: Uint8Array;
  readonly isQuoted: boolean;
}

function oneWord(line: Line, what: string): Word {
  const [word, more] = words(line);
  if (word === undefined) throw usageError(`line ${line.number}: missing ${what}`);
  if (more !== undefined) throw usageError(`line ${line.number}: ${what} contains whitespace; put it in quotes`);
  return word;
}

/**
 * Splits a line at unquoted whitespace. Double quotes support the escapes \n, \t, \", \\ and \xHH
 * (a byte). Single quotes are literal.
 */
function words({ number, text }: Line): Word[] {
  const found: Word[] = [];
  let at = 0;
  while (at < text.length) {
    const blank = /^\s+/.exec(text.slice(at));
    if (blank !== null) at += blank[0].length;
    if (at >= text.length) break;
    const rest = text.slice(at);
    const [all, escaped, literal, plain = ""] = /^(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s"'][^\s"]*))/.exec(rest) ?? [];
    if (all === undefined) throw usageError(`line ${number}: unterminated quoted string`);
    const bytes = escaped === undefined ? encodeText(literal ?? plain) : unescaped(escaped);
    found.push({ bytes, isQuoted: plain === "" });
    at += all.length;
  }
  return found;
}

function unescaped(text: string): Uint8Array {
  const parts = [...text.matchAll(/\\(x[0-9a-fA-F]{2}|.)|[^\\]+/gs)].map(([all, code]) => {
    if (code === undefined) return encodeText(all);
    if (code.length === 3) return Uint8Array.of(Number.parseInt(code.slice(1), 16));
    return encodeText(code === "n" ? "\n" : code === "t" ? "\t" : code);
  });
  return Buffer.concat(parts);
}

function resultJson(response: ProtoMessage<"etcdserverpb.ResponseOp">): unknown {
  const { response_put: put, response_range: range, response_delete_range: deleted } = response;
  if (put !== undefined) return { put: true };
  if (range !== undefined) return { kvs: range.kvs.map((kv) => jsonPair(kv, true)), count: range.count };
  return { deleted: deleted?.deleted ?? 0 };
}

function resultText(response: ProtoMessage<"etcdserverpb.ResponseOp">): string {
  const { response_range: range, response_delete_range: deleted } = response;
  if (range !== undefined) return `\n${range.kvs.map((kv) => `${shown(kv.key)}\n${shown(kv.value)}\n`).join("")}`;
  return deleted === undefined ? "\nOK\n" : `\n${deleted.deleted}\n`;
}
