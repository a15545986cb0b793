import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { readSection } from "./documents.ts";
import { readText, repoPath } from "../support/paths.ts";

/** Captures the name that follows a doc comment with the tag. */
const TAGGED = /@experimental[^]*?\*\/\s*(?:(?:export|declare|function|interface|const|readonly) )*(\w+)/g;

test("docs/guarantees.md lists exactly the names that the types mark as experimental", () => {
  const tagged = readdirSync(repoPath("dist/types"), { recursive: true, encoding: "utf8" })
    .filter((file) => file.endsWith(".d.ts"))
    .flatMap((file) => [...readText(`dist/types/${file}`).matchAll(TAGGED)].map(([, name]) => name));
  const table = readSection("docs/guarantees.md", "Experimental").match(/^\|.*/gm)!.join("\n");
  assert.deepEqual(new Set(table.match(/(?<=`)\w+(?=`)/g)), new Set(tagged));
});
