/** Compares a data directory with its backup before the member starts. With discovery, the ledger does that. */
import { prepareBucket } from "../backup/buckets/bucket-source.ts";
import type { Bucket, ListedObject } from "../backup/buckets/bucket.ts";
import { ObjectCodec } from "../backup/object-codec.ts";
import type { ResolvedBackup } from "../backup/options.ts";
import { BackupReader } from "../backup/restore/backup-reader.ts";
import { findHighestToken } from "../backup/restore/revision-claim.ts";
import { highestBy, readTimelines, type Upload } from "../backup/timeline.ts";
import { asEngineError, EngineError, incompatibleError, toWire } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import type { BackupSummary, NodeOptions } from "../node/context/node-options.ts";
import { isSingleNodeList } from "../node/membership/identity/bootstrap-list.ts";
import { readMemberIdentity } from "../member/member-identity.ts";

/** A member that has data starts without the comparison after this long, because a backup's outage must not stop it. */
const LISTING_MS_MAX = 2_000;
/** One without data fails after this long. */
const FIRST_LISTING_MS_MAX = 30_000;

type BackupFindings = Pick<NodeOptions, "backedUp" | "bootstrapError">;

export async function checkBackup({ location }: ResolvedBackup, { directory, join, peer }: NodeOptions): Promise<BackupFindings> {
  if (directory === undefined) return {};
  const identity = readMemberIdentity(directory);
  const mayBeAlone = identity?.phase === "active" && (peer === undefined || isSingleNodeList(identity.bootstrap));
  const mayBootstrap =
    identity === undefined ? join.length === 0 : identity.phase === "bootstrapping" && identity.restored === undefined;
  if (!mayBeAlone && !mayBootstrap) return {};
  const bucket = (await prepareBucket(location.source, location.argument, location.credentials))(createNodeClock());
  try {
    const objects = await list(bucket, mayBeAlone ? LISTING_MS_MAX : FIRST_LISTING_MS_MAX);
    if (mayBeAlone) return { backedUp: summarize(objects, identity.clusterId) };
    const uploads = readTimelines(objects).flatMap((timeline) => timeline.uploads);
    const hasData = uploads.some(({ revision, sequence }) => revision > 1 || sequence > 0);
    return hasData ? { bootstrapError: toWire(backupHasDataError(directory, bucket.url)) } : {};
  } catch (error) {
    return mayBeAlone ? {} : { bootstrapError: toWire(unreadableBackupError(directory, asEngineError(error))) };
  } finally {
    bucket.close();
  }
}

async function list(bucket: Bucket, timeoutMs: number): Promise<readonly ListedObject[]> {
  const clock = createNodeClock();
  const reader = new BackupReader({ bucket, codec: new ObjectCodec(undefined), clock, random: createNodeRandom() });
  const { promise, resolve, reject } = Promise.withResolvers<readonly ListedObject[]>();
  const details = { waitedFor: "connection", timeoutMs } as const;
  const timer = clock.setTimer(timeoutMs, () => reject(new EngineError("TIMEOUT", `${bucket.url} did not respond`, details)));
  reader.list().then(resolve, reject);
  return await promise.finally(() => timer.cancel());
}

function summarize(objects: readonly ListedObject[], clusterId: string): BackupSummary {
  const timelines = readTimelines(objects);
  const uploadsOf = (isOwn: boolean): readonly Upload[] =>
    timelines.flatMap((timeline) => ((timeline.clusterId === clusterId) === isOwn ? timeline.uploads : []));
  const own = uploadsOf(true);
  const [latest, highest] = [highestBy(own, "timeMs"), highestBy(own, "revision")];
  // A cluster that was restored without a jump has lower revisions than its predecessor, but later uploads.
  const isLater = ({ timeMs, revision }: Upload): boolean => timeMs > latest!.timeMs && revision > highest!.revision;
  const hasSuccessor = own.length > 0 && uploadsOf(false).some(isLater);
  const lastUploadAtMs = highestBy(
    timelines.flatMap((timeline) => timeline.uploads),
    "timeMs",
  )?.timeMs;
  return { lastUploadAtMs, lastIndex: highestBy(own, "last")?.last ?? 0, hasSuccessor, highestToken: findHighestToken(objects) };
}

function backupHasDataError(directory: string, url: string): EngineError {
  const message =
    `the data directory ${directory} is empty, but its backup at ${url} has data. If a volume is missing, mount it. ` +
    "Otherwise delete the directory, and restore it with `d-engine snapshot restore` or Engine.restore(), " +
    "for each member if there are several (docs/backups.md#restoring). " +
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
