// Renders TypeDoc's model of the shipped declarations as Markdown, one page per name. TypeDoc's Markdown plugin would put the
// value `Engine` and the interface `Engine` on separate pages, and add several headings to every method. The site has its own
// TypeScript 6, because TypeDoc does not support 7.
import path from "node:path";
import { Application, Comment, ReflectionKind, TSConfigReader } from "typedoc";
import manifest from "../../package.json" with { type: "json" };
import { root } from "../../scripts/prepare.ts";

const ENTRY_POINTS = ["index", ...Object.keys(manifest.typesVersions["*"])];

/** Client consists of these, and has all of their members on its page. */
const CLIENT_PARTS = new Set(["Primitives", "Features"]);

const SIGNATURE_WIDTH = 80;

/** Returns the declarations of each name, with the first entry point that exports it. A type that is only referenced has none. */
async function readDeclarations() {
  const application = await Application.bootstrapWithPlugins(
    {
      entryPoints: ENTRY_POINTS.map((name) => `../dist/types/${name}.d.ts`),
      tsconfig: path.join(root, "site/generate/tsconfig.reference.json"),
      plugin: ["typedoc-plugin-missing-exports"],
      internalModule: "internal",
      excludeExternals: true,
      skipErrorChecking: true,
      disableGit: true,
      sourceLinkTemplate: "{path}",
      readme: "none",
      sort: ["source-order"],
      logLevel: "Warn",
    },
    [new TSConfigReader()],
  );
  const project = await application.convert();
  if (project === undefined) throw new Error("TypeDoc could not read dist/types; run npm run build");
  const symbols = new Map();
  function add(reflection, entryPoint) {
    const { name } = reflection;
    if (name === "internal") return reflection.children.forEach((child) => add(child));
    if (CLIENT_PARTS.has(name)) return;
    const symbol = symbols.get(name) ?? { name, declarations: new Map() };
    symbols.set(name, symbol);
    symbol.entryPoint ??= entryPoint;
    // `Engine` is a value, an interface, and an empty interface that extends that one.
    const isAlias = reflection.kindOf(ReflectionKind.Reference) || reflection.extendedTypes?.[0].reflection?.name === name;
    if (!isAlias) symbol.declarations.set(`${reflection.kind} ${reflection.sources[0].fileName}`, reflection);
  }
  for (const name of ENTRY_POINTS)
    for (const child of project.getChildByName([name]).children) add(child, name === "index" ? "d-engine" : `d-engine/${name}`);
  return symbols;
}

const fileOf = (name) => `${name.toLowerCase()}.md`;
const escapeHtml = (text) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
const paragraphs = (...parts) => parts.flat(Infinity).filter(Boolean).join("\n\n");

/** Formats string literals as code, so that sample URLs do not become links, and links the paths of guides. */
const prose = (parts) =>
  Comment.combineDisplayParts(
    parts?.map((part) => (part.kind === "text" ? { ...part, text: part.text.replaceAll(/"[^"\s]+"/g, "`$&`") } : part)),
  ).replaceAll(/\bdocs\/([\w/-]+\.md(?:#[\w-]+)?)/g, "[$&](../$1)");

const describe = ({ comment }) =>
  paragraphs(
    comment?.hasModifier("@experimental") &&
      "**[Experimental](../guarantees.md#experimental):** it can change in a minor release.",
    prose(comment?.summary),
    comment?.blockTags.map(({ content }) => prose(content)),
  );

const typeParameters = (reflection) =>
  reflection.typeParameters === undefined
    ? ""
    : `<${reflection.typeParameters.map(({ name, type }) => (type === undefined ? name : `${name} extends ${type}`)).join(", ")}>`;

const formatField = ({ name, flags, type }) => `${flags.isRest ? "..." : ""}${name}${flags.isOptional ? "?" : ""}: ${type}`;

function formatCall(name, signature) {
  const parameters = (signature.parameters ?? []).map(formatField);
  const format = (list) => `${name}${typeParameters(signature)}(${list}): ${signature.type}`;
  const line = format(parameters.join(", "));
  return line.length <= SIGNATURE_WIDTH || parameters.length === 0 ? line : format(`\n  ${parameters.join(",\n  ")},\n`);
}

function formatAlias(alias) {
  const head = `type ${alias.name}${typeParameters(alias)} =`;
  const line = `${head} ${alias.type}`;
  if (line.length <= SIGNATURE_WIDTH || alias.type.types === undefined) return line;
  const isUnion = alias.type.type === "union";
  const operands = alias.type.types.map((type) => type.stringify(isUnion ? "unionElement" : "intersectionElement"));
  return [head, ...operands].join(isUnion ? "\n  | " : "\n  & ");
}

/** Returns list items for the comments inside a type, on its fields and on the variants of a union. */
function nestedNotes(type) {
  if (type === undefined) return [];
  const item = (label, text) => (text === "" ? [] : [`* \`${label}\`: ${text.replaceAll("\n", "\n  ")}`]);
  const fields = (type.declaration?.children ?? []).flatMap((field) => [
    ...item(field.name, describe(field.signatures?.[0] ?? field)),
    ...nestedNotes(field.type),
  ]);
  const variants = (type.types ?? []).flatMap((variant, index) => [
    ...item(variant.declaration?.getChildByName("kind")?.type ?? variant, prose(type.elementSummaries?.[index])),
    ...nestedNotes(variant),
  ]);
  return [...fields, ...variants, ...nestedNotes(type.elementType)];
}

/** Includes inherited members, except that Client's are not repeated for its subtypes. */
function membersOf(declaration) {
  const members =
    declaration.children ?? (declaration.kindOf(ReflectionKind.Variable) ? declaration.type.declaration?.children : []) ?? [];
  const isClient = declaration.extendedTypes?.some(({ name }) => name === "Client");
  const rank = ({ inheritedFrom }) => (inheritedFrom === undefined ? 0 : inheritedFrom.name.startsWith("Primitives.") ? 1 : 2);
  return members.filter(({ flags }) => !(isClient && flags.isInherited)).toSorted((a, b) => rank(a) - rank(b));
}

function renderPage({ name, declarations, entryPoint }, symbols) {
  const link = (word) => (word !== name && symbols.has(word) ? `<a href="../${word.toLowerCase()}/">${word}</a>` : word);
  const code = (text) =>
    `<pre class="signature">${escapeHtml(text.replaceAll(`${name}Interface`, name)).replaceAll(/(?<!")\b[A-Z]\w+/g, link)}</pre>`;
  const render = (reflection, prefix = "") =>
    reflection.signatures?.map((signature) => [
      code(formatCall(`${signature.kindOf(ReflectionKind.ConstructorSignature) ? "new " : prefix}${signature.name}`, signature)),
      describe(signature) || describe(reflection),
    ]) ?? [
      code(reflection.kindOf(ReflectionKind.TypeAlias) ? formatAlias(reflection) : formatField(reflection)),
      describe(reflection),
      nestedNotes(reflection.type).join("\n"),
    ];
  function introduce(declaration) {
    if (!declaration.kindOf(ReflectionKind.ClassOrInterface))
      return membersOf(declaration).length > 0 ? describe(declaration) : render(declaration);
    const parents = (declaration.extendedTypes ?? []).filter((type) => !CLIENT_PARTS.has(type.name)).join(", ");
    const keyword = declaration.kindOf(ReflectionKind.Class) ? "class" : "interface";
    return [code(`${keyword} ${name}${typeParameters(declaration)}${parents && ` extends ${parents}`}`), describe(declaration)];
  }
  // Static members come first.
  const sorted = [...declarations.values()].toSorted((a, b) => a.kind - b.kind);
  return paragraphs(
    `# ${name}`,
    sorted.toReversed().map(introduce),
    entryPoint !== undefined && `Exported from \`${entryPoint}\`.`,
    sorted.map((declaration) =>
      membersOf(declaration).map((member) => [
        `## ${member.name}${member.signatures === undefined ? "" : "()"}`,
        render(
          member.getSignature ?? member,
          member.flags.isStatic || declaration.kindOf(ReflectionKind.Variable) ? `${name}.` : "",
        ),
      ]),
    ),
  );
}

/**
 * Returns the text of each page by its notional path under docs/, including an index, and the link
 * target of each `Name` and `Name.member`.
 */
export async function createReference() {
  const symbols = await readDeclarations();
  const documents = new Map();
  const targets = new Map();
  for (const symbol of symbols.values()) {
    const file = `docs/reference/${fileOf(symbol.name)}`;
    if (documents.has(file)) throw new Error(`${symbol.name} differs from another name only in case`);
    documents.set(file, renderPage(symbol, symbols));
    targets.set(symbol.name, file);
    for (const { name } of [...symbol.declarations.values()].flatMap(membersOf))
      targets.set(`${symbol.name}.${name}`, `${file}#${name.toLowerCase()}`);
  }
  const exported = [...symbols.values()].filter(({ entryPoint }) => entryPoint !== undefined);
  const index = [...Map.groupBy(exported, ({ entryPoint }) => entryPoint)].map(([entryPoint, group]) => [
    `## ${entryPoint}`,
    '<div class="symbols" data-pagefind-ignore>',
    group
      .map(({ name }) => `* [${name}](reference/${fileOf(name)})`)
      .toSorted((a, b) => a.localeCompare(b, "en"))
      .join("\n"),
    "</div>",
  ]);
  const introduction =
    "Start with `Engine.open` and the methods of `Client`. All calls follow [the same conventions](README.md#conventions).";
  documents.set("docs/reference.md", paragraphs("# API reference", introduction, index));
  return { documents, targets };
}
