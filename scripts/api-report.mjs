// Describes the public API: what each entry point exports, and every declaration that those exports
// reach, without comments. `npm run check` compares it with the committed report, and `npm run build -- api`
// rewrites that report. API Extractor does the same, but would bring a second TypeScript compiler.
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { diffLines } from "diff";
import { parseSync } from "oxc-parser";

const REPORT = "test/package/api-report.txt";
/** Types whose shape another library dictates. */
const FOREIGN_TYPES = new Set(["S3Credentials"]);

const read = (file) => readFileSync(file, "utf8").replaceAll("\r\n", "\n");

function* descendants(node) {
  if (typeof node !== "object" || node === null) return;
  if (node.type !== undefined) yield node;
  for (const child of Object.values(node)) yield* descendants(child);
}

function parseModule(file) {
  const text = read(file);
  const { program, comments } = parseSync(file, text);
  const module = {
    /** Comments are blanked, which keeps the offsets valid. */
    text: comments.reduce((rest, { start, end }) => rest.slice(0, start) + "\0".repeat(end - start) + rest.slice(end), text),
    declarations: [],
    /** Names that are imported, re-exported or renamed. `file` is undefined for another package. */
    links: new Map(),
    exports: [],
    starExports: [],
    locate: (from) => (from.startsWith(".") ? path.resolve(file, "..", from.replace(/\.[jt]s$/, ".d.ts")) : undefined),
  };
  for (const statement of program.body) {
    const source = statement.source ? module.locate(statement.source.value) : file;
    if (statement.type === "ExportAllDeclaration") module.starExports.push(source);
    for (const { local, imported, exported } of statement.specifiers ?? []) {
      if (source !== file || exported.name !== local.name)
        module.links.set((exported ?? local).name, { file: source, name: (imported ?? local).name });
      if (exported) module.exports.push(exported.name);
    }
    const node = statement.declaration ?? statement;
    const id = node.id ?? node.declarations?.[0].id;
    const name = id?.name ?? id?.raw;
    if (name !== undefined) module.declarations.push({ name, node, module, file });
    if (statement.type === "ExportDefaultDeclaration") {
      module.links.set("default", { file, name: name ?? node.name });
      module.exports.push("default");
    } else if (statement.declaration || node.type === "TSModuleDeclaration") module.exports.push(name);
  }
  return module;
}

/** Returns the naming convention that a property breaks, if any. */
function brokenConvention(name, type) {
  if (/[a-z](Max|Min)$/.test(name)) return "a limit is named maxX or minX";
  if (/^(what|of|at)$/.test(name)) return "a field is named with a noun";
  if (/^on[A-Z]/.test(name) && !type.includes("=>")) return "onX is a callback; a policy is named ifX";
  if (/(^at|At)Ms$/.test(name)) return "an instant is a Date named xAt";
  if (name.endsWith("At") && !/\bDate\b/.test(type)) return "xAt is a Date";
  if (/^: Date( \| undefined)?$/.test(type) && !name.endsWith("At")) return "a Date is named xAt";
  return undefined;
}

function describeApi(root) {
  const modules = new Map();
  const load = (file) => modules.get(file) ?? modules.set(file, parseModule(file)).get(file);
  const exportsOf = (file) => [...load(file).exports, ...load(file).starExports.flatMap(exportsOf)];
  const reached = new Set();
  function reach(file, name) {
    if (file === undefined) return;
    const { declarations, links, starExports } = load(file);
    for (const declaration of declarations) if (declaration.name === name) reached.add(declaration);
    if (links.has(name)) reach(links.get(name).file, links.get(name).name);
    for (const source of starExports) if (exportsOf(source).includes(name)) reach(source, name);
  }

  const entryPoints = [];
  for (const [entry, conditions] of Object.entries(JSON.parse(read(path.join(root, "package.json"))).exports)) {
    if (conditions.require === undefined) continue;
    const file = path.resolve(root, conditions.require.types);
    const names = [...new Set(exportsOf(file))].sort((a, b) => a.localeCompare(b, "en"));
    for (const name of names) reach(file, name);
    entryPoints.push([`entry point "${entry}" exports`, ...names].join("\n    "));
  }

  const declarations = [];
  const violations = [];
  // The set grows during the iteration.
  for (const { name, node, module, file } of reached) {
    const textOf = ({ start, end }) => module.text.slice(start, end).replace(/\s*\0+/g, "");
    declarations.push({ name, text: textOf(node).replace(/^declare /, "") });
    for (const child of descendants(node)) {
      const reference = child.typeName ?? child.exprName ?? child.superClass ?? child.expression;
      if (reference) reach(file, (reference.left ?? reference).name);
      if (child.type === "TSImportType") reach(module.locate(child.source.value), child.qualifier?.name);
      const broken = child.key?.name && child.typeAnnotation && brokenConvention(child.key.name, textOf(child.typeAnnotation));
      if (broken && !FOREIGN_TYPES.has(name)) violations.push(`${name}.${child.key.name}: ${broken}`);
    }
  }
  declarations.sort((a, b) => a.name.localeCompare(b.name, "en"));
  return { report: `${[...entryPoints, ...declarations.map(({ text }) => text)].join("\n\n")}\n`, violations };
}

export function writeApiReport(root) {
  writeFileSync(path.join(root, REPORT), describeApi(root).report);
}

export function checkApiReport(root) {
  const { report, violations } = describeApi(root);
  const changes = diffLines(read(path.join(root, REPORT)), report)
    .filter(({ added, removed }) => added || removed)
    .map(({ added, value }) => value.trimEnd().replace(/^/gm, added ? "+ " : "- "));
  if (changes.length > 0) changes.push(`The public API differs from ${REPORT}. If that is intended, run: npm run build -- api`);
  return { passed: changes.length + violations.length === 0, output: [...violations, ...changes].join("\n") };
}
