// Describes the public API: what each entry point exports, and every declaration that those exports
// reach, without comments. `npm run check` compares it with the committed report, and `npm run build -- api`
// rewrites that report. API Extractor does the same, but would bring a second TypeScript compiler.
import { writeFileSync } from "node:fs";
import path from "node:path";
import { diffLines } from "diff";
import type { Span } from "oxc-parser";
import { descendants, reachDeclarations, read } from "./declarations.ts";

const REPORT = "test/package/api-report.txt";
/** Types whose shape another library dictates. */
const FOREIGN_TYPES = new Set(["S3Credentials"]);

/** Returns the naming convention that a property breaks, if any. */
function brokenConvention(name: string, type: string): string | undefined {
  if (/[a-z](Max|Min)$/.test(name)) return "a limit is named maxX or minX";
  if (/^(what|of|at)$/.test(name)) return "a field is named with a noun";
  if (/^on[A-Z]/.test(name) && !type.includes("=>")) return "onX is a callback; a policy is named ifX";
  if (/(^at|At)Ms$/.test(name)) return "an instant is a Date named xAt";
  if (name.endsWith("At") && !/\bDate\b/.test(type)) return "xAt is a Date";
  if (/^: Date( \| undefined)?$/.test(type) && !name.endsWith("At")) return "a Date is named xAt";
  return undefined;
}

interface Manifest {
  readonly exports: Readonly<Record<string, { readonly require?: { readonly types: string } }>>;
}

function describeApi(root: string): { readonly report: string; readonly violations: readonly string[] } {
  const { exports } = JSON.parse(read(path.join(root, "package.json"))) as Manifest;
  const entries = Object.entries(exports).flatMap(([entry, conditions]) =>
    conditions.require === undefined ? [] : [{ entry, file: path.resolve(root, conditions.require.types) }],
  );
  const { reached, exportsOf } = reachDeclarations(entries.map(({ file }) => file));
  const entryPoints = entries.map(({ entry, file }) => {
    const names = [...new Set(exportsOf(file))].sort((a, b) => a.localeCompare(b, "en"));
    return [`entry point "${entry}" exports`, ...names].join("\n    ");
  });

  const declarations = [];
  const violations = [];
  for (const { name, node, module } of reached) {
    const textOf = ({ start, end }: Span): string => module.text.slice(start, end).replace(/\s*\0+/g, "");
    declarations.push({ name, text: textOf(node).replace(/^declare /, "") });
    for (const child of descendants(node)) {
      if (!("key" in child && child.key.type === "Identifier" && "typeAnnotation" in child && child.typeAnnotation)) continue;
      const broken = brokenConvention(child.key.name, textOf(child.typeAnnotation));
      if (broken && !FOREIGN_TYPES.has(name)) violations.push(`${name}.${child.key.name}: ${broken}`);
    }
  }
  declarations.sort((a, b) => a.name.localeCompare(b.name, "en"));
  return { report: `${[...entryPoints, ...declarations.map(({ text }) => text)].join("\n\n")}\n`, violations };
}

export function writeApiReport(root: string): void {
  writeFileSync(path.join(root, REPORT), describeApi(root).report);
}

export function checkApiReport(root: string): { readonly passed: boolean; readonly output: string } {
  const { report, violations } = describeApi(root);
  const changes = diffLines(read(path.join(root, REPORT)), report)
    .filter(({ added, removed }) => added || removed)
    .map(({ added, value }) => value.trimEnd().replace(/^/gm, added ? "+ " : "- "));
  if (changes.length > 0) changes.push(`The public API differs from ${REPORT}. If that is intended, run: npm run build -- api`);
  return { passed: changes.length + violations.length === 0, output: [...violations, ...changes].join("\n") };
}
