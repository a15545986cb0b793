/**
 * Everything that a node takes from the world stands in this interface. In production it is the
 * real world, in tests a simulated one. No code above it knows which.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { StateMachine } from "./state-machine.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { Clock } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import type { DiskProgress } from "../../storage/thread/disk-protocol.ts";
import type { Storage } from "../../storage/storage.ts";
import type { Hello, Transport, TransportEvents } from "../../transport/transport.ts";

export interface Environment {
  readonly clock: Clock;
  /**
   * Names the moment from which the monotonic clock counts (core/raft/lease-clock.ts). It is absent
   * where a process cannot compare its clock with that of an earlier one.
   */
  readonly clockOrigin?: string;
  readonly random: Random;
  /**
   * Locks and recovers the data directory. Rejects with IN_USE, CORRUPT, INCOMPATIBLE, NO_SPACE or
   * DISK_FAILED. With `isCorrupt` it only locks the directory (Storage.setAside).
   */
  openStorage(options: {
    readonly unsafeNoFsync: boolean;
    readonly isCorrupt: boolean;
    onProgress(progress: DiskProgress): void;
  }): Promise<Storage>;
  /** Returns the IP addresses of this machine. It is absent where no machine has any. */
  readonly machineAddresses?: () => readonly string[];
  /** Listens where the node's options say. Rejects with IN_USE if the port is taken. */
  createTransport(hello: () => Hello, events: TransportEvents): Promise<Transport>;
  /** Is called at the end of each turn. */
  readonly onTurn?: (() => void) | undefined;
  /**
   * Opens a user's own state machine, if the node's options name one. Rejects with
   * INVALID_ARGUMENT.
   */
  openStateMachine?(): Promise<StateMachine>;
  /**
   * Shows the inside of a node to whoever built the environment, for checks between its turns.
   * Nothing in it may be changed.
   */
  observe?(look: () => NodeInside): void;
}

export interface NodeInside {
  /** It is undefined before the founding, and after the node has stopped. */
  readonly raft: Raft | undefined;
  /** It is undefined if the node has a user's own state machine. */
  readonly machine: KvMachine | undefined;
  readonly appliedIndex: number;
}
