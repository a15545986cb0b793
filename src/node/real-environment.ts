/** The production environment: the process's clock, randomness, disk and sockets. */
import { createBufferCollector } from "../host/buffer-collector.ts";
import { createNodeClock, monotonicOrigin } from "../host/node-clock.ts";
import { readHostsFile } from "../host/node-hosts-file.ts";
import { machineAddresses } from "../host/node-listener.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { createMemoryStorage } from "../storage/memory-storage.ts";
import { openDiskStorage } from "../storage/thread/disk-storage.ts";
import type { TransportLimits } from "../transport/limits.ts";
import { PeerResolver } from "../transport/peer-resolver.ts";
import { createTcpTransport } from "../transport/tcp-transport.ts";
import type { Environment } from "./context/environment.ts";
import { loadStateMachine, openStateMachine } from "./user-machine/load-state-machine.ts";
import type { OpenStateMachine } from "./context/state-machine.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { PEER_BULK_LANE_BYTES_MAX, PEER_SNAPSHOT_LANE_BYTES_MAX, OPEN_LOG_TAIL_BYTES_MAX } from "./limits.ts";

const PEER_LIMITS: Partial<TransportLimits> = {
  bulkBytesMax: PEER_BULK_LANE_BYTES_MAX,
  snapshotBytesMax: PEER_SNAPSHOT_LANE_BYTES_MAX,
};

export function createEnvironment(
  options: NodeOptions,
  disk: { readonly thread: "worker" | "inline"; readonly diskWorkerUrl: string | undefined },
  /** Opens a custom state machine that was passed as a function on this thread. */
  openMachine?: OpenStateMachine<void>,
): Environment {
  const clock = createNodeClock();
  const random = createNodeRandom();
  return {
    clock,
    clockOrigin: monotonicOrigin(),
    random,
    machineAddresses,
    // The node does not manage garbage collection on the application's own thread.
    onIteration: disk.thread === "worker" ? createBufferCollector() : undefined,
    openStorage: ({ unsafeNoFsync, isCorrupt, onProgress }) => {
      if (options.directory === undefined) return Promise.resolve(createMemoryStorage());
      return openDiskStorage({
        directory: options.directory,
        unsafeNoFsync,
        isCorrupt,
        waitForDirMs: options.waitForDirMs,
        thread: disk.thread,
        onProgress,
        segmentBytes: options.logSegmentBytes,
        tailBytesMax: Math.min(options.logMemoryBytesMax, OPEN_LOG_TAIL_BYTES_MAX),
        ...(typeof options.store === "object" ? { store: options.store } : {}),
        ...(disk.diskWorkerUrl === undefined ? {} : { workerUrl: new URL(disk.diskWorkerUrl) }),
      });
    },
    openStateMachine: () => {
      const dataDir = options.directory ?? "memory:";
      if (openMachine !== undefined) return openStateMachine(openMachine, { name: "the function", options: undefined, dataDir });
      return loadStateMachine(options.stateMachine!, dataDir);
    },
    createTransport: (hello, events) => {
      const { listen, tls } = options.peer!;
      const resolver = new PeerResolver({ clock, readHosts: readHostsFile, searchDomains: options.searchDomains });
      return createTcpTransport({
        listen,
        ...(tls === undefined ? {} : { tls }),
        hello,
        events,
        clock,
        random,
        resolver,
        limits: PEER_LIMITS,
        hints: options.join,
      });
    },
  };
}
