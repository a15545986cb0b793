/** Opens whatever the options name as a bucket. Drivers and custom stores exist only on the application's thread. */
import type { BackupLocation, StoreSource, ObjectStore } from "../../client/backup-access.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { isObjectStore, isPortableBucket } from "../options.ts";
import { createCredentialsLoader, resolveBucketAddress } from "./bucket-environment.ts";
import type { Bucket } from "./bucket.ts";
import { openBucket } from "./open-bucket.ts";

/**
 * Returns a function that opens the bucket, without a request. The source must have passed findBucketProblem(). Rejects with
 * INVALID_ARGUMENT, which may name `argument`.
 */
export async function prepareBucket(
  source: StoreSource,
  argument: string,
  credentials: BackupLocation["credentials"],
): Promise<(clock: Clock) => Bucket> {
  if (isObjectStore(source)) return () => borrowStore(source);
  if (isPortableBucket(source)) {
    const address = resolveBucketAddress(source);
    return (clock) => openBucket(address, createCredentialsLoader(credentials), clock);
  }
  return await (await import("./postgres-bucket.ts")).preparePostgresBucket(source, argument);
}

/** Wraps an application's store. Closing the bucket leaves the store open. Errors other than EngineErrors count as temporary. */
function borrowStore(store: ObjectStore): Bucket {
  const run = async <T>(request: () => Promise<T>): Promise<T> => {
    try {
      return await request();
    } catch (cause) {
      if (EngineError.is(cause)) throw cause;
      throw new EngineError("UNAVAILABLE", `${store.url}: ${messageOf(cause)}`, { reason: "noEndpoint" }, { cause });
    }
  };
  return {
    url: store.url,
    create: (name, bytes, hold) => run(() => store.create(name, bytes, hold)),
    get: (name, epoch) => run(() => store.get(name, epoch)),
    has: (name) => run(() => store.has(name)),
    list: (prefix, visit) => run(() => store.list(prefix, visit)),
    delete: (name) => run(() => store.delete(name)),
    readEpoch: store.readEpoch && (() => run(() => store.readEpoch!())),
    inspectDatabase: (store as Partial<Bucket>).inspectDatabase?.bind(store),
    close: () => {},
  };
}
