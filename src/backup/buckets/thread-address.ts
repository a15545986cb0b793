/** Describes a store as plain data, so that the backup thread can reach it without the application's thread. */
import type { StoreSource } from "../../client/backup-access.ts";
import loadPostgresDriver from "../../postgres/load-postgres-driver.cts";
import { isPortableBucket } from "../options.ts";
import { processVariables, resolveBucketAddress, type Variables } from "./bucket-environment.ts";
import type { BucketAddress } from "./open-bucket.ts";

export type ThreadAddress = BucketAddress | { readonly kind: "postgres"; readonly url: string; readonly variables: Variables };

/** Returns undefined if the store depends on the application's objects, such as a pool. */
export function toThreadAddress(source: StoreSource): ThreadAddress | undefined {
  if (typeof source !== "string") return undefined;
  if (isPortableBucket(source)) return resolveBucketAddress(source);
  // Another thread has its own copy of the driver, which would connect without the TLS that was set on this one.
  const pg = (loadPostgresDriver as (name: string) => { readonly defaults?: { readonly ssl?: unknown } } | undefined)("pg");
  if (pg?.defaults?.ssl) return undefined;
  const variables = Object.entries(processVariables()).filter(([name]) => /^(?:PG|USER$|HOME$|NODE_TLS_)/.test(name));
  return { kind: "postgres", url: source, variables: Object.fromEntries(variables) };
}
