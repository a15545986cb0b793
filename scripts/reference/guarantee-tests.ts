/**
 * Lists the tests of each guarantee. A comment in each section of docs/guarantees.md names its guarantees, and a doc comment
 * with the tag `@guarantee NAME` precedes each test that proves one. The rest of that comment is the guarantee's fine print.
 */
import path from "node:path";
import { read } from "../declarations.ts";
import { filesUnder, root } from "../prepare.ts";
import { code, fillTemplate, fromDocComment } from "./markdown.ts";

interface TaggedTest {
  readonly guarantees: readonly string[];
  readonly file: string;
  /** Undefined for a checker, whose tag is at the top of its file. */
  readonly title: string | undefined;
  readonly finePrint: string;
}

const TAG = /\/\*\*[\s*]*@guarantee ([\w -]*\w)([^]*?)\*\//g;
const STRING = /"((?:[^"\\\n]|\\.)*)"|'((?:[^'\\\n]|\\.)*)'|`([^`]*)`/;

/** A test's title is the first string after its tag. */
export function findTaggedTests(file: string, source: string): readonly TaggedTest[] {
  return [...source.matchAll(TAG)].map(({ 0: comment, 1: names, 2: finePrint, index }) => {
    const literal = index === 0 ? undefined : STRING.exec(source.slice(index + comment.length))?.[0];
    const title = literal
      ?.slice(1, -1)
      .replaceAll(/\\(.)/g, "$1")
      .replaceAll(/\$\{[^}]*\}?/g, "…");
    return { guarantees: names!.split(" "), file, title, finePrint: fromDocComment(finePrint!) };
  });
}

/** Throws if a guarantee has no test, or if a test names an unknown guarantee. */
export function listTests(guaranteesPage: string, tests: readonly TaggedTest[]): string {
  const sections = guaranteesPage.split(/^## /m).flatMap((section) => {
    const names = /^<!-- guarantees (.*) -->$/m.exec(section)?.[1]!.split(" ");
    return names === undefined ? [] : [{ heading: section.slice(0, section.indexOf("\n")), names }];
  });
  const known = sections.flatMap(({ names }) => names);
  for (const { file, guarantees } of tests) {
    const unknown = guarantees.find((name) => !known.includes(name));
    if (unknown !== undefined) throw new Error(`${file} names the guarantee ${unknown}, which docs/guarantees.md lacks`);
  }
  const describe = (name: string): string => {
    const own = tests.filter(({ guarantees }) => guarantees.includes(name));
    if (own.every(({ title }) => title === undefined)) throw new Error(`no test has the tag @guarantee ${name}`);
    const finePrint = own.filter((test) => test.guarantees[0] === name && test.finePrint !== "").map((test) => test.finePrint);
    const items = own.map(({ file, title }) => `* ${code(file)}${title === undefined ? "" : `: ${title}`}`);
    return [`### ${name}`, ...finePrint, "Tests:", items.join("\n")].join("\n\n");
  };
  return sections.flatMap(({ heading, names }) => [`## ${heading}`, ...names.map(describe)]).join("\n\n");
}

export function renderGuaranteeTests(): string {
  const tests = ["src", "test"]
    .flatMap((directory) => [...filesUnder(path.join(root, directory))])
    .map((file) => path.relative(root, file).replaceAll(path.sep, "/"))
    .filter((file) => /\.(?:ts|pml)$/.test(file) && !file.includes("/node_modules/"))
    .toSorted()
    .flatMap((file) => findTaggedTests(file, read(path.join(root, file))));
  return fillTemplate("guarantee-tests.md", { guarantees: listTests(read(path.join(root, "docs/guarantees.md")), tests) });
}
