/** Tests that every guarantee in docs/guarantees.md cites tests, and that they exist. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT } from "../support/paths.ts";

const page = readFileSync(join(ROOT, "docs/guarantees.md"), "utf8");

interface Proof {
  readonly file: string;
  readonly name: string | undefined;
}

const proofsOf = (text: string): readonly Proof[] =>
  [...text.matchAll(/^\* `((?:src|test)\/[^`]+)`(?:: (.+))?$/gm)].map((match) => ({ file: match[1]!, name: match[2] }));

/**
 * Returns whether the source contains the test name, as a string or as a template's text before its
 * first placeholder.
 */
function holds(source: string, name: string): boolean {
  return [`"${name.replaceAll('"', '\\"')}"`, `\`${name}\``, `\`${name} \${`].some((text) => source.includes(text));
}

/** Lists the problems with a page's test citations. */
function problems(text: string): readonly string[] {
  const found: string[] = [];
  for (const { file, name } of proofsOf(text)) {
    if (!existsSync(join(ROOT, file))) found.push(`${file} does not exist`);
    else if (name !== undefined && !holds(readFileSync(join(ROOT, file), "utf8"), name))
      found.push(`${file} has no test "${name}"`);
  }
  return found;
}

test("every test that the guarantees cite exists", () => {
  assert.deepEqual(problems(page), []);
  assert.ok(proofsOf(page).length > 50);
});

test("every guarantee cites tests", () => {
  for (const section of page.split(/^## /m).slice(1)) {
    const title = section.slice(0, section.indexOf("\n"));
    if (/^\d/.test(title))
      assert.ok(
        proofsOf(section).some(({ name }) => name !== undefined),
        title,
      );
  }
});

test("every line that looks like a test citation parses as one", () => {
  const lines = page.split("\n").filter((line) => /^\s*[*-] ?`?(?:src|test)\//.test(line) || line.startsWith("* `"));
  assert.equal(lines.length, proofsOf(page).length);
});

test("a missing file and a missing test are detected", () => {
  const text = "* `src/nowhere.test.ts`: nothing\n* `test/docs/guarantees.test.ts`: a name that nobody gave\n";
  assert.equal(problems(text).length, 2);
});
