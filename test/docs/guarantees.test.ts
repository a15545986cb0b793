/** Tests that every guarantee in docs/guarantees.md has tests in docs/guarantee-tests.md, and that they exist. */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT, readText } from "../support/paths.ts";

const guarantees = readText("docs/guarantees.md");
const tests = readText("docs/guarantee-tests.md");
const page = guarantees + tests;

interface Citation {
  readonly file: string;
  readonly name: string | undefined;
}

const parseCitations = (text: string): readonly Citation[] =>
  [...text.matchAll(/^\* `((?:src|test)\/[^`]+)`(?:: (.+))?$/gm)].map((match) => ({ file: match[1]!, name: match[2] }));

/**
 * Returns whether the source contains the test name, as a string or as a template's text before its
 * first placeholder.
 */
function hasTest(source: string, name: string): boolean {
  return [`"${name.replaceAll('"', '\\"')}"`, `\`${name}\``, `\`${name} \${`].some((text) => source.includes(text));
}

/** Lists the problems with a page's test citations. */
function findProblems(text: string): readonly string[] {
  const problems: string[] = [];
  for (const { file, name } of parseCitations(text)) {
    if (!existsSync(join(ROOT, file))) problems.push(`${file} does not exist`);
    else if (name !== undefined && !hasTest(readText(file), name)) problems.push(`${file} has no test "${name}"`);
  }
  return problems;
}

test("every test that the guarantees cite exists", () => {
  assert.deepEqual(findProblems(page), []);
  assert.ok(parseCitations(page).length > 50);
});

test("every guarantee cites tests", () => {
  // A section for users is numbered, or lists the guarantees that it covers in a comment.
  const numbers = (text: string): ReadonlySet<string> =>
    new Set(text.match(/(?<=^## )\d+|(?<=^<!-- guarantees )[\d ]+(?= -->)/gm)!.flatMap((list) => list.split(" ")));
  assert.deepEqual(numbers(tests), numbers(guarantees));
  for (const section of tests.split(/^## /m).slice(1)) {
    const title = section.slice(0, section.indexOf("\n"));
    if (/^\d/.test(title))
      assert.ok(
        parseCitations(section).some(({ name }) => name !== undefined),
        title,
      );
  }
});

test("every line that looks like a test citation parses as one", () => {
  const lines = page.split("\n").filter((line) => /^\s*[*-] ?`?(?:src|test)\//.test(line) || line.startsWith("* `"));
  assert.equal(lines.length, parseCitations(page).length);
});

test("a missing file and a missing test are detected", () => {
  const text = "* `src/nowhere.test.ts`: nothing\n* `test/docs/guarantees.test.ts`: a name that nobody gave\n";
  assert.equal(findProblems(text).length, 2);
});
