/** Tests that the documentation's code can be run, its links resolve, and every error code has a heading. */
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import type { ErrorCode } from "d-engine";
import { MEMBER_SETTINGS } from "../../src/engine/settings/member-settings.ts";
import { OPTION_NAMES } from "../../src/engine/options/resolve-options.ts";
import { settingName, variableName } from "../../src/engine/settings/setting.ts";
import { DOCUMENTS, USER_PAGES, extractBlocks } from "./documents.ts";
import { ROOT, readText } from "../support/paths.ts";

const blocks = DOCUMENTS.flatMap(extractBlocks);

test("these tests run every TypeScript block of a guide", () => {
  for (const guide of DOCUMENTS.filter((name) => name.startsWith("docs/guides/"))) {
    const fences = readText(guide).match(/^\s*```(?:ts|typescript)\b/gm) ?? [];
    const runnable = blocks.filter(({ document, isRunnable }) => document === guide && isRunnable);
    assert.equal(fences.length, runnable.length, `${guide} has a TypeScript block that does not run`);
  }
});

/** Returns a page without its comments and its generated tables. */
const visibleText = (page: string): string =>
  readText(page).replaceAll(/<!-- \w+: written by [^]*?<!-- end of \w+ -->|<!--[^]*?-->/g, "");

test("the README leads to the tutorial, and four pages lead from the one without Redis to a deployed pair", () => {
  const nextOf = (page: string): string => {
    const [, next] = /\*\*Next: \[[^\]]+\]\(([^)]+)\)\.\*\*\n$/.exec(readText(page)) ?? [];
    assert.ok(next !== undefined, `${page} does not end with a link to the next page`);
    return path.posix.join(path.posix.dirname(page), next);
  };
  assert.equal(nextOf("README.md"), "docs/tutorial.md");
  const pages = ["docs/redis-tutorial.md"];
  assert.ok(linkTargets("README.md").includes(pages[0]!));
  while (pages.at(-1) !== "docs/guides/deploy.md") assert.ok(pages.push(nextOf(pages.at(-1)!)) <= 4, pages.join(", "));
});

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
  for (const target of linkTargets("examples/README.md")) assert.ok(existsSync(path.join(ROOT, target)), target);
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
    findExampleLines((line, page) => /\bassert\b|createTestCluster/.test(line) && page !== "docs/guides/testing.md"),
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

test("docs/configuration.md lists exactly the variables that Engine.open reads", () => {
  const page = readText("docs/configuration.md");
  const listed = page.match(/^\|.*/gm)!.flatMap((row) => row.match(/D_ENGINE_\w+/g) ?? []);
  assert.deepEqual(new Set(listed), new Set(MEMBER_SETTINGS.map(({ name }) => variableName(name))));
  for (const option of OPTION_NAMES) {
    const hasVariable = listed.some((variable) => `${variable}_`.startsWith(`${variableName(settingName(option))}_`));
    assert.equal(
      page.split("## Options without a variable")[1]!.split("\n## ")[0]!.includes(`\`${option}\``),
      !hasVariable,
      option,
    );
  }
});

test("docs/errors.md has exactly one heading per error code", () => {
  // The compiler checks that this list is exhaustive.
  const codes: Readonly<Record<ErrorCode, true>> = {
    INVALID_ARGUMENT: true,
    UNAVAILABLE: true,
    TIMEOUT: true,
    ABORTED: true,
    CLOSED: true,
    OVERLOADED: true,
    NO_SPACE: true,
    DISK_FAILED: true,
    CORRUPT: true,
    COMPACTED: true,
    FUTURE_REVISION: true,
    NOT_FOUND: true,
    ALREADY_EXISTS: true,
    REJECTED: true,
    LOST: true,
    UNAUTHENTICATED: true,
    PERMISSION_DENIED: true,
    IN_USE: true,
    INCOMPATIBLE: true,
    UNSUPPORTED: true,
    INVALID_VALUE: true,
    INTERNAL: true,
  };
  const text = readText("docs/errors.md");
  const headings = [...text.matchAll(/^## (.+)$/gm)].map((match) => match[1] ?? "");
  assert.deepEqual(headings.toSorted(), Object.keys(codes).toSorted());
  for (const section of text.split(/^## /m).slice(1)) {
    assert.match(section, /^`details: /m, section.slice(0, 30));
    assert.match(section, /mayHaveApplied/, section.slice(0, 30));
    assert.match(section, /\*What to do:\*/, section.slice(0, 30));
  }
});

/** Returns the files that a document links to, relative to the repository. */
function linkTargets(document: string): readonly string[] {
  return [...readText(document).matchAll(/\]\(([^)#\s]+)(?:#[^)]*)?\)/g)]
    .map(([, target = ""]) => target)
    .filter((target) => !/^[a-z]+:/.test(target))
    .map((target) => path.posix.join(path.posix.dirname(document), target));
}

test("links between documents resolve", () => {
  const broken = DOCUMENTS.flatMap((document) =>
    linkTargets(document).flatMap((target) => (existsSync(path.join(ROOT, target)) ? [] : [`${document}: ${target}`])),
  );
  assert.deepEqual(broken, []);
});

test("links to headings resolve", () => {
  const texts = new Map(DOCUMENTS.map((document) => [document, readText(document)]));
  const toAnchor = (heading: string): string =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w -]/g, "")
      .replaceAll(" ", "-");
  const anchors = new Set(
    [...texts].flatMap(([document, text]) =>
      [...text.matchAll(/^#+ (.*)/gm)].map(([, heading = ""]) => `${document}#${toAnchor(heading)}`),
    ),
  );
  const broken = [...texts].flatMap(([document, text]) =>
    [...text.matchAll(/\]\(([\w./-]*)#([^)]+)\)/g)]
      .map(([, file = "", anchor]) => `${file === "" ? document : path.posix.join(path.posix.dirname(document), file)}#${anchor}`)
      .filter((target) => !anchors.has(target))
      .map((target) => `${document}: ${target}`),
  );
  assert.deepEqual(broken, []);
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
