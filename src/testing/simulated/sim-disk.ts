/**
 * A machine's disk in virtual time: the production disk server on a simulated file system. Each
 * request completes after a delay. A crash can interrupt a request after some of its file
 * operations, and anything unsynced may be lost.
 */
import type { DiskPort, DiskReply, DiskRequest } from "../../storage/thread/disk-protocol.ts";
import { DiskQueue } from "../../storage/thread/disk-queue.ts";
import { DiskServer } from "../../storage/thread/disk-server.ts";
import { SimFileSystem, SimulatedCrash } from "./sim-file-system.ts";
import type { SimProcess } from "./sim-process.ts";
import type { SimRandom } from "./sim-random.ts";
import type { SimScheduler } from "./sim-scheduler.ts";
import type { InlineAppendHost } from "../../storage/log/inline-appender.ts";

/** A crash lets the current request complete fewer file operations than this, so that it can fall in the middle. */
const SIM_CRASH_OPERATIONS_MAX = 12;
/** Delay before an idle disk runs a step of background work. Longer than a request on a healthy disk. */
const SIM_DISK_BACKGROUND_MS = 2;

/** Request latency. */
export interface DiskSpeed {
  readonly minMs: number;
  readonly maxMs: number;
  /** Added for each sync, of which a request or a slice of background work may need several. */
  readonly syncMs?: number;
}

export const HEALTHY_DISK: DiskSpeed = { minMs: 0.1, maxMs: 0.5 };

/** The member's data directory on its machine's disk. */
export const DISK_DIRECTORY = "/data";

export class SimDisk {
  readonly fileSystem: SimFileSystem;
  speed: DiskSpeed = HEALTHY_DISK;
  /** Whether requests hang. They continue when the disk is released. */
  isHung = false;
  readonly segmentBytes: number;
  readonly #scheduler: SimScheduler;
  readonly #random: SimRandom;
  #hangsAt: DiskRequest["kind"] | undefined;
  #onPowerLost: (() => void) | undefined;
  #port: SimDiskPort | undefined;

  constructor(options: { readonly scheduler: SimScheduler; readonly random: SimRandom; readonly segmentBytes: number }) {
    this.#scheduler = options.scheduler;
    this.#random = options.random;
    this.segmentBytes = options.segmentBytes;
    this.fileSystem = new SimFileSystem({ random: options.random.split("sectors") });
  }

  /**
   * Returns what a node needs for inline appends. Virtual time cannot pass within a call, so a disk
   * that is slow, hung or about to lose power declines them.
   */
  tailHost(process: SimProcess): InlineAppendHost {
    return {
      fileSystem: this.fileSystem,
      now: () => process.clock.now(),
      forcesDiskThread: () =>
        this.speed.maxMs + (this.speed.syncMs ?? 0) > HEALTHY_DISK.maxMs ||
        this.isHung ||
        (this.#hangsAt ?? this.#onPowerLost) !== undefined,
    };
  }

  hang(): void {
    this.isHung = true;
  }

  /** Hangs the next request of this kind, and all later ones, until the disk is released. */
  hangAt(kind: DiskRequest["kind"]): void {
    this.#hangsAt = kind;
  }

  /** @internal */
  onPosted(kind: DiskRequest["kind"]): void {
    if (kind !== this.#hangsAt) return;
    this.#hangsAt = undefined;
    this.hang();
  }

  release(): void {
    this.#hangsAt = undefined;
    if (!this.isHung) return;
    this.isHung = false;
    this.#port?.resume();
  }

  /**
   * Lets this many more file operations complete. The next one calls `onPowerLost`, which must cut the
   * machine's power.
   */
  losePowerAfter(operations: number, onPowerLost: () => void): void {
    this.fileSystem.crashAfterOperations(operations);
    this.#onPowerLost = onPowerLost;
  }

  /** @internal */
  powerLost(): void {
    const onPowerLost = this.#onPowerLost;
    this.#onPowerLost = undefined;
    if (onPowerLost === undefined) throw new SimulatedCrash();
    this.#scheduler.after(0, onPowerLost);
  }

  /** Connects a process to the disk. The previous process must be dead. */
  open(process: SimProcess): DiskPort {
    const server = new DiskServer(this.fileSystem, DISK_DIRECTORY, {
      random: this.#random.split(`names ${this.#random.uint32()}`),
      segmentBytes: this.segmentBytes,
      now: () => this.#scheduler.now,
    });
    this.#port = new SimDiskPort(this, process, server, this.#random);
    return this.#port;
  }

  /** Simulates power loss. The current request is interrupted, and unsynced data survives at random. */
  crash(): void {
    this.#port?.interrupt();
    this.#port = undefined;
    this.isHung = false;
    this.fileSystem.crash();
  }

  /** The process was killed but the machine keeps running, so everything written survives. */
  endProcess(): void {
    this.#port?.interrupt();
    this.#port = undefined;
    this.fileSystem.endProcess();
  }

  wipe(): void {
    this.#port = undefined;
    this.fileSystem.wipe();
    this.fileSystem.clearFaults();
  }
}

/** The requests of one process, ordered by the production queue. */
class SimDiskPort implements DiskPort {
  readonly #disk: SimDisk;
  readonly #process: SimProcess;
  readonly #queue: DiskQueue;
  readonly #random: SimRandom;
  readonly #replies: DiskReply[] = [];
  #onReply: ((reply: DiskReply) => void) | undefined;
  #isBusy = false;
  /** A step came due while the disk was hung. */
  #isWaiting = false;
  #mayHaveBackground = false;
  #isClosed = false;

  constructor(disk: SimDisk, process: SimProcess, server: DiskServer, random: SimRandom) {
    this.#disk = disk;
    this.#process = process;
    this.#queue = new DiskQueue(server, (reply) => this.#replies.push(reply));
    this.#random = random;
  }

  post(request: DiskRequest): void {
    this.#queue.push(request);
    this.#disk.onPosted(request.kind);
    this.#scheduleStep();
  }

  onReply(callback: (reply: DiskReply) => void): void {
    this.#onReply = callback;
  }

  /** Runs all pending requests immediately, without delivering their responses. */
  close(): Promise<void> {
    const wasOpen = !this.#isClosed;
    this.#isClosed = true;
    while (wasOpen && !this.#queue.isEmpty) this.#queue.runOne();
    return Promise.resolve();
  }

  /** The process or the machine died in the middle of a request. */
  interrupt(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (!this.#isBusy || this.#random.chance(0.3)) return;
    this.#disk.fileSystem.crashAfterOperations(this.#random.below(SIM_CRASH_OPERATIONS_MAX));
    try {
      this.#queue.runOne();
    } catch (error) {
      if (!(error instanceof SimulatedCrash)) throw error;
    }
  }

  resume(): void {
    if (!this.#isWaiting) return;
    this.#isWaiting = false;
    this.#process.deliverAfter(0, () => this.#step());
  }

  #scheduleStep(): void {
    if (this.#isBusy || this.#isClosed) return;
    const hasRequests = !this.#queue.isEmpty;
    if (!hasRequests && !this.#mayHaveBackground) return;
    this.#isBusy = true;
    const { minMs, maxMs } = this.#disk.speed;
    const delayMs = hasRequests ? this.#random.between(minMs, maxMs) : SIM_DISK_BACKGROUND_MS;
    this.#process.deliverAfter(delayMs, () => this.#step());
  }

  get #syncs(): number {
    const { dataSync, syncDirectory } = this.#disk.fileSystem.counts;
    return dataSync + syncDirectory;
  }

  #step(): void {
    if (this.#isClosed) return;
    if (this.#disk.isHung) {
      this.#isWaiting = true;
      return;
    }
    const syncs = this.#syncs;
    try {
      this.#mayHaveBackground = this.#queue.runOne() || this.#queue.runIdle();
    } catch (error) {
      if (!(error instanceof SimulatedCrash)) throw error;
      this.#isClosed = true;
      return this.#disk.powerLost();
    }
    const syncingMs = (this.#syncs - syncs) * (this.#disk.speed.syncMs ?? 0);
    if (syncingMs > 0) this.#process.deliverAfter(syncingMs, () => this.#finishStep());
    else this.#finishStep();
  }

  #finishStep(): void {
    if (this.#isClosed) return;
    this.#isBusy = false;
    const replies = this.#replies.splice(0);
    // Leave a window between the work and its response in which the process can be paused or killed.
    if (replies.length > 0)
      this.#process.deliverAfter(this.#random.fraction() * 0.05, () => replies.forEach((reply) => this.#onReply?.(reply)));
    this.#scheduleStep();
  }
}
