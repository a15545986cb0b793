import assert from "node:assert/strict";
import { test } from "node:test";
import { createCredentialsLoader } from "../../backup/buckets/bucket-environment.ts";
import { isBucketMisconfigured } from "./wait.ts";

test("missing credentials are a wrong setting, but a provider that fails may recover", async () => {
  const withoutSecret = createCredentialsLoader(undefined, { AWS_ACCESS_KEY_ID: "id" });
  assert.equal(await withoutSecret().catch(isBucketMisconfigured), true);
  const failing = createCredentialsLoader(() => Promise.reject(new Error("the access key is missing from the vault")), {});
  assert.equal(await failing().catch(isBucketMisconfigured), false);
});
