/** The production environment: the process's clock, randomness, disk and sockets. */
// oxlint-disable-next-line no-restricted-imports -- this is where the hostname is injected
import { hostname } from "node:os";
import { createBufferCollector } from "../host/memory/buffer-collector.ts";
import { createNodeClock, kernelBootId, monotonicOrigin } from "../host/time/node-clock.ts";
import { RUNTIME } from "../host/node-runtime.ts";
import { readHostsFile } from "../host/network/node-hosts-file.ts";
import { machineAddresses } from "../host/network/node-listener.ts";
import { countOpenFiles, maxOpenFiles } from "../host/files/node-open-files.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { StandbyThread } from "../host/threads/node-standby-thread.ts";
import { createMemoryStorage } from "../storage/memory-storage.ts";
import type { DiskPort } from "../storage/thread/disk-protocol.ts";
import { openStorageOn } from "../storage/thread/disk-storage.ts";
import { openDiskThread, openInlineDisk } from "../storage/thread/disk-thread.ts";
import type { DiskOptions } from "../storage/thread/open-disk-server.ts";
import { PeerRequester } from "../transport/peer-requester.ts";
import { PeerResolver } from "../transport/peer-resolver.ts";
import { createTcpTransport } from "../transport/tcp-transport.ts";
import type { Environment } from "./context/environment.ts";
import { backendSettingOf, type NodeOptions } from "./context/node-options.ts";
import { SNAPSHOT_WINDOW_BYTES_MAX } from "./limits.ts";
import { COMMAND_BYTES_MAX, RAFT_LIMITS_DEFAULT } from "../core/limits.ts";
import { createNeededQuotaWriter } from "./needed-quota-file.ts";

/**
 * Size of the log tail that is loaded on open. Earlier entries are read from disk in chunks if they
 * must be replayed.
 */
const OPEN_LOG_TAIL_BYTES_MAX = 512 << 10;
/**
 * The bulk lane must fit the largest entry, a full batch that ends with the largest command.
 * Otherwise that entry would block everything behind it. It may follow a full window of appends.
 */
const PEER_BULK_LANE_BYTES_MAX = COMMAND_BYTES_MAX + RAFT_LIMITS_DEFAULT.maxInflightBytes;
/** The snapshot lane must fit the largest window, which the last chunk may overshoot. */
const PEER_SNAPSHOT_LANE_BYTES_MAX = SNAPSHOT_WINDOW_BYTES_MAX + (2 << 20);

/** For a node on its own thread, with a disk thread. The worker's bundle therefore omits the disk's code. */
export function createThreadEnvironment(options: NodeOptions, diskWorkerUrl: string, standbyDisk?: StandbyThread): Environment {
  const environment = createEnvironment(options, (disk) => openDiskThread({ ...disk, workerUrl: diskWorkerUrl }, standbyDisk));
  return { ...environment, onIteration: createBufferCollector() };
}

/**
 * For a node and its disk on the application's thread, where the node does not manage garbage
 * collection.
 */
export function createInlineEnvironment(options: NodeOptions): Environment {
  return createEnvironment(options, openInlineDisk);
}

function createEnvironment(options: NodeOptions, openDisk: (options: DiskOptions) => Promise<DiskPort>): Environment {
  const clock = createNodeClock();
  const random = createNodeRandom();
  return {
    clock,
    // On other runtimes, the clock's origin follows the wall clock, which may have been set since the last process.
    ...(RUNTIME === "Node.js" ? { clockOrigin: monotonicOrigin() } : {}),
    random,
    machineAddresses,
    onQuotaNeeded: createNeededQuotaWriter(options),
    describeProcess: () => ({
      host: hostname(),
      machineId: kernelBootId(),
      openFiles: countOpenFiles(),
      maxOpenFiles: maxOpenFiles(),
    }),
    openStorage: async ({ unsafeNoFsync, isCorrupt, onProgress }) => {
      const { directory, waitForDirMs, logSegmentBytes: segmentBytes } = options;
      if (directory === undefined) return createMemoryStorage();
      const store = backendSettingOf(options);
      const port = await openDisk({ directory, unsafeNoFsync, waitForDirMs, segmentBytes, store });
      const maxTailBytes = Math.min(options.maxLogMemoryBytes, OPEN_LOG_TAIL_BYTES_MAX);
      return openStorageOn(port, { directory, unsafeNoFsync, isCorrupt, onProgress, maxTailBytes });
    },
    probeAddress: async (probe) => {
      const requester = new PeerRequester({ tls: options.peer!.tls, searchDomains: options.searchDomains, clock, random });
      return await requester.probe(probe).finally(() => requester.close());
    },
    createTransport: (hello, events) => {
      const { listen, tls } = options.peer!;
      const resolver = new PeerResolver({ clock, readHosts: readHostsFile, searchDomains: options.searchDomains });
      const limits = { maxBulkBytes: PEER_BULK_LANE_BYTES_MAX, maxSnapshotBytes: PEER_SNAPSHOT_LANE_BYTES_MAX };
      return createTcpTransport({ listen, tls, hello, events, clock, random, resolver, limits, hints: options.join });
    },
  };
}
