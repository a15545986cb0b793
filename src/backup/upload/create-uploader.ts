/** Connects an uploader to a real bucket, on whichever thread runs the backup. */
import { createNodeRandom } from "../../host/node-random.ts";
import { openBucket, type BucketAddress } from "../buckets/open-bucket.ts";
import { ObjectCodec } from "../object-codec.ts";
import type { BackupPolicy, S3Credentials } from "../options.ts";
import { Uploader, type UploaderOptions } from "./uploader.ts";

interface UploadTarget {
  readonly address: BucketAddress;
  readonly loadCredentials: () => Promise<S3Credentials>;
  readonly encryptionKey: string | undefined;
  readonly policy: BackupPolicy;
}

export function createUploader(
  { address, loadCredentials, encryptionKey, policy }: UploadTarget,
  { calls, clock, log }: Pick<UploaderOptions, "calls" | "clock" | "log">,
): Uploader {
  const bucket = openBucket(address, loadCredentials, clock);
  return new Uploader({ calls, bucket, codec: new ObjectCodec(encryptionKey), policy, clock, random: createNodeRandom(), log });
}
