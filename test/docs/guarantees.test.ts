/** Tests the check that every guarantee has a test. `npm run check -- reference` applies it to the repository. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { findTaggedTests, listTests } from "../../scripts/reference/guarantee-tests.ts";

const PAGE = "# Guarantees\n\n## Writes\n\n<!-- guarantees durable atomic -->\n\n## Stability\n";
const tag = (text: string): string => `/** @guarantee ${text} */\n`;
const list = (source: string): string => listTests(PAGE, findTaggedTests("a.test.ts", source));

test("a tagged test is listed under each of its guarantees, and its fine print under the first", () => {
  assert.equal(
    list(`\n${tag("durable atomic\n * Except in memory.")}test(\`a "write" survives \${fault}\`, () => {});`),
    [
      "## Writes",
      "### durable",
      "Except in memory.",
      "Tests:",
      '* `a.test.ts`: a "write" survives …',
      "### atomic",
      "Tests:",
      '* `a.test.ts`: a "write" survives …',
    ].join("\n\n"),
  );
});

test("a guarantee without a test fails the check, even if it has a checker", () => {
  assert.throws(() => list(`${tag("atomic")}\n${tag("durable")}test("a", () => {});`), /no test has the tag @guarantee atomic/);
});

test("a tag with an unknown name fails the check", () => {
  assert.throws(() => list(`\n${tag("durable atomic fast")}test("a", () => {});`), /a\.test\.ts names the guarantee fast/);
});
