import assert from "node:assert/strict";
import { test } from "node:test";
import { resolveBucketAddress } from "./bucket-environment.ts";

test("a bucket is virtual-hosted at AWS and Tigris, unless its name has dots or the URL says otherwise", () => {
  const roots = {
    "s3://app": "https://app.s3.us-east-1.amazonaws.com/",
    "s3://app?endpoint=https://fly.storage.tigris.dev": "https://app.fly.storage.tigris.dev/",
    "s3://app?endpoint=https://storage.railway.app": "https://app.storage.railway.app/",
    "s3://my.app?endpoint=https://t3.storage.dev": "https://t3.storage.dev/my.app/",
    "s3://app?endpoint=https://t3.storage.dev&pathStyle=true": "https://t3.storage.dev/app/",
    "s3://app?endpoint=https://storage.example.com": "https://storage.example.com/app/",
  };
  for (const [url, root] of Object.entries(roots)) assert.partialDeepStrictEqual(resolveBucketAddress(url, {}), { root });
});
