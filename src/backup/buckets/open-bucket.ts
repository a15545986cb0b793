/** Opens the bucket that a URL names. */
import type { Clock } from "../../host/time/clock.ts";
import type { S3Credentials } from "../options.ts";
import type { Bucket } from "./bucket.ts";
import { FileBucket } from "./file-bucket.ts";
import { S3Bucket, type S3Address } from "./s3-bucket.ts";

/** Plain data, so that it can be sent to a thread that does not have the application's environment. */
export type BucketAddress = ({ readonly kind: "s3" } & S3Address) | { readonly kind: "file"; readonly url: string };

/** Sends no request. */
export function openBucket(address: BucketAddress, loadCredentials: () => Promise<S3Credentials>, clock: Clock): Bucket {
  return address.kind === "file" ? new FileBucket(address.url) : new S3Bucket(address, loadCredentials, clock);
}
