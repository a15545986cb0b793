/**
 * Compiles and runs the code of the guides and reference pages.
 * The README's code runs in the quick tier, the outbox's needs PostgreSQL, and replacing-redis.interop.test.ts has Keyv's.
 */
import { test } from "node:test";
import { IS_SHORT } from "../support/depth.ts";
import {
  DOCUMENTS,
  PAGE_WITH_REDIS,
  PAGES_WITH_KEYV,
  assertCompiles,
  createApplication,
  extractBlocks,
  runBlocks,
} from "./documents.ts";

const PAGES = DOCUMENTS.filter((name) => !PAGES_WITH_KEYV.includes(name));
/** The short form compiles every page, but runs only these. */
const MAIN_PAGES = /\/(?:queues|bullmq|cache|sessions|locks|backups|deploy|web-and-worker|stopping)\.md$/;

test("every TypeScript block in the documentation compiles", () => {
  assertCompiles(PAGES.flatMap(extractBlocks));
});

// Many NestJS applications turn the option off. Then `!result.succeeded` does not narrow a union.
test("every TypeScript block in the documentation compiles without strictNullChecks", () => {
  assertCompiles(PAGES.flatMap(extractBlocks), createApplication(), { strictNullChecks: false });
});

for (const document of PAGES.filter((name) => !["README.md", "docs/guides/outbox.md", PAGE_WITH_REDIS].includes(name))) {
  if (IS_SHORT && !MAIN_PAGES.test(document)) continue;
  const blocks = extractBlocks(document).filter(({ isRunnable }) => isRunnable);
  if (blocks.length > 0) test(`the code in ${document} runs`, { timeout: 60_000 }, (context) => runBlocks(context, blocks));
}
