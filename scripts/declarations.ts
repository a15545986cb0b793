// Finds the declarations that the entry points' exports reach. Only those ship, and the report of the API lists them.
import { readFileSync } from "node:fs";
import path from "node:path";
import { parseSync, type Node } from "oxc-parser";
import { isolatedDeclarationSync } from "rolldown/experimental";

type Specifier = Extract<Node, { type: `Import${string}Specifier` | "ImportSpecifier" | "ExportSpecifier" }>;

export interface Declaration {
  readonly name: string;
  readonly node: Node;
  readonly statement: Node;
  readonly module: Module;
}

export interface Module {
  readonly file: string;
  readonly source: string;
  readonly statements: readonly Node[];
  /** The source with its comments blanked, which keeps the offsets valid. */
  readonly text: string;
  readonly declarations: Declaration[];
  /** The names that something public refers to. */
  readonly used: Set<string>;
  /** Names that are imported, re-exported or renamed. `file` is undefined for another package. */
  readonly links: Map<string, { readonly file: string | undefined; readonly name: string }>;
  readonly exports: string[];
  readonly starExports: string[];
}

export interface ReachedDeclarations {
  readonly modules: ReadonlyMap<string, Module>;
  readonly reached: ReadonlySet<Declaration>;
  exportsOf(file: string): readonly string[];
}

export const read = (file: string): string => readFileSync(file, "utf8").replaceAll("\r\n", "\n");

export function* descendants(value: unknown): Generator<Node> {
  if (typeof value !== "object" || value === null) return;
  if ("type" in value) yield value as Node;
  for (const child of Object.values(value)) yield* descendants(child);
}

const isDeclarationFile = (file: string): boolean => file.endsWith(".d.ts");
const nameOf = (id: { readonly name: string } | { readonly value: string }): string => ("name" in id ? id.name : id.value);
const specifiersOf = (statement: Node): readonly Specifier[] => ("specifiers" in statement ? statement.specifiers : []);
/** Returns the name that a specifier adds to its module. */
const bindingOf = (specifier: Specifier): string => nameOf("exported" in specifier ? specifier.exported : specifier.local);

/** Resolves an import to a file of the importer's kind, or to undefined for another package. */
function locate(importer: string, from: string): string | undefined {
  if (!from.startsWith(".")) return undefined;
  return path.resolve(importer, "..", isDeclarationFile(importer) ? from.replace(/\.[jt]s$/, ".d.ts") : from);
}

/** With `isolatedDeclarations`, a source file's declarations need neither other files nor the type checker. */
function readDeclarations(file: string): string {
  if (isDeclarationFile(file)) return read(file);
  const { code, errors } = isolatedDeclarationSync(file, read(file));
  if (errors.length > 0) throw new Error(`${file}: ${errors[0]!.message}`);
  return code;
}

function declaredName(node: Node): string | undefined {
  const id = node.type === "VariableDeclaration" ? node.declarations[0]!.id : "id" in node ? node.id : null;
  return id?.type === "Identifier" ? id.name : id?.type === "Literal" ? id.raw! : undefined;
}

/** Returns the first identifier of a name such as `a.b.c`. */
function firstName(node: Node | null): string | undefined {
  if (node?.type === "TSQualifiedName") return firstName(node.left);
  if (node?.type === "MemberExpression") return firstName(node.object);
  return node?.type === "Identifier" ? node.name : undefined;
}

function referenceOf(node: Node): string | undefined {
  if ("typeName" in node) return firstName(node.typeName);
  if ("exprName" in node) return firstName(node.exprName);
  if ("superClass" in node) return firstName(node.superClass);
  if ("key" in node && "computed" in node && node.computed) return firstName(node.key);
  return "expression" in node && typeof node.expression === "object" ? firstName(node.expression) : undefined;
}

function parseModule(file: string): Module {
  const source = readDeclarations(file);
  const { program, comments } = parseSync(file, source, { lang: "dts" });
  const module: Module = {
    file,
    source,
    statements: program.body,
    text: comments.reduce((rest, { start, end }) => rest.slice(0, start) + "\0".repeat(end - start) + rest.slice(end), source),
    declarations: [],
    used: new Set(),
    links: new Map(),
    exports: [],
    starExports: [],
  };
  for (const statement of program.body) {
    const from = "source" in statement && statement.source !== null ? locate(file, statement.source.value) : file;
    if (statement.type === "ExportAllDeclaration") module.starExports.push(from!);
    for (const specifier of specifiersOf(statement)) {
      const original = nameOf("imported" in specifier ? specifier.imported : specifier.local);
      if (from !== file || bindingOf(specifier) !== original)
        module.links.set(bindingOf(specifier), {
          file: from,
          name: specifier.type === "ImportNamespaceSpecifier" ? "*" : original,
        });
      if ("exported" in specifier) module.exports.push(bindingOf(specifier));
    }
    const node = ("declaration" in statement ? statement.declaration : null) ?? statement;
    const name = declaredName(node);
    if (name !== undefined) module.declarations.push({ name, node, statement, module });
    if (statement.type === "ExportDefaultDeclaration") {
      module.links.set("default", { file, name: name ?? firstName(node)! });
      module.exports.push("default");
    } else if (node !== statement || node.type === "TSModuleDeclaration") module.exports.push(name!);
  }
  return module;
}

/** The entry files are either sources or declaration files. */
export function reachDeclarations(entryFiles: readonly string[]): ReachedDeclarations {
  const modules = new Map<string, Module>();
  const load = (file: string): Module => modules.getOrInsertComputed(file, parseModule);
  const exportsOf = (file: string): string[] => [...load(file).exports, ...load(file).starExports.flatMap(exportsOf)];
  const reached = new Set<Declaration>();
  function reach(file: string | undefined, name: string): void {
    if (file === undefined) return;
    if (name === "*") return exportsOf(file).forEach((each) => reach(file, each));
    const { declarations, used, links, starExports } = load(file);
    if (used.has(name)) return;
    used.add(name);
    for (const declaration of declarations) if (declaration.name === name) reached.add(declaration);
    const link = links.get(name);
    if (link !== undefined) reach(link.file, link.name);
    for (const source of starExports) if (exportsOf(source).includes(name)) reach(source, name);
  }

  for (const file of entryFiles) reach(file, "*");
  // The set grows during the iteration.
  for (const { node, module } of reached) {
    for (const child of descendants(node)) {
      const reference = referenceOf(child);
      if (reference !== undefined) reach(module.file, reference);
      if (child.type === "TSImportType") reach(locate(module.file, child.source.value), firstName(child.qualifier) ?? "*");
    }
  }
  return { modules, reached, exportsOf };
}

/** Returns the text of a module without the declarations, imports and exports that nothing public uses. */
export function withoutUnused({ source, statements, declarations, used }: Module): string {
  const unused = new Set(declarations.filter(({ name }) => !used.has(name)).map(({ statement }) => statement));
  const parts = statements.map((statement, index) => {
    // A statement's doc comment precedes it.
    const start = statements[index - 1]?.end ?? 0;
    const { end } = statement;
    const specifiers = specifiersOf(statement);
    const [first] = specifiers;
    if (first === undefined) return unused.has(statement) ? "" : source.slice(start, end);
    const kept = specifiers.filter((specifier) => used.has(bindingOf(specifier)));
    if (kept.length === 0) return "";
    // A default import is outside the braces.
    if (first.type === "ImportDefaultSpecifier") return source.slice(start, end);
    const names = kept.map((specifier) => source.slice(specifier.start, specifier.end)).join(", ");
    return source.slice(start, first.start) + names + source.slice(specifiers.at(-1)!.end, end);
  });
  return `${parts.join("").trim()}\n`;
}
