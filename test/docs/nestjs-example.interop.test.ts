/** Copies examples/nestjs as its README says, and runs its own tests on d-engine and on Redis. */
import assert from "node:assert/strict";
import { cpSync, renameSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Redis } from "ioredis";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { VERSION } from "../../src/version.ts";
import { repoPath, ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { run } from "../support/toolchain.ts";
import { IS_SHORT } from "../support/depth.ts";

const skip = redisVersion() === undefined && "run scripts/install-peers.sh redis";

function npm(directory: string, args: readonly string[], env: Readonly<Record<string, string>> = {}): string {
  const { status, output } = run(directory, "npm", args, env);
  assert.equal(status, 0, output);
  return output;
}

test("a copy of the NestJS example", { skip, timeout: 300_000 }, async (context) => {
  const copy = temporaryDirectory();
  cpSync(repoPath("examples/nestjs"), copy, { recursive: true });
  npm(ROOT, ["pack", "--ignore-scripts", "--pack-destination", copy]);
  renameSync(path.join(copy, `d-engine-${VERSION}.tgz`), path.join(copy, "d-engine.tgz"));
  npm(copy, ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"]);
  npm(copy, ["run", "build"]);

  const redis = await startRedis(`${temporaryDirectory()}/`, "none");
  context.after(() => redis.close());
  const REDIS_URL = `redis://127.0.0.1:${redis.port}`;
  const assertPasses = (script: string): void => assert.match(npm(copy, ["run", script], { REDIS_URL }), /\bpass 6\n/);
  const countKeys = async (): Promise<number> => {
    const client = new Redis(REDIS_URL);
    return await client.dbsize().finally(() => client.disconnect());
  };

  await context.test("passes its tests on d-engine, and stores nothing in Redis", async () => {
    assertPasses("test");
    assert.equal(await countKeys(), 0);
  });

  if (IS_SHORT) return;
  await context.test("passes the same tests on Redis", async () => {
    assertPasses("test:redis");
    assert.ok((await countKeys()) > 0);
  });
});
