/** Runs the code of the guides and reference pages. The README's code runs in the quick tier. */
import { test } from "node:test";
import { DOCUMENTS, blocksOf, runBlock } from "./documents.ts";

for (const block of DOCUMENTS.filter((name) => name !== "README.md").flatMap(blocksOf))
  if (block.runs)
    test(`the code at ${block.document}:${block.line} runs`, { timeout: 60_000 }, (context) => runBlock(context, block));
