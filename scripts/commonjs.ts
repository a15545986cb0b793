// Computes the edits with which src/commonjs-loader.cts turns each of the library's ES modules into a function.
import { parseSync, type Node } from "oxc-parser";

type Edit = readonly [start: number, end: number, text: string];
type Statement<Type extends Node["type"]> = Extract<Node, { type: Type }>;

const isChunk = (id: string): boolean => /^\.\/.*\.js$/.test(id);
const nameOf = (id: { readonly name: string } | { readonly value: string }): string => ("name" in id ? id.name : id.value);
const pair = (key: string, value: string): string => (key === value ? key : `${key}:${value}`);

/** As in Node.js, the default export of a CommonJS module is its `module.exports`. */
function replaceImport({ source, specifiers }: Statement<"ImportDeclaration">): string {
  const loaded = `__load(${JSON.stringify(source.value)})`;
  const names = specifiers.flatMap((each) =>
    each.type === "ImportSpecifier" ? pair(nameOf(each.imported), each.local.name) : [],
  );
  const wholes = specifiers.flatMap(({ type, local }) => (type === "ImportSpecifier" ? [] : `, ${local.name} = ${loaded}`));
  return `const {${names.join(",")}} = ${loaded}${wholes.join("")};`;
}

/** The importers get a copy of each export, once the module has run. Throws if that differs from the bindings of ES modules. */
function replaceExport(id: string, statement: Statement<"ExportNamedDeclaration">, body: readonly Node[]): string {
  if (statement !== body.at(-1) || statement.declaration !== null)
    throw new Error(`${id}: expected one list of exports, at the end`);
  const variables = body.flatMap((each) => (each.type === "VariableDeclaration" && each.kind === "let" ? each.declarations : []));
  for (const { local } of statement.specifiers) {
    if (variables.some((variable) => variable.id.type === "Identifier" && variable.id.name === nameOf(local)))
      throw new Error(`${id} exports the variable ${nameOf(local)} to another chunk; export a function that reads it`);
  }
  const owner = statement.source === null ? "" : `__load(${JSON.stringify(statement.source.value)}).`;
  const fields = statement.specifiers.map(({ exported, local }) => pair(nameOf(exported), owner + nameOf(local)));
  return `return {${fields.join(",")}};`;
}

/** Returns the edits of the entry points and of every chunk that they import, by IDs such as "./index.js". */
export function findEdits(entryIds: readonly string[], read: (id: string) => string): Record<string, readonly Edit[]> {
  const ids = new Set(entryIds);
  const editsById: Record<string, readonly Edit[]> = {};
  // The set grows during the iteration.
  for (const id of ids) {
    const source = read(id);
    const { program, module } = parseSync(id, source);
    const edits: Edit[] = module.importMetas.map(({ start, end }) => [start, end, "({ url: __url })"]);
    for (const { start, end, moduleRequest } of module.dynamicImports) {
      const literal = source.slice(moduleRequest.start, moduleRequest.end);
      if (!isChunk(literal.slice(1, -1))) continue;
      ids.add(literal.slice(1, -1));
      edits.push([start, end, `Promise.resolve(${literal}).then(__load)`]);
    }
    for (const statement of program.body) {
      const { start, end } = statement;
      if (statement.type === "ExportNamedDeclaration") edits.push([start, end, replaceExport(id, statement, program.body)]);
      if (statement.type === "ImportDeclaration") edits.push([start, end, replaceImport(statement)]);
      if ("source" in statement && statement.source !== null && isChunk(statement.source.value)) ids.add(statement.source.value);
    }
    editsById[id] = edits.toSorted(([a], [b]) => a - b);
  }
  return editsById;
}
