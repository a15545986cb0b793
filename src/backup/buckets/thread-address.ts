/** Describes a store as plain data, so that the backup thread can reach it without the application's thread. */
import type { StoreSource } from "../../client/backup-access.ts";
import loadPostgresDriver from "../../postgres/load-postgres-driver.cts";
import { isPortableBucket } from "../options.ts";
import { processVariables, resolveBucketAddress, type Variables } from "./bucket-environment.ts";
import type { BucketAddress } from "./open-bucket.ts";

export type ThreadAddress =
  | BucketAddress
  | { readonly kind: "postgres"; readonly url: string; readonly variables: Variables; readonly hasPg: boolean };

/** Returns this thread's copy of `pg`, if it can load one. */
export function loadPg(): { readonly defaults?: Readonly<Record<string, unknown>> } | undefined {
  return (loadPostgresDriver as (name: string) => ReturnType<typeof loadPg>)("pg");
}

/** Returns undefined if the store depends on the application's objects, such as a pool. */
export function toThreadAddress(source: StoreSource): ThreadAddress | undefined {
  if (typeof source !== "string") return undefined;
  if (isPortableBucket(source)) return resolveBucketAddress(source);
  // Another thread has its own copy of the driver, which would connect without the defaults that were set on this one.
  const pg = loadPg();
  const { ssl, password, database, options, host = "localhost", port = 5432 } = pg?.defaults ?? {};
  if (ssl || password || database || options || host !== "localhost" || port !== 5432) return undefined;
  const variables = Object.entries(processVariables()).filter(([name]) =>
    /^(?:PG|USER$|USERNAME$|APPDATA$|HOME$|NODE_TLS_)/.test(name),
  );
  return { kind: "postgres", url: source, variables: Object.fromEntries(variables), hasPg: pg !== undefined };
}
