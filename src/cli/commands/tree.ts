/** `tree` shows keys as a tree of their paths. */
import { withClient } from "../client.ts";
import { ASKING_OPTIONS } from "../remote.ts";
import { isJson, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { shown } from "../output.ts";

/** Maximum number of keys shown. */
const SHOWN_KEYS_MAX = 100_000;
const LEVELS_MAX = 100;

interface Branch {
  readonly branches: Map<string, Branch>;
  keys: number;
}

export const tree: ProgramCommand = {
  spec: {
    name: "tree",
    summary: "Show keys as a tree. Each / starts a new level.",
    words: [{ name: "prefix", optional: true }],
    options: [
      { name: "depth", kind: "number", help: "Number of levels to show. Deeper keys are only counted" },
      ...ASKING_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const depth = line.number("depth") ?? Number.POSITIVE_INFINITY;
    if (depth < 1) throw usageError("--depth must be at least 1");
    const root: Branch = { branches: new Map(), keys: 0 };
    await withClient(line, world, async ({ client, signal }) => {
      for await (const { keyBytes } of client.scan(prefixOf(line), { keysOnly: true, signal })) {
        if (root.keys === SHOWN_KEYS_MAX) return world.say(`only the first ${SHOWN_KEYS_MAX} keys are shown`);
        grow(root, shown(keyBytes));
      }
    });
    if (isJson(line, world)) await world.print(`${JSON.stringify(asObject(root))}\n`);
    else for (const each of drawn(root, "", depth)) await world.print(`${each}\n`);
    return root.keys === 0 ? EXIT.no : EXIT.done;
  },
};

/**
 * Adds a key to the tree, one level per path segment. Depth is capped because a key with thousands
 * of slashes would overflow the stack.
 */
function grow(root: Branch, key: string): void {
  const parts = key.split(/(?<=\/)/);
  let branch = root;
  for (const part of [...parts.slice(0, LEVELS_MAX), ...(parts.length > LEVELS_MAX ? [parts.slice(LEVELS_MAX).join("")] : [])]) {
    branch.keys += 1;
    let next = branch.branches.get(part);
    if (next === undefined) branch.branches.set(part, (next = { branches: new Map(), keys: 0 }));
    branch = next;
  }
  branch.keys += 1;
}

function* drawn(branch: Branch, indent: string, depth: number): Generator<string> {
  const entries = [...branch.branches];
  for (const [i, [name, inner]] of entries.entries()) {
    const isLast = i === entries.length - 1;
    const isCut = depth <= 1 && inner.branches.size > 0;
    yield `${indent}${isLast ? "└─ " : "├─ "}${name}${isCut ? ` (${inner.keys} keys)` : ""}`;
    if (!isCut) yield* drawn(inner, `${indent}${isLast ? "   " : "│  "}`, depth - 1);
  }
}

const asObject = (branch: Branch): Record<string, unknown> =>
  Object.fromEntries([...branch.branches].map(([name, inner]) => [name, asObject(inner)]));
