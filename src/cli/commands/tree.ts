/** `tree` shows keys as a tree of their paths, with their sizes. */
import type { Client } from "../../client/client.ts";
import type { Child } from "../../client/inspection.ts";
import type { Key } from "../../client/kv.ts";
import { withClient } from "../client.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { printResult, type CliCommand, defineCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { escapeControlChars, formatCell, formatSize, jsonKey } from "../output.ts";
import { parseInteger } from "../command-line.ts";

/** Number of keys and directories after which `tree` stops, because each directory takes a round trip. */
const TREE_ENTRIES_MAX = 20_000;
/** Maximum depth of the tree. A key with thousands of slashes would otherwise overflow the stack. */
const TREE_DEPTH_MAX = 100;

interface TreeNode extends Child {
  /** Undefined for a key, and for a directory that is not expanded. */
  readonly children?: readonly TreeNode[];
}

export const tree: CliCommand = defineCommand("tree [prefix]", REQUEST_OPTIONS)
  .description("Show the keys under PREFIX as a tree, with the size of their names and values. Each / starts a new level.")
  .option("--depth <n>", "Number of levels to show. Deeper keys are only counted", parseInteger)
  .runs(async (line, io) => {
    const depth = Math.min(line.number("depth") ?? TREE_DEPTH_MAX, TREE_DEPTH_MAX);
    if (depth < 1) throw usageError("--depth must be at least 1");
    const prefix = line.optionalPositional("prefix") ?? "";
    const nodes = await withClient(line, io, async ({ client, signal }) => {
      const reader = new TreeReader(client, signal);
      const read = await reader.read(prefix, depth);
      if (reader.isTruncated) io.printStderr(`only the first ${TREE_ENTRIES_MAX} entries are shown; specify a PREFIX or --depth`);
      return read;
    });
    const parent = prefix.slice(0, prefix.lastIndexOf("/") + 1);
    const rows = [...(parent === "" || nodes.length === 0 ? [] : [formatCell(parent)]), ...renderTree(nodes, parent, "")];
    await printResult(line, io, nodes.map(toJson), rows.map((row) => `${escapeControlChars(row)}\n`).join(""));
    return nodes.length === 0 ? EXIT.negative : EXIT.ok;
  });

/** Reads directories at one revision. */
class TreeReader {
  isTruncated = false;
  readonly #client: Client;
  readonly #signal: AbortSignal;
  #revision: number | undefined;
  #remaining = TREE_ENTRIES_MAX;

  constructor(client: Client, signal: AbortSignal) {
    this.#client = client;
    this.#signal = signal;
  }

  /** Lists a level completely before it descends, so that the limit cuts off details rather than large directories. */
  async read(prefix: Key, depth: number): Promise<TreeNode[]> {
    const nodes: TreeNode[] = [];
    let cursor: string | undefined;
    while (!(this.isTruncated ||= this.#remaining <= 0)) {
      const options = { cursor, revision: this.#revision, signal: this.#signal };
      const page = await this.#client.inspect.children(prefix, options);
      this.#revision = page.revision;
      this.#remaining -= page.children.length;
      nodes.push(...page.children);
      ({ cursor } = page);
      if (cursor === undefined) break;
    }
    for (const [at, node] of nodes.entries())
      if (node.kind === "directory" && depth > 1 && !this.isTruncated)
        nodes[at] = { ...node, children: await this.read(node.key, depth - 1) };
    return nodes;
  }
}

function* renderTree(nodes: readonly TreeNode[], parent: Key, indent: string): Generator<string> {
  for (const [at, { key, kind, keys, bytes, children = [] }] of nodes.entries()) {
    const isLast = at === nodes.length - 1;
    const name = formatCell(Buffer.from(key).subarray(Buffer.byteLength(parent))) || ".";
    const count = kind === "key" ? "" : `${keys} ${keys === 1 ? "key" : "keys"}, `;
    yield `${indent}${isLast ? "└─ " : "├─ "}${name} (${count}${formatSize(bytes!)})`;
    yield* renderTree(children, key, `${indent}${isLast ? "   " : "│  "}`);
  }
}

function toJson({ key, children, ...node }: TreeNode): object {
  return { key: jsonKey(key), ...node, children: children?.map(toJson) };
}
