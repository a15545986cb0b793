/** `tree` shows keys as a tree of their paths, with their sizes. */
import type { Client } from "../../client/client.ts";
import type { Child } from "../../client/inspection.ts";
import type { Key } from "../../client/kv.ts";
import { withClient } from "../client.ts";
import { parseInteger, type CliCommand } from "../command.ts";
import { escapeControlChars, formatCell, formatSize, jsonKey, joinLines, formatCountOf } from "../output.ts";
import { serverCommand } from "../connection.ts";

/** Number of keys and directories after which `tree` stops, because each directory takes a round trip. */
const TREE_ENTRIES_MAX = 20_000;
/** Maximum depth of the tree. A key with thousands of slashes would otherwise overflow the stack. */
const TREE_DEPTH_MAX = 100;

interface TreeNode extends Child {
  /** Undefined for a key, and for a directory that is not expanded. */
  readonly children?: readonly TreeNode[];
}

export const tree: CliCommand = serverCommand("tree [prefix]")
  .description("Show the keys under PREFIX as a tree, with the size of their names and values. Each / starts a new level.")
  .option("--depth <n>", "Number of levels to show. Deeper keys are only counted", parseInteger)
  .runs(async (line, io) => {
    const depth = Math.min(line.number("depth", { min: 1 }) ?? TREE_DEPTH_MAX, TREE_DEPTH_MAX);
    const prefix = line.optionalPositional("prefix") ?? "";
    const { nodes, isTruncated } = await withClient(line, io, (client, signal) => readTree(client, prefix, depth, signal));
    if (isTruncated) io.printStderr(`only the first ${TREE_ENTRIES_MAX} entries are shown; specify a PREFIX or --depth`);
    const parent = prefix.slice(0, prefix.lastIndexOf("/") + 1);
    const rows = [...(parent === "" || nodes.length === 0 ? [] : [formatCell(parent)]), ...renderTree(nodes, parent, "")];
    return { json: nodes.map(toJson), text: escapeControlChars(joinLines(rows)), isNegative: nodes.length === 0 };
  });

/** Reads all directories at one revision. */
async function readTree(client: Client, root: Key, maxDepth: number, signal: AbortSignal) {
  let isTruncated = false;
  let revision: number | undefined;
  let remaining = TREE_ENTRIES_MAX;
  // Lists a level completely before it descends, so that the limit cuts off details rather than large directories.
  const read = async (prefix: Key, depth: number): Promise<TreeNode[]> => {
    const nodes: TreeNode[] = [];
    let cursor: string | undefined;
    for (;;) {
      if (remaining <= 0) isTruncated = true;
      if (isTruncated) break;
      const page = await client.inspect.listChildren(prefix, { cursor, revision, signal });
      ({ cursor, revision } = page);
      remaining -= page.children.length;
      nodes.push(...page.children);
      if (cursor === undefined) break;
    }
    for (const [at, node] of nodes.entries())
      if (node.kind === "directory" && depth > 1 && !isTruncated)
        nodes[at] = { ...node, children: await read(node.key, depth - 1) };
    return nodes;
  };
  return { nodes: await read(root, maxDepth), isTruncated };
}

function* renderTree(nodes: readonly TreeNode[], parent: Key, indent: string): Generator<string> {
  for (const [at, { key, kind, keys, bytes, children = [] }] of nodes.entries()) {
    const isLast = at === nodes.length - 1;
    const name = formatCell(Buffer.from(key).subarray(Buffer.byteLength(parent))) || ".";
    const count = kind === "key" ? "" : `${formatCountOf(keys!, "key")}, `;
    yield `${indent}${isLast ? "└─ " : "├─ "}${name} (${count}${formatSize(bytes!)})`;
    yield* renderTree(children, key, `${indent}${isLast ? "   " : "│  "}`);
  }
}

function toJson({ key, children, ...node }: TreeNode): object {
  return { key: jsonKey(key), ...node, children: children?.map(toJson) };
}
