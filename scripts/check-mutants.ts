// Checks that the text which each mutant replaces still exists. Most mutants run only in the longer tiers, which would
// report a stale one long after the change that caused it.
import { readFileSync } from "node:fs";
import path from "node:path";
import { parseSync, Visitor, type Node } from "oxc-parser";
import { filesUnder, root } from "./prepare.ts";

const texts = new Map(
  ["src", "test"]
    .flatMap((name) => [...filesUnder(path.join(root, name))])
    .filter((file) => file.endsWith(".ts"))
    .map(
      (file) =>
        [path.relative(root, file).replaceAll(path.sep, "/"), readFileSync(file, "utf8").replaceAll("\r\n", "\n")] as const,
    ),
);
const isTest = (file: string): boolean => !file.startsWith("src/") || file.endsWith(".test.ts") || file.includes("/test/");
const sources = [...texts].filter(([file]) => !file.endsWith(".test.ts"));

/** Returns the value of a constant string, which may be that of one of the file's constants. */
function stringOf(node: Node | null | undefined, text: string): string | undefined {
  if (node?.type === "TemplateLiteral" && node.expressions.length === 0) return node.quasis[0]!.value.cooked!;
  if (node?.type === "Identifier") return new RegExp(`^const ${node.name} = "([\\w./-]+\\.ts)";`, "m").exec(text)?.[1];
  return node?.type === "Literal" && typeof node.value === "string" ? node.value : undefined;
}

for (const [file, text] of texts) {
  if (!isTest(file) || !/\bfind\b[:,]|\bEdit\b|MUTANTS|[mM]utants\(/.test(text)) continue;
  /** `target` may be the end of a path, because many tests add a directory to it. */
  const check = (target: string | undefined, find: string): void => {
    const suffix = `/${target?.replace(/^(\.\.?\/)+/, "") ?? ""}`;
    const candidates = sources.filter(([name]) => (target === undefined ? name.startsWith("src/") : `/${name}`.endsWith(suffix)));
    if (candidates.some(([, source]) => source.split(find).length === 2)) return;
    process.stdout.write(`${file}: this text must occur once in ${target ?? "a file of src"}: ${find}\n`);
    process.exitCode = 1;
  };
  /** Arguments and rows end with the text and its replacement, which follow the file unless a helper supplies that. */
  const checkList = (nodes: readonly (Node | null)[], mayOmitFile: boolean): void => {
    const strings = nodes.map((node) => stringOf(node, text));
    const at = strings.findIndex((each) => each?.endsWith(".ts"));
    if (at >= 0 && strings[at + 1] !== undefined && !strings[at + 1]!.endsWith(".ts") && nodes.length > at + 2)
      check(strings[at], strings[at + 1]!);
    else if (at < 0 && mayOmitFile && strings.at(-2) !== undefined) check(undefined, strings.at(-2)!);
  };
  const isHelper = (callee: Node): boolean =>
    callee.type === "Identifier" &&
    new RegExp(`^const ${callee.name} = \\([^)]*find: string, replace: string\\)`, "m").test(text);
  new Visitor({
    ObjectExpression({ properties }) {
      const fields = properties.filter((property) => property.type === "Property");
      const [target, find] = ["file", "find"].map((name) =>
        stringOf(fields.find(({ key }) => key.type === "Identifier" && key.name === name)?.value, text),
      );
      if (find !== undefined && (target?.endsWith(".ts") ?? true)) check(target, find);
    },
    ArrayExpression: ({ elements }) => checkList(elements, false),
    CallExpression: (call) => checkList(call.arguments, isHelper(call.callee)),
  }).visit(parseSync(file, text).program);
}
