/** Public types for the location of a continuous backup, which the engine's options, a restore and a revert share. */
import type { KeyInterval } from "../core/bytes.ts";
import type { PostgresConnection } from "../postgres/connection.ts";

export interface ListedObject {
  readonly name: string;
  readonly bytes: number;
  /** When it was stored, by the server's or the file system's clock, perhaps in whole seconds. Undefined if unknown. */
  readonly storedAt?: Date | undefined;
}

/**
 * What `discovery` and `backup` need from a bucket. Implement it for another provider, and check it with `objectStoreSuite` of
 * `d-engine/testing`. Every read must see all completed writes. Names are ASCII paths, and objects rarely exceed 8 MiB. Each
 * request needs a timeout, and must not be retried if it may have taken effect. A write that rejects may still take effect.
 *
 * @experimental
 */
export interface ObjectStore {
  /** Identifies the store in messages and among replicas, so it must be the same on all, and contain no secret. */
  readonly url: string;
  /**
   * Stores an object atomically and durably, unless one has this name. Returns whether it was stored. Some
   * servers ignore the condition, so discovery probes them. For that, a store that can should call `hold` when
   * only the last byte is left to send, and wait for it.
   */
  create(name: string, bytes: Uint8Array, hold?: () => Promise<void>): Promise<boolean>;
  /**
   * Returns undefined if there is no such object. With an `epoch`, it rejects unless the very server that
   * responds is in that epoch.
   */
  get(name: string, epoch?: string): Promise<Uint8Array | undefined>;
  has(name: string): Promise<boolean>;
  /** Visits all objects under a prefix, in no particular order. The prefix is empty or ends with a slash. */
  list(prefix: string, visit: (object: ListedObject) => void): Promise<void>;
  /** Succeeds if there is no such object. */
  delete(name: string): Promise<void>;
  /** Only for a store whose failover can lose writes. Returns a value that changes then, and that no two servers ever share. */
  readonly readEpoch?: (() => Promise<string>) | undefined;
}

/** A URL, the application's `pg` pool or postgres.js instance, or a store of its own. */
export type StoreSource = string | PostgresConnection | ObjectStore;

/** Has the shape that the AWS SDK's credential providers return. */
export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string | undefined;
  readonly expiration?: Date | undefined;
}

/** Where a continuous backup is stored, and how to access it. Give either `url` or `store`. */
export interface BackupLocation {
  /**
   * "s3://BUCKET/PREFIX" or "file:///DIRECTORY". An S3 URL accepts the parameters `endpoint`, `region` and
   * `pathStyle`, as in "s3://backups/app?endpoint=https://storage.example.com". The first two default to
   * AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL, and to AWS_REGION or AWS_DEFAULT_REGION. `serverSideEncryption`
   * ("AES256", "aws:kms" or "aws:kms:dsse") and `kmsKeyId` set the encryption headers of each upload. `consistent=true`
   * states that a bucket at Tigris is single-region or multi-region, which turns off discovery's warning about regions.
   *
   * Or "postgres://USER:PASSWORD@HOST/DATABASE", with the driver's parameters and an optional `prefix`.
   */
  readonly url?: string | undefined;
  /**
   * A `pg` pool or a postgres.js instance, of which only the settings are used, or an ObjectStore. Its requests run on the
   * application's thread, so prefer `url`.
   */
  readonly store?: PostgresConnection | ObjectStore | undefined;
  /**
   * Encrypts the backup with AES-256-GCM. A random secret of at least 32 characters, such as the output of
   * `openssl rand -hex 32`. The backup cannot be restored without it.
   */
  readonly encryptionKey?: string | undefined;
  /**
   * Returns the credentials for S3. It is called again every five minutes, and after the server rejects them.
   * The default is AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and then the AWS provider
   * chain if the package `@aws-sdk/credential-provider-node` is installed.
   */
  readonly credentials?: (() => S3Credentials | Promise<S3Credentials>) | undefined;
}

/** Without a revision or a time, the target is the newest revision. */
export interface BackupTarget {
  readonly toRevision?: number | undefined;
  /** In milliseconds since the Unix epoch. */
  readonly toTimeMs?: number | undefined;
  /** The first log entry that is not applied. */
  readonly beforeEntry?: number | undefined;
  readonly timeline?: string | undefined;
}

/** Replays a continuous backup in memory, by default to its end. Each client supplies this to its features. Not public. */
export type ReadBackupAt = (
  from: BackupLocation,
  options: BackupTarget & { readonly signal?: AbortSignal | undefined },
) => Promise<BackupState>;

/** A past state, in memory. */
export interface BackupState {
  readonly revision: number;
  readonly timeMs: number | undefined;
  /** Returns the live keys of an interval, in key order. */
  range(
    interval: KeyInterval,
  ): Iterable<{ readonly key: Uint8Array; readonly value: Uint8Array; readonly lease: string | undefined }>;
}
