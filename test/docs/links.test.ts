/** Tests every link to a document or to one of its headings, from other documents, comments and error messages. */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { readText, repoPath } from "../support/paths.ts";
import { DOCUMENTS, listFiles } from "./documents.ts";
import { findAnchors, findLinks } from "./links.ts";

const anchors = new Map<string, readonly string[]>();

function isBroken(link: string): boolean {
  const [file = "", anchor] = link.split("#");
  if (!existsSync(repoPath(file))) return true;
  return anchor !== undefined && !anchors.getOrInsertComputed(file, () => findAnchors(readText(file))).includes(anchor);
}

test("every link to a document resolves, in documents and in code", () => {
  const files = new Set([...DOCUMENTS, ...["bench", "deploy", "examples", "scripts", "src", "test"].flatMap(listFiles)]);
  const links = [...files]
    // A template's links are checked in the page that it becomes.
    .filter((file) => !/^(?:scripts\/reference\/templates|test\/fixtures\/\d)/.test(file))
    .flatMap((file) => findLinks(file, readText(file)).map((link) => ({ file, link })));
  assert.ok(links.filter(({ file }) => file.endsWith(".ts")).length > 50);
  assert.deepEqual(
    links.filter(({ link }) => isBroken(link)).map(({ file, link }) => `${file}: ${link}`),
    [],
  );
});

test("a missing page and a missing heading are detected", () => {
  const markdown = findLinks(
    "docs/keys.md",
    "[a](locks.md#fence-a-write) [b](nowhere.md) [c](#nothing) [d](https://example.com)",
  );
  const inCode = findLinks("src/a.ts", `// See ${markdown.join(", and ")}.`);
  assert.deepEqual(inCode, markdown);
  assert.deepEqual(markdown.map(isBroken), [false, true, true]);
});
