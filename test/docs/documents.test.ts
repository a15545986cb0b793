/** Tests that the documentation's code can be run, and that its indexes are complete. */
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { transformSync } from "esbuild";
import { DOCUMENTS, USER_PAGES, extractBlocks } from "./documents.ts";
import { linkTargets } from "./links.ts";
import { ROOT, readText } from "../support/paths.ts";

const blocks = DOCUMENTS.flatMap(extractBlocks);

/** How many blocks of each page are marked "no-run". The tutorials' tests run theirs, and the others need several machines. */
const UNRUN_BLOCKS = {
  "docs/cluster.md": 2,
  "docs/production.md": 1,
  "docs/replacing-redis.md": 1,
  "docs/security.md": 1,
  "docs/tutorial.md": 1,
};

test("these tests run every TypeScript block of the manual, with few exceptions", () => {
  const unrun = USER_PAGES.flatMap((page) => {
    const fences = readText(page).match(/^\s*```(?:ts|typescript)\b/gm) ?? [];
    const count = fences.length - blocks.filter(({ document, isRunnable }) => document === page && isRunnable).length;
    return count === 0 ? [] : [[page, count] as const];
  });
  assert.deepEqual(Object.fromEntries(unrun), UNRUN_BLOCKS);
});

test("the README's first example runs as printed, with nothing hidden", () => {
  const [, printed = ""] = /^```ts\n([^]*?)^```$/m.exec(readText("README.md"))!;
  assert.equal(extractBlocks("README.md")[0]!.code.trim(), printed.trim());
  // Readers paste it into an .mjs file.
  assert.doesNotThrow(() => transformSync(printed, { loader: "js", format: "esm" }));
});

/** Returns a page without its comments. */
const visibleText = (page: string): string => readText(page).replaceAll(/<!--[^]*?-->/g, "");

test("the index of docs/ names every page, and that of examples/ every example", () => {
  const index = "docs/README.md";
  const linked = new Set([index, ...linkTargets(index)]);
  const pages = DOCUMENTS.filter((name) => name.startsWith("docs/"));
  assert.deepEqual(
    pages.filter((page) => !linked.has(page) && !readText(index).includes(`\`${page}\``)),
    [],
  );
  const examples = ["examples", "examples/coordination"].flatMap((directory) => readdirSync(path.join(ROOT, directory)));
  assert.deepEqual(
    examples.filter(
      (name) => !/^(?:README\.md|coordination|.*\.env)$/.test(name) && !readText("examples/README.md").includes(`\`${name}\``),
    ),
    [],
  );
});

/** What the site's column shows without scrolling, in a window that is 1,280 pixels wide. */
const EXAMPLE_COLUMNS_MAX = 80;

/**
 * Returns the lines of code and commands that users see and that match. Configuration files are left as their tools want them.
 */
function findExampleLines(matches: (line: string, page: string) => boolean): readonly string[] {
  return USER_PAGES.flatMap((page) =>
    (visibleText(page).match(/^```(?:ts|js|sh|console)\b[^]*?^```$|^ {4}d-engine .*/gm) ?? [])
      .flatMap((example) => example.split("\n"))
      .filter((line) => matches(line, page))
      .map((line) => `${page}: ${line}`),
  );
}

test("every example fits the site's column", () => {
  assert.ok(findExampleLines(() => true).length > 500);
  assert.deepEqual(
    findExampleLines((line) => line.length > EXAMPLE_COLUMNS_MAX),
    [],
  );
});

test("only the guide to testing shows assertions or a test cluster, which belong in a setup or check comment", () => {
  assert.deepEqual(
    findExampleLines((line, page) => /\bassert\b|createTestCluster/.test(line) && page !== "docs/testing.md"),
    [],
  );
});

test("no example has `using` at the top level, where it would close its resource as soon as the module has loaded", () => {
  assert.deepEqual(
    findExampleLines((line) => /^(?:await )?using /.test(line)),
    [],
  );
});

test("every setup and check comment is next to a block, and so runs", () => {
  for (const document of USER_PAGES) {
    const code = blocks.filter((block) => block.document === document).map((block) => block.code);
    for (const [, hidden = ""] of readText(document).matchAll(/<!-- (?:setup|check)\s([^]*?)-->/g))
      assert.ok(
        code.some((each) => each.includes(hidden)),
        `${document}: ${hidden}`,
      );
  }
});

test("the documents in the package link only to files in the package", () => {
  const { files } = JSON.parse(readFileSync(path.join(ROOT, "package.json"), "utf8")) as { readonly files: readonly string[] };
  const isPacked = (file: string): boolean => {
    const isUnder = (entry: string): boolean => file === entry || file.startsWith(`${entry}/`);
    return (
      ["README.md", "LICENSE", ...files].some(isUnder) && !files.some((entry) => entry[0] === "!" && isUnder(entry.slice(1)))
    );
  };
  const links = DOCUMENTS.filter(isPacked).flatMap((document) => linkTargets(document).map((target) => ({ document, target })));
  assert.ok(links.length > 100);
  assert.deepEqual(
    links.filter(({ target }) => !isPacked(target)),
    // The picture is for those who browse the repository, and would enlarge every install.
    [{ document: "README.md", target: "docs/dashboard.webp" }],
  );
});
