/**
 * Everything that a node needs from the outside world: real in production, simulated in tests. The
 * code above this interface cannot tell which.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import type { EncodedMemberReport } from "../../protocol/diagnostics-messages.ts";
import type { DiskProgress } from "../../storage/thread/disk-protocol.ts";
import type { Storage } from "../../storage/storage.ts";
import type { AddressProbe, Hello, ProbeOutcome, Transport, TransportEvents } from "../../transport/transport.ts";

export interface Environment {
  readonly clock: Clock;
  /**
   * Identifies the monotonic clock's origin (core/raft/lease-clock.ts). Absent if a process cannot
   * compare its clock with that of an earlier process.
   */
  readonly clockOrigin?: string;
  readonly random: Random;
  /**
   * Locks and recovers the data directory. Rejects with IN_USE, CORRUPT, INCOMPATIBLE, NO_SPACE or
   * DISK_FAILED. With `isCorrupt` it only locks the directory (Storage.archiveCorrupt).
   */
  openStorage(options: {
    readonly unsafeNoFsync: boolean;
    readonly isCorrupt: boolean;
    onProgress(progress: DiskProgress): void;
  }): Promise<Storage>;
  /** Returns this machine's IP addresses. Absent in environments that have none. */
  readonly machineAddresses?: () => readonly string[];
  /** Absent in environments that have no process of their own. */
  describeProcess?(): Pick<EncodedMemberReport, "host" | "machineId" | "openFiles" | "maxOpenFiles">;
  /** Listens as configured in the node's options. Rejects with IN_USE if the port is taken. */
  createTransport(hello: () => Hello, events: TransportEvents): Promise<Transport>;
  /** Needs no transport, and never rejects. Absent in environments where no data directory is ever copied. */
  probeAddress?(probe: AddressProbe): Promise<readonly ProbeOutcome[]>;
  /** Called at the end of each iteration. */
  readonly onIteration?: (() => void) | undefined;
  /** Called often, with the smallest quota that holds the data. */
  readonly onQuotaNeeded?: ((bytes: number) => void) | undefined;
  /** Provides read-only access to the node's internals, for checks between iterations. */
  observe?(getInternals: () => NodeInternals): void;
}

export interface NodeInternals {
  /** Undefined before bootstrap and after the node has stopped. */
  readonly raft: Raft | undefined;
  readonly machine: KvMachine;
  readonly appliedIndex: number;
}
