/** Describes a store as plain data, so that the backup thread can reach it without the application's thread. */
import type { StoreSource } from "../../client/backup-access.ts";
import type { LogRecord } from "../../client/settings.ts";
import { isPortableBucket } from "../options.ts";
import { processVariables, resolveBucketAddress, type Variables } from "./bucket-environment.ts";
import type { BucketAddress } from "./open-bucket.ts";

export type ThreadAddress =
  | BucketAddress
  | { readonly kind: "postgres"; readonly url: string; readonly variables: Variables; readonly hasPg: boolean };

/**
 * @message pg.defaults has connection settings
 * Those settings exist only on your thread, so blocking code delays backups and failover. Move them into the URL, for
 * example as `sslmode=verify-full&sslrootcert=FILE`.
 */
const DEFAULTS_WARNING =
  "pg.defaults has connection settings, so the store depends on the application's event loop; move them into the URL";

/** Returns undefined if the store depends on the application's objects, such as a pool. */
export type ThreadAddressResolver = (log: (record: LogRecord) => void) => ThreadAddress | undefined;

export async function prepareThreadAddress(source: StoreSource): Promise<ThreadAddressResolver> {
  if (typeof source !== "string") return () => undefined;
  if (isPortableBucket(source)) return () => resolveBucketAddress(source);
  const defaults = await (await import("./postgres-bucket.ts")).loadPgDefaults();
  return (log) => {
    // Another thread has its own copy of the driver, which would connect without the defaults that were set on this one.
    const { ssl, user, password, database, options, host = "localhost", port = 5432 } = defaults ?? {};
    if (ssl || password || database || options || host !== "localhost" || port !== 5432) {
      log({ level: "warn", message: DEFAULTS_WARNING, fields: {} });
      return undefined;
    }
    const variables = Object.fromEntries(
      Object.entries(processVariables()).filter(([name]) => /^(?:PG|USER$|USERNAME$|APPDATA$|HOME$|NODE_TLS_)/.test(name)),
    );
    // The driver sets this default too, so it is no sign of the application's settings.
    if (typeof user === "string") variables["PGUSER"] ||= user;
    return { kind: "postgres", url: source, variables, hasPg: defaults !== undefined };
  };
}
