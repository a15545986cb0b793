/** Compiles and runs the guide to replacing Redis. It needs the peers "bullmq" and "keyv" of scripts/install-peers.sh. */
import { cpSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { assertCompiles, createApplication, DOCUMENTS, extractBlocks, needsKeyv, runBlocks } from "./documents.ts";

const { BULLMQ_LIBRARIES, KEYV_LIBRARIES } = process.env;
const skip = (BULLMQ_LIBRARIES === undefined || KEYV_LIBRARIES === undefined) && "run scripts/install-peers.sh bullmq keyv";

/** Copies packages, because through a link they could find another instance of NestJS or BullMQ than the application's. */
function copyPackages(peer: string, application: string, names: readonly string[]): void {
  for (const name of names)
    cpSync(path.join(peer, "node_modules", name), path.join(application, "node_modules", name), { recursive: true });
}

test("the code of the guides that use Keyv compiles and runs", { skip, timeout: 120_000 }, async (context) => {
  const application = createApplication();
  copyPackages(BULLMQ_LIBRARIES!, application, ["@nestjs/bullmq", "@nestjs/bull-shared", "tslib"]);
  copyPackages(KEYV_LIBRARIES!, application, ["@nestjs/cache-manager", "cache-manager", "keyv"]);
  copyPackages(KEYV_LIBRARIES!, application, ["@cacheable/utils", "@keyv/serialize", "hashery", "hookified"]);
  const blocks = DOCUMENTS.flatMap(extractBlocks).filter(needsKeyv);
  assertCompiles(blocks, application);
  await runBlocks(context, blocks, {}, application);
});
