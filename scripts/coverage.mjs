// Runs tests against an instrumented build, and lists the functions and blocks of src/ that none of them reached.
//
// V8's own coverage is written when a process exits and is enabled through its environment. The tests kill most of their
// processes, and the engine's threads inherit no environment, so each block records its first run in a shared file instead.
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { SourceMap } from "node:module";
import path from "node:path";
import { parseSync, Visitor } from "oxc-parser";
import { build, filesUnder, root } from "./prepare.mjs";

const COMPILED = path.join(root, "build/src");
/** In core/, because the tests of Raft's mutants copy that directory. */
const PROBE = path.join(COMPILED, "core/probe.mjs");
const DIRECTORY = path.join(root, "coverage");
/** One byte per block. */
const HITS = path.join(DIRECTORY, "hits");
const BLOCKS = path.join(DIRECTORY, "blocks.json");
/** The dashboard's page runs in a browser, which cannot write the file. */
const EXCLUDED = /\.test\.js$|\/test\/|\/dashboard\/ui\//;

const toPosix = (file) => file.replaceAll(path.sep, "/");

/** A sandbox or a limit on open files loses hits, but must not fail the test. */
const probeModule = (count) => `
const fs = globalThis.process?.getBuiltinModule?.("fs");
const file = decodeURIComponent("${encodeURIComponent(HITS)}");
const hits = new Uint8Array(${count});
try { hits.set(fs.readFileSync(file)); } catch {}
function record(block) {
  hits[block] = 1;
  try {
    const descriptor = fs.openSync(file, "r+");
    fs.writeSync(descriptor, hits, block, 1, block);
    fs.closeSync(descriptor);
  } catch {}
}
export function __hit(block) { if (hits[block] === 0) record(block); }
`;

/** Adds a probe to each non-empty block of a compiled file, and appends the blocks' source positions to `blocks`. */
function instrumentFile(file, blocks) {
  const code = readFileSync(file, "utf8");
  const map = new SourceMap(JSON.parse(readFileSync(`${file}.map`, "utf8")));
  const lineAt = (offset) => {
    const lines = code.slice(0, offset).split("\n");
    return map.findEntry(lines.length - 1, lines.at(-1).length).originalLine + 1;
  };
  const source = toPosix(path.relative(path.dirname(COMPILED), file)).replace(/js$/, "ts");
  const functionBodies = new Set();
  const onFunction = ({ body }) => functionBodies.add(body);
  let [output, copied] = ["", 0];
  new Visitor({
    FunctionDeclaration: onFunction,
    FunctionExpression: onFunction,
    ArrowFunctionExpression: onFunction,
    BlockStatement: (node) => {
      // The compiler's own helpers have no source.
      if (node.body.length === 0 || Number.isNaN(lineAt(node.start))) return;
      output += `${code.slice(copied, node.start + 1)}__hit(${blocks.length});`;
      copied = node.start + 1;
      blocks.push({
        source,
        first: lineAt(node.start),
        last: lineAt(node.end - 1),
        kind: functionBodies.has(node) ? "function" : "block",
      });
    },
  }).visit(parseSync(file, code).program);
  const probe = toPosix(path.relative(path.dirname(file), PROBE));
  if (copied > 0) writeFileSync(file, `${output}${code.slice(copied)}\nimport { __hit } from "./${probe}";\n`);
}

export function instrument() {
  const blocks = [];
  for (const file of [...filesUnder(COMPILED)])
    if (file.endsWith(".js") && existsSync(`${file}.map`) && !EXCLUDED.test(toPosix(path.relative(root, file))))
      instrumentFile(file, blocks);
  writeFileSync(PROBE, probeModule(blocks.length));
  mkdirSync(DIRECTORY, { recursive: true });
  writeFileSync(HITS, new Uint8Array(blocks.length));
  writeFileSync(BLOCKS, JSON.stringify(blocks));
}

/** Writes the outermost unreached blocks to coverage/unreached.txt, and prints the totals. */
export function report() {
  const hits = readFileSync(HITS);
  const blocks = JSON.parse(readFileSync(BLOCKS, "utf8"));
  const unreached = blocks.filter((_, index) => hits[index] === 0);
  const outermost = [];
  for (const block of unreached)
    if (block.source !== outermost.at(-1)?.source || block.last > outermost.at(-1).last) outermost.push(block);
  writeFileSync(
    path.join(DIRECTORY, "unreached.txt"),
    outermost.map(({ source, first, last, kind }) => `${source}:${first}-${last} ${kind}\n`).join(""),
  );
  for (const kind of ["function", "block"]) {
    const [total, missed] = [blocks, unreached].map((list) => list.filter((block) => block.kind === kind).length);
    process.stdout.write(`Reached ${total - missed} of ${total} ${kind}s\n`);
  }
  process.stdout.write("The others are listed in coverage/unreached.txt\n");
}

/** Resolves to the exit status of `runTests`. */
export async function withCoverage(runTests) {
  // The compiler would keep its instrumented output.
  process.on("exit", () => ["build", "dist"].forEach((name) => rmSync(path.join(root, name), { recursive: true, force: true })));
  if (!(await build(instrument))) return 1;
  const status = await runTests();
  report();
  return status;
}
