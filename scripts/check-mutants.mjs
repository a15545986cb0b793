// Checks that the text which each mutant replaces still exists. Most mutants run only in the longer tiers, which would
// report a stale one long after the change that caused it.
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { parseSync, Visitor } from "oxc-parser";
import { filesUnder, root } from "./prepare.mjs";

const read = (file) => readFileSync(file, "utf8").replaceAll("\r\n", "\n");
const files = ["src", "test"].flatMap((name) => [...filesUnder(path.join(root, name))]).filter((file) => file.endsWith(".ts"));
const isSource = (file) => file.startsWith(path.join(root, "src")) && !file.endsWith(".test.ts");
const allSources = files.filter(isSource).map(read).join("\n");

/** Returns the value of an object's property if it is a constant string. */
function stringOf(object, name) {
  const node = object.properties.find(({ key }) => key?.name === name)?.value;
  if (node?.type === "TemplateLiteral" && node.expressions.length === 0) return node.quasis[0].value.cooked;
  return typeof node?.value === "string" ? node.value : undefined;
}

for (const file of files) {
  const text = read(file);
  if (!text.includes("find:")) continue;
  const check = (object) => {
    const [find, target] = [stringOf(object, "find"), stringOf(object, "file")];
    const source = target && path.join(root, "src", target);
    if (find === undefined || (source !== undefined && !existsSync(source))) return;
    if (source === undefined ? allSources.includes(find) : read(source).split(find).length === 2) return;
    process.stdout.write(`${path.relative(root, file)}: this text must occur once in ${target ?? "src"}: ${find}\n`);
    process.exitCode = 1;
  };
  new Visitor({ ObjectExpression: check }).visit(parseSync(file, text).program);
}
