/**
 * docs/guarantees.md names the tests that prove each promise. These tests must exist, and each
 * promise must have some.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../..", import.meta.url));
const page = readFileSync(join(root, "docs/guarantees.md"), "utf8");

interface Proof {
  readonly file: string;
  readonly name: string | undefined;
}

const proofsOf = (text: string): readonly Proof[] =>
  [...text.matchAll(/^\* `(src\/[^`]+)`(?:: (.+))?$/gm)].map((match) => ({ file: match[1]!, name: match[2] }));

/**
 * Finds a test's name in its file. It is a string, or the part of a template before the first
 * variable.
 */
function holds(source: string, name: string): boolean {
  return [`"${name.replaceAll('"', '\\"')}"`, `\`${name}\``, `\`${name} \${`].some((text) => source.includes(text));
}

/** Lists what is wrong with the proofs of a page. */
function problems(text: string): readonly string[] {
  const found: string[] = [];
  for (const { file, name } of proofsOf(text)) {
    if (!existsSync(join(root, file))) found.push(`${file} does not exist`);
    else if (name !== undefined && !holds(readFileSync(join(root, file), "utf8"), name))
      found.push(`${file} has no test "${name}"`);
  }
  return found;
}

test("every test that the guarantees name exists", () => {
  assert.deepEqual(problems(page), []);
  assert.ok(proofsOf(page).length > 50);
});

test("every promise names tests", () => {
  for (const section of page.split(/^## /m).slice(1)) {
    const title = section.slice(0, section.indexOf("\n"));
    if (/^\d/.test(title))
      assert.ok(
        proofsOf(section).some(({ name }) => name !== undefined),
        title,
      );
  }
});

test("every line that begins like a proof is a proof", () => {
  const lines = page.split("\n").filter((line) => /^\s*[*-] ?`?src\//.test(line) || line.startsWith("* `"));
  assert.equal(lines.length, proofsOf(page).length);
});

test("a missing file and a missing test are found", () => {
  const text = "* `src/nowhere.test.ts`: nothing\n* `src/end-to-end/guarantees.test.ts`: a name that nobody gave\n";
  assert.equal(problems(text).length, 2);
});
