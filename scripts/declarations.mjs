// Finds the declarations that the entry points' exports reach. Only those ship, and the report of the API lists them.
import { readFileSync } from "node:fs";
import path from "node:path";
import { parseSync } from "oxc-parser";

const NAMESPACE = "ImportNamespaceSpecifier";

export const read = (file) => readFileSync(file, "utf8").replaceAll("\r\n", "\n");

export function* descendants(node) {
  if (typeof node !== "object" || node === null) return;
  if (node.type !== undefined) yield node;
  for (const child of Object.values(node)) yield* descendants(child);
}

function parseModule(file) {
  const text = read(file);
  const { program, comments } = parseSync(file, text);
  const module = {
    source: text,
    statements: program.body,
    /** Comments are blanked, which keeps the offsets valid. */
    text: comments.reduce((rest, { start, end }) => rest.slice(0, start) + "\0".repeat(end - start) + rest.slice(end), text),
    declarations: [],
    /** The names that something public refers to. */
    used: new Set(),
    /** Names that are imported, re-exported or renamed. `file` is undefined for another package. */
    links: new Map(),
    exports: [],
    starExports: [],
    locate: (from) => (from.startsWith(".") ? path.resolve(file, "..", from.replace(/\.[jt]s$/, ".d.ts")) : undefined),
  };
  for (const statement of program.body) {
    const source = statement.source ? module.locate(statement.source.value) : file;
    if (statement.type === "ExportAllDeclaration") module.starExports.push(source);
    for (const { type, local, imported, exported } of statement.specifiers ?? []) {
      if (source !== file || exported.name !== local.name)
        module.links.set((exported ?? local).name, { file: source, name: type === NAMESPACE ? "*" : (imported ?? local).name });
      if (exported) module.exports.push(exported.name);
    }
    const node = statement.declaration ?? statement;
    const id = node.id ?? node.declarations?.[0].id;
    const name = id?.name ?? id?.raw;
    if (name !== undefined) module.declarations.push({ name, node, statement, module, file });
    if (statement.type === "ExportDefaultDeclaration") {
      module.links.set("default", { file, name: name ?? node.name });
      module.exports.push("default");
    } else if (statement.declaration || node.type === "TSModuleDeclaration") module.exports.push(name);
  }
  return module;
}

/** Returns the parsed modules by file, the declarations that are reached, and a function that lists a file's exports. */
export function reachDeclarations(entryFiles) {
  const modules = new Map();
  const load = (file) => modules.get(file) ?? modules.set(file, parseModule(file)).get(file);
  const exportsOf = (file) => [...load(file).exports, ...load(file).starExports.flatMap(exportsOf)];
  const reached = new Set();
  function reach(file, name) {
    if (file === undefined) return;
    if (name === "*") return exportsOf(file).forEach((each) => reach(file, each));
    const { declarations, used, links, starExports } = load(file);
    if (used.has(name)) return;
    used.add(name);
    for (const declaration of declarations) if (declaration.name === name) reached.add(declaration);
    if (links.has(name)) reach(links.get(name).file, links.get(name).name);
    for (const source of starExports) if (exportsOf(source).includes(name)) reach(source, name);
  }

  for (const file of entryFiles) reach(file, "*");
  // The set grows during the iteration.
  for (const { node, module, file } of reached) {
    for (const child of descendants(node)) {
      let reference = child.typeName ?? child.exprName ?? child.superClass ?? (child.computed ? child.key : child.expression);
      while (reference?.left ?? reference?.object) reference = reference.left ?? reference.object;
      if (reference?.name) reach(file, reference.name);
      if (child.type === "TSImportType") reach(module.locate(child.source.value), child.qualifier?.name ?? "*");
    }
  }
  return { modules, reached, exportsOf };
}

/** Returns the text of a module without the declarations, imports and exports that nothing public uses. */
export function withoutUnused({ source, statements, declarations, used }) {
  const unused = new Set(declarations.filter(({ name }) => !used.has(name)).map(({ statement }) => statement));
  const parts = statements.map((statement, index) => {
    // A statement's doc comment precedes it.
    const start = statements[index - 1]?.end ?? 0;
    const { specifiers = [], end } = statement;
    if (specifiers.length === 0) return unused.has(statement) ? "" : source.slice(start, end);
    const kept = specifiers.filter(({ local, exported }) => used.has((exported ?? local).name));
    if (kept.length === 0) return "";
    // A default import is outside the braces.
    if (specifiers[0].type === "ImportDefaultSpecifier") return source.slice(start, end);
    const names = kept.map((specifier) => source.slice(specifier.start, specifier.end)).join(", ");
    return source.slice(start, specifiers[0].start) + names + source.slice(specifiers.at(-1).end, end);
  });
  return `${parts.join("").trim()}\n`;
}
