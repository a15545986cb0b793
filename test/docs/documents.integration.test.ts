/**
 * Compiles and runs the code of the guides and reference pages.
 * The README's code runs in the quick tier, the outbox's needs PostgreSQL, and replacing-redis.interop.test.ts has Keyv's.
 */
import { test } from "node:test";
import { IS_SHORT } from "../support/depth.ts";
import { DOCUMENTS, assertCompiles, createApplication, extractBlocks, needsKeyv, needsRedis, runBlocks } from "./documents.ts";

const BLOCKS = DOCUMENTS.flatMap(extractBlocks).filter((block) => !needsKeyv(block));
/** The short form compiles every page, but runs only these. */
const MAIN_PAGES = /\/(?:queues|bullmq|cache|sessions|locks|backups|discovery|lifecycle)\.md$/;

test("every TypeScript block in the documentation compiles", () => {
  assertCompiles(BLOCKS);
});

// Many NestJS applications turn the option off. Then `!result.succeeded` does not narrow a union.
test("every TypeScript block in the documentation compiles without strictNullChecks", () => {
  assertCompiles(BLOCKS, createApplication(), { strictNullChecks: false });
});

for (const document of DOCUMENTS.filter((name) => !["README.md", "docs/outbox.md"].includes(name))) {
  if (IS_SHORT && !MAIN_PAGES.test(document)) continue;
  const blocks = BLOCKS.filter((block) => block.document === document && block.isRunnable && !needsRedis(block));
  if (blocks.length > 0) test(`the code in ${document} runs`, { timeout: 60_000 }, (context) => runBlocks(context, blocks));
}
