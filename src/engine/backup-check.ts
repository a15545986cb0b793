/** Compares a data directory with its backup before the member starts. With discovery, the ledger does that. */
import { prepareBucket } from "../backup/buckets/bucket-source.ts";
import type { Bucket } from "../backup/buckets/bucket.ts";
import { ObjectCodec } from "../backup/object-codec.ts";
import type { ResolvedBackup } from "../backup/options.ts";
import { BackupReader } from "../backup/restore/backup-reader.ts";
import { readTimelines, type Upload } from "../backup/timeline.ts";
import { asEngineError, EngineError, incompatibleError, toWire } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import type { NodeOptions } from "../node/context/node-options.ts";
import { readMemberIdentity } from "./member-identity.ts";

/** A member that has data starts without the comparison after this long, because a backup's outage must not stop it. */
const LISTING_MS_MAX = 2_000;
/** One without data fails after this long. */
const FIRST_LISTING_MS_MAX = 30_000;

type BackupFindings = Pick<NodeOptions, "backedUpIndex" | "bootstrapError">;

export async function checkBackup({ location }: ResolvedBackup, { directory, join }: NodeOptions): Promise<BackupFindings> {
  if (directory === undefined) return {};
  const identity = readMemberIdentity(directory);
  const isActive = identity?.phase === "active";
  const mayBootstrap =
    identity === undefined ? join.length === 0 : identity.phase === "bootstrapping" && identity.restored === undefined;
  if (!isActive && !mayBootstrap) return {};
  const bucket = (await prepareBucket(location.source, location.argument, location.credentials))(createNodeClock());
  try {
    const uploads = await (isActive
      ? listUploads(bucket, `${identity.clusterId}/`, LISTING_MS_MAX)
      : listUploads(bucket, "", FIRST_LISTING_MS_MAX));
    if (isActive) return { backedUpIndex: uploads.reduce((highest, { last }) => Math.max(highest, last), 0) };
    const hasData = uploads.some(({ revision, sequence }) => revision > 1 || sequence > 0);
    return hasData ? { bootstrapError: toWire(backupHasDataError(directory, bucket.url)) } : {};
  } catch (error) {
    return isActive ? {} : { bootstrapError: toWire(unreadableBackupError(directory, asEngineError(error))) };
  } finally {
    bucket.close();
  }
}

async function listUploads(bucket: Bucket, prefix: string, timeoutMs: number): Promise<readonly Upload[]> {
  const clock = createNodeClock();
  const reader = new BackupReader({ bucket, codec: new ObjectCodec(undefined), clock, random: createNodeRandom() });
  const { promise, resolve, reject } = Promise.withResolvers<readonly Upload[]>();
  const details = { waitedFor: "connection", timeoutMs } as const;
  const timer = clock.setTimer(timeoutMs, () => reject(new EngineError("TIMEOUT", `${bucket.url} did not respond`, details)));
  reader.list(prefix).then((objects) => resolve(readTimelines(objects).flatMap(({ uploads }) => uploads)), reject);
  return await promise.finally(() => timer.cancel());
}

function backupHasDataError(directory: string, url: string): EngineError {
  const message =
    `the data directory ${directory} is empty, but its backup at ${url} has data. If a volume is missing, mount it. ` +
    "Otherwise run `d-engine snapshot restore BACKUP_URL --data-dir DIRECTORY` or Engine.restore(). " +
    "To start empty, choose another location for the backup";
  return incompatibleError(message, "data", "an empty data directory", "the data of its backup");
}

function unreadableBackupError(directory: string, { code, message, details }: EngineError): EngineError {
  return new EngineError(
    code,
    `the data directory ${directory} is empty, and its backup, which may have data, cannot be read: ${message}`,
    details,
  );
}
