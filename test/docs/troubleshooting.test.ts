/** Users search the manual for the text that they see, so a reworded message must be reworded there too. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { WARNING_PREFIXES } from "../../src/protocol/warning-codes.ts";
import { readText, repoPath } from "../support/paths.ts";

const COMMENT_LINE = /^ *(?:\/\/|\/?\*).*/gm;
const JOINT_OF_LITERALS = /["'`] \+\s+["'`]/g;

const sources = readdirSync(repoPath("src"), { recursive: true, encoding: "utf8" })
  .filter((file) => file.endsWith(".ts") && !file.endsWith(".test.ts") && !file.split(path.sep).includes("test"))
  .map((file) => readText(`src/${file}`).replaceAll(COMMENT_LINE, "").replaceAll(JOINT_OF_LITERALS, ""));

/** A page quotes a message as bold code, with "..." for a part that varies. */
const pages = readText("docs/troubleshooting.md") + readText("docs/reference/messages.md");
const quotes = [...pages.matchAll(/\*\*`([^`]+)`\*\*/g)].map(([, quote]) => quote!);

function isInOneFile(parts: readonly string[]): boolean {
  return sources.some((source) => parts.every((part) => source.includes(part)));
}

function isInSource(quote: string): boolean {
  if (isInOneFile(quote.split(" ... "))) return true;
  // These messages are templates, which another literal completes.
  const [, start, rest] = /^(failed to|state) (.+)/.exec(quote) ?? [];
  return start !== undefined && isInOneFile([`\`${start} \${`, `"${rest}`]);
}

test("every message that the manual quotes is in the source", () => {
  assert.ok(quotes.length > 150);
  assert.deepEqual(
    quotes.filter((quote) => !isInSource(quote)),
    [],
  );
});

test("a reworded message is not found", () => {
  assert.deepEqual(["sluggish log sync", "the takeover of ... is sluggish", "state sluggish"].filter(isInSource), []);
});

test("the troubleshooting page quotes every status warning that the doctor reports", () => {
  assert.deepEqual(
    Object.values(WARNING_PREFIXES).filter((prefix) => !quotes.includes(prefix)),
    [],
  );
});
