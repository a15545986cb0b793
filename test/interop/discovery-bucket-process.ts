/** Creates the bucket at a URL. Exits once it accepts objects, which is some time after SeaweedFS accepts requests. */
import { setTimeout as sleep } from "node:timers/promises";
import { AwsClient } from "aws4fetch";
import { S3_KEYS } from "../support/seaweedfs.ts";

const signal = AbortSignal.timeout(120_000);
const client = new AwsClient({ ...S3_KEYS, service: "s3", region: "us-east-1", retries: 0 });
for (const [url, body] of [
  [process.argv[2]!, null],
  [`${process.argv[2]}/ready`, "1"],
] as const)
  while ((await client.fetch(url, { method: "PUT", body, signal }).catch(() => undefined))?.ok !== true)
    await sleep(200, undefined, { signal });
