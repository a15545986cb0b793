/** The options of continuous backup, and their validation. Unlike the rest of this directory, this file is loaded at startup. */
import type { BackupLocation, ObjectStore, S3Credentials, StoreSource } from "../client/backup-access.ts";
import { checkOptions, describeValue } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import { isPostgresConnection, isPostgresUrl, POSTGRES_URL_PROBLEM, redactPostgresUrl } from "../postgres/connection.ts";

/** The key is not stretched, so it must be random and too long to guess. */
const BACKUP_KEY_LENGTH_MIN = 32;

export type { BackupLocation, S3Credentials };

export interface BackupOptions extends BackupLocation {
  /** Time between increments while there are writes, in milliseconds. Defaults to 2,000. */
  readonly intervalMs?: number | undefined;
  /** Time between base snapshots, also in an idle cluster, in milliseconds. Defaults to one day. */
  readonly baseIntervalMs?: number | undefined;
  /**
   * Every revision in this period before the latest write stays restorable, and older objects are deleted.
   * In milliseconds. Defaults to seven days; Infinity deletes nothing.
   */
  readonly retentionMs?: number | undefined;
  /**
   * With `discovery`, a new cluster acknowledges writes only once the backup has them, for this many milliseconds. If all of its
   * replicas die meanwhile, the next one continues by itself and loses nothing. In exchange, each write takes a request to the
   * store, and waits out its outages. Defaults to one minute; from 0 to ten minutes.
   *
   * After that time, the same applies whenever there is only one voter. With 0, no write ever waits for the backup.
   */
  readonly synchronousForMs?: number | undefined;
}

/** When the uploader uploads and deletes. */
export interface BackupPolicy {
  readonly intervalMs: number;
  readonly baseIntervalMs: number;
  readonly retentionMs: number;
}

export interface ResolvedLocation extends Pick<BackupLocation, "encryptionKey" | "credentials"> {
  readonly source: StoreSource;
  /** The option that gave the source, for errors. */
  readonly argument: string;
}

export interface ResolvedBackup {
  readonly location: ResolvedLocation;
  readonly policy: BackupPolicy;
  readonly synchronousForMs: number;
}

const KNOWN_LOCATION: ReadonlySet<string> = new Set(["url", "store", "encryptionKey", "credentials"]);
const STORE_METHODS: readonly string[] = ["create", "get", "has", "list", "delete"];
const S3_PARAMETERS: readonly string[] = ["endpoint", "region", "pathStyle", "consistent", "serverSideEncryption", "kmsKeyId"];
const S3_ENCRYPTIONS: readonly string[] = ["AES256", "aws:kms", "aws:kms:dsse"];

/** Returns a copy. Throws INVALID_ARGUMENT, without revealing the key or a password in the URL. */
export function checkBackupLocation(location: BackupLocation, argument: string): ResolvedLocation {
  checkOptions(location, KNOWN_LOCATION, argument);
  const { encryptionKey, credentials } = location;
  const source = checkSource(location, argument);
  const key = typeof encryptionKey === "string" ? encryptionKey.trim() : undefined;
  if (encryptionKey !== undefined && (key === undefined || key.length < BACKUP_KEY_LENGTH_MIN || /\s/.test(key))) {
    const reason =
      `must be a random string of at least ${BACKUP_KEY_LENGTH_MIN} characters without whitespace; ` +
      "generate one with `openssl rand -hex 32`";
    throw invalidArgument(`${argument}.encryptionKey`, reason);
  }
  if (credentials !== undefined && typeof credentials !== "function")
    throw invalidArgument(`${argument}.credentials`, "must be a function that returns { accessKeyId, secretAccessKey }");
  return { source, argument: `${argument}.${typeof source === "string" ? "url" : "store"}`, encryptionKey: key, credentials };
}

function checkSource({ url, store }: BackupLocation, argument: string): StoreSource {
  if (store === undefined) {
    const problem =
      typeof url === "string"
        ? findBucketProblem(url)
        : `must be a string, got ${describeValue(url)}; a pool or an ObjectStore goes in ${argument}.store`;
    if (problem !== undefined) throw invalidArgument(`${argument}.url`, problem);
    return url!;
  }
  if (url !== undefined) throw invalidArgument(`${argument}.store`, `cannot be combined with ${argument}.url`);
  if (isObjectStore(store) || isPostgresConnection(store)) return store;
  const expected = `a PostgreSQL pool, or an ObjectStore with url, ${STORE_METHODS.join(", ")}`;
  throw invalidArgument(`${argument}.store`, `must be ${expected}; a URL goes in ${argument}.url`);
}

/** Returns whether any thread can open the bucket from this alone. */
export function isPortableBucket(source: unknown): source is `${"s3" | "file"}:${string}` {
  return typeof source === "string" && /^(?:s3|file):/.test(source);
}

export function isObjectStore(value: unknown): value is ObjectStore {
  const store = (value ?? {}) as Readonly<Record<string, unknown>>;
  return typeof store["url"] === "string" && STORE_METHODS.every((name) => typeof store[name] === "function");
}

/** Returns why a value is not a StoreSource, or undefined if it is one. */
export function findBucketProblem(text: unknown): string | undefined {
  const expected = "must be s3://BUCKET/PREFIX, postgres://HOST/DATABASE or file:///DIRECTORY";
  if (isObjectStore(text) || isPostgresConnection(text)) return undefined;
  if (typeof text !== "string")
    return `${expected}, a PostgreSQL pool, or an ObjectStore with url, ${STORE_METHODS.join(", ")}; got ${describeValue(text)}`;
  if (isPostgresUrl(text)) return redactPostgresUrl(text) === undefined ? POSTGRES_URL_PROBLEM : undefined;
  if (/^[^?]*\/\/[^/]*@|^s3:\/\/[^/]*:.*@/.test(text)) return "must not contain credentials; pass them in the environment";
  if (
    !/^(?:s3:\/\/[\w.-]+(?:[/?]|$)|file:\/\/\/.)/.test(text) ||
    !URL.canParse(text) ||
    /%(?![0-9a-f]{2})|%2f|#/i.test(text.split("?")[0]!)
  )
    // Long text that is neither a URL nor a path may be the key, given in the wrong variable.
    return /@|password|^(?!\/)[^:]{32,}$/i.test(text) ? expected : `${expected}, got ${describeValue(text)}`;
  const { protocol, searchParams } = new URL(text);
  for (const [name, value] of searchParams) {
    if (protocol === "file:") return "a file: URL has no parameters";
    if (!S3_PARAMETERS.includes(name)) return `unknown parameter ${name}; valid parameters are ${S3_PARAMETERS.join(", ")}`;
    if (name === "endpoint" && !isS3Endpoint(value)) return "the endpoint must be an http: or https: URL without credentials";
    if (name === "region" && !isS3Region(value)) return `invalid region ${describeValue(value)}`;
    if ((name === "pathStyle" || name === "consistent") && value !== "true" && value !== "false")
      return `${name} must be true or false`;
    if (name === "serverSideEncryption" && !S3_ENCRYPTIONS.includes(value))
      return `serverSideEncryption must be one of ${S3_ENCRYPTIONS.join(", ")}, got ${describeValue(value)}`;
    if (name === "kmsKeyId" && !/^[!-~]+$/.test(value))
      return `kmsKeyId must be a key's ID, alias or ARN, got ${describeValue(value)}`;
    if (name === "kmsKeyId" && searchParams.get("serverSideEncryption") === "AES256")
      return "kmsKeyId does not apply to serverSideEncryption=AES256; remove one of them";
  }
  return undefined;
}

export function isS3Region(text: string): boolean {
  return /^[\w-]{1,63}$/.test(text);
}

export function isS3Endpoint(text: string): boolean {
  return /^https?:\/\/[^@?#]+$/.test(text) && URL.canParse(text);
}
