/** Implements Engine.open with `discovery`, on the real clock, disk and buckets. */
import type { Storage } from "../../storage/storage.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import type { Clock } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { isOnVolume } from "../../host/files/node-volume.ts";
import type { Random } from "../../host/random.ts";
import { backendSettingOf } from "../../node/context/node-options.ts";
import { lockDataDirectory } from "../../storage/data-directory-lock.ts";
import type { PeerRequester } from "../../transport/peer-requester.ts";
import { withPeerCredentials } from "../../engine/certificates/peer-credentials.ts";
import { BorrowingBucket } from "../../backup/upload/borrowing-bucket.ts";
import { isPortableBucket } from "../../backup/options.ts";
import type { RunningNode } from "../../member/running-node.ts";
import type { ResolvedOptions } from "../../options/resolve-options.ts";
import { logOrWarn } from "../../client/urgent-log.ts";
import { discoverCluster } from "./cluster-discovery.ts";
import type { DiscoveryHost } from "./startup-context.ts";
import { Ledger } from "../ledger/ledger.ts";
import { watchRegions } from "../ledger/region-watch.ts";
import { findUnsafeSettings } from "../platform/unsafe-settings.ts";
import { prepareBucket } from "../../backup/buckets/bucket-source.ts";
import type { StoreSource } from "../../client/backup-access.ts";
import { spellerOf } from "../../errors.ts";

/** Resolves with the node of a ready replica. */
export function openReplica(resolved: ResolvedOptions, open: DiscoveryHost["open"]): Promise<RunningNode> {
  return discover({ ...resolved, node: withHostingPlatform(resolved) }, open);
}

function withHostingPlatform({ node, backup, discovery, settings }: ResolvedOptions): ResolvedOptions["node"] {
  const { platform } = discovery!;
  // The cluster never depends on a learner.
  if (platform === undefined || node.staysLearner) return node;
  const hasVolume = isOnVolume(node.directory!);
  const unsafeSettings = findUnsafeSettings(platform, { hasBackup: backup !== undefined, hasVolume }, spellerOf(node));
  for (const { message } of unsafeSettings) logOrWarn(settings.log, { level: "warn", message, fields: {} }, message);
  return { ...node, release: platform.release || undefined, unsafeSettings };
}

async function discover(options: ResolvedOptions, open: DiscoveryHost["open"]): Promise<RunningNode> {
  const { node, settings } = options;
  const { unsafeNoFsync, waitForDirMs } = node;
  const discovery = options.discovery!;
  const directory = node.directory!;
  const location = options.backup?.location;
  const clock = createNodeClock();
  const random = createNodeRandom();
  const connect = async (source: StoreSource, argument: string): Promise<Bucket> => {
    const openBucket = await prepareBucket(source, argument, location?.credentials);
    const isDatabaseUrl = typeof source === "string" && !isPortableBucket(source);
    return isDatabaseUrl ? new BorrowingBucket(() => openBucket(clock)) : openBucket(clock);
  };
  const backup = location && {
    bucket: await connect(location.source, location.argument),
    encryptionKey: location.encryptionKey,
    retentionMs: options.backup!.policy.retentionMs,
    synchronousForMs: options.backup!.synchronousForMs,
  };
  const url = discovery.storeSource ?? location?.source;
  const bucket = url === location?.source ? backup?.bucket : await connect(url!, "discovery");
  const regions = typeof url === "string" ? watchRegions({ bucket: bucket!, url, clock, log: settings.log }) : undefined;
  const closeBuckets = (): void => [regions, bucket, backup?.bucket].forEach((each) => each?.close());
  const openStorage = async (): Promise<Storage> => {
    const { openDiskStorage } = await import("../../storage/thread/disk-storage.ts");
    // The node moves existing data to another backend, on its disk thread.
    const store = backendSettingOf(node);
    return openDiskStorage({ directory, unsafeNoFsync, waitForDirMs, store, keepsBackend: true, thread: "inline" });
  };
  // Only a replica that has to wait needs it.
  let requester: Promise<PeerRequester> | undefined;
  try {
    const replica = await discoverCluster({
      discovery,
      node,
      clock,
      random,
      backup,
      ledger: bucket && new Ledger(bucket),
      disk: {
        path: directory,
        fileSystem: createNodeFileSystem({ sync: !unsafeNoFsync }),
        lock: () => lockDataDirectory(directory, random, waitForDirMs),
        openStorage,
      },
      open: async (member) => borrowConnections(await open(member), { backup: backup?.bucket, ledger: bucket }),
      sendRequest: async (address, request) => (await (requester ??= openRequester(node, clock, random))).send(address, request),
      log: (record, warning) => logOrWarn(settings.log, record, warning),
    });
    replica.onStopped = closeBuckets;
    for (const each of [bucket, backup?.bucket]) each?.unref?.();
    regions?.reportTo(replica.node);
    return replica.node;
  } catch (error) {
    closeBuckets();
    throw error;
  } finally {
    requester?.then((opened) => opened.close()).catch(() => {}); // Its requests have reported the error.
  }
}

function borrowConnections(node: RunningNode, buckets: Record<"backup" | "ledger", Bucket | undefined>): RunningNode {
  const thread = node.backup?.thread;
  if (thread === undefined) return node;
  thread.onLent = (role, lent) => {
    const bucket = buckets[role];
    if (!(bucket instanceof BorrowingBucket)) return;
    if (lent === undefined) bucket.stopBorrowing();
    else bucket.borrow(lent);
  };
  return node;
}

async function openRequester(node: ResolvedOptions["node"], clock: Clock, random: Random): Promise<PeerRequester> {
  const module = await import("../../transport/peer-requester.ts");
  const { peer, searchDomains } = await withPeerCredentials(node);
  return new module.PeerRequester({ tls: peer!.tls, searchDomains, clock, random });
}
