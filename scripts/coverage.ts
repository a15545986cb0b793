// Runs tests against an instrumented build, and lists the functions and blocks of src/ that none of them reached.
//
// V8's own coverage is written when a process exits and is enabled through its environment. The tests kill most of their
// processes, and the engine's threads inherit no environment, so each block records its first run in a shared file instead.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { parseSync, Visitor } from "oxc-parser";
import { COVERAGE_DIRECTORY, instrumentedPath } from "./coverage-files.ts";
import { filesUnder, root, runScript } from "./prepare.ts";

interface Block {
  readonly source: string;
  readonly first: number;
  readonly last: number;
  readonly kind: "function" | "block";
}

const PROBE = path.join(COVERAGE_DIRECTORY, "probe.mjs");
/** One byte per block. */
const HITS = path.join(COVERAGE_DIRECTORY, "hits");
/** The dashboard's page runs in a browser, which cannot write the file. */
const EXCLUDED = /\.test\.ts$|\/test\/|\/ui\//;

const toPosix = (file: string): string => file.replaceAll(path.sep, "/");

/** A sandbox or a limit on open files loses hits, but must not fail the test. */
const probeModule = (count: number): string => `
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

/** Copies a file with a probe in each non-empty block, and appends the blocks' positions to `blocks`. */
function instrumentFile(file: string, blocks: Block[]): void {
  const code = readFileSync(file, "utf8");
  const lineAt = (offset: number): number => code.slice(0, offset).split("\n").length;
  const source = toPosix(path.relative(path.join(root, "src"), file));
  const functionBodies = new Set<unknown>();
  const onFunction = ({ body }: { readonly body: unknown }): unknown => functionBodies.add(body);
  let [output, copied] = ["", 0];
  new Visitor({
    FunctionDeclaration: onFunction,
    FunctionExpression: onFunction,
    ArrowFunctionExpression: onFunction,
    BlockStatement: (node) => {
      if (node.body.length === 0) return;
      output += `${code.slice(copied, node.start + 1)}__hit(${blocks.length});`;
      copied = node.start + 1;
      const kind = functionBodies.has(node) ? "function" : "block";
      blocks.push({ source, first: lineAt(node.start), last: lineAt(node.end - 1), kind });
    },
  }).visit(parseSync(file, code).program);
  if (copied === 0) return;
  const probe = toPosix(path.relative(path.dirname(file), PROBE));
  mkdirSync(path.dirname(instrumentedPath(file)), { recursive: true });
  writeFileSync(instrumentedPath(file), `${output}${code.slice(copied)}\nimport { __hit } from "${probe}";\n`);
}

function instrument(): readonly Block[] {
  const blocks: Block[] = [];
  rmSync(COVERAGE_DIRECTORY, { recursive: true, force: true });
  for (const file of filesUnder(path.join(root, "src")))
    if (file.endsWith(".ts") && !EXCLUDED.test(toPosix(path.relative(root, file)))) instrumentFile(file, blocks);
  writeFileSync(PROBE, probeModule(blocks.length));
  writeFileSync(HITS, new Uint8Array(blocks.length));
  return blocks;
}

/** Writes the outermost unreached blocks to coverage/unreached.txt, and prints the totals. */
function report(blocks: readonly Block[]): void {
  const hits = readFileSync(HITS);
  const unreached = blocks.filter((_, index) => hits[index] === 0);
  const outermost: Block[] = [];
  for (const block of unreached)
    if (block.source !== outermost.at(-1)?.source || block.last > outermost.at(-1)!.last) outermost.push(block);
  writeFileSync(
    path.join(COVERAGE_DIRECTORY, "unreached.txt"),
    outermost.map(({ source, first, last, kind }) => `${source}:${first}-${last} ${kind}\n`).join(""),
  );
  for (const kind of ["function", "block"]) {
    const [total = 0, missed = 0] = [blocks, unreached].map((list) => list.filter((block) => block.kind === kind).length);
    process.stdout.write(`Reached ${total - missed} of ${total} ${kind}s\n`);
  }
  process.stdout.write("The others are listed in coverage/unreached.txt\n");
}

/** Resolves to the exit status of `runTests`, which must import `preload` into each test's process. */
export async function withCoverage(runTests: (preload: string) => Promise<number>): Promise<number> {
  const blocks = instrument();
  // This changes dist/, so the next command builds it again.
  const problem = await runScript("bundle", "--coverage");
  if (problem !== undefined) throw new Error(problem);
  const status = await runTests(import.meta.resolve("./coverage-hook.ts"));
  report(blocks);
  return status;
}
