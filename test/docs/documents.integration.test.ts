/** Runs the code of the guides and reference pages. The README's code runs in the quick tier. */
import { test } from "node:test";
import { DOCUMENTS, extractBlocks, runBlock } from "./documents.ts";

for (const block of DOCUMENTS.filter((name) => name !== "README.md").flatMap(extractBlocks))
  if (block.isRunnable)
    test(`the code at ${block.document}:${block.line} runs`, { timeout: 60_000 }, (context) => runBlock(context, block));
