/** `tree` shows keys as a tree of their paths. */
import { withClient } from "../client.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { isJson, type CliCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { formatBytes } from "../output.ts";
import { TREE_KEYS_MAX, TREE_DEPTH_MAX } from "../limits.ts";

interface TreeNode {
  readonly children: Map<string, TreeNode>;
  keyCount: number;
}

export const tree: CliCommand = {
  spec: {
    name: "tree",
    summary: "Show keys as a tree. Each / starts a new level.",
    positionals: [{ name: "prefix", optional: true }],
    options: [
      { name: "depth", kind: "number", help: "Number of levels to show. Deeper keys are only counted" },
      ...REQUEST_OPTIONS,
    ],
  },
  run: async (line, io) => {
    const depth = line.number("depth") ?? Number.POSITIVE_INFINITY;
    if (depth < 1) throw usageError("--depth must be at least 1");
    const root: TreeNode = { children: new Map(), keyCount: 0 };
    await withClient(line, io, async ({ client, signal }) => {
      for await (const { keyBytes } of client.scan(prefixOf(line), { keysOnly: true, signal })) {
        if (root.keyCount === TREE_KEYS_MAX) return io.printStderr(`only the first ${TREE_KEYS_MAX} keys are shown`);
        insertKey(root, formatBytes(keyBytes));
      }
    });
    if (isJson(line, io)) await io.print(`${JSON.stringify(toObject(root))}\n`);
    else for (const row of renderTree(root, "", depth)) await io.print(`${row}\n`);
    return root.keyCount === 0 ? EXIT.negative : EXIT.ok;
  },
};

/**
 * Adds a key to the tree, one level per path segment. Depth is capped because a key with thousands
 * of slashes would overflow the stack.
 */
function insertKey(root: TreeNode, key: string): void {
  const parts = key.split(/(?<=\/)/);
  let node = root;
  for (const part of [
    ...parts.slice(0, TREE_DEPTH_MAX),
    ...(parts.length > TREE_DEPTH_MAX ? [parts.slice(TREE_DEPTH_MAX).join("")] : []),
  ]) {
    node.keyCount += 1;
    let next = node.children.get(part);
    if (next === undefined) node.children.set(part, (next = { children: new Map(), keyCount: 0 }));
    node = next;
  }
  node.keyCount += 1;
}

function* renderTree(node: TreeNode, indent: string, depth: number): Generator<string> {
  const entries = [...node.children];
  for (const [i, [name, child]] of entries.entries()) {
    const isLast = i === entries.length - 1;
    const isCollapsed = depth <= 1 && child.children.size > 0;
    yield `${indent}${isLast ? "└─ " : "├─ "}${name}${isCollapsed ? ` (${child.keyCount} keys)` : ""}`;
    if (!isCollapsed) yield* renderTree(child, `${indent}${isLast ? "   " : "│  "}`, depth - 1);
  }
}

const toObject = (node: TreeNode): Record<string, unknown> =>
  Object.fromEntries([...node.children].map(([name, child]) => [name, toObject(child)]));
