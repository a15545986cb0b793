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
}

export const HEALTHY_DISK: DiskSpeed = { minMs: 0.1, maxMs: 0.5 };

/** The member's data directory on its machine's disk. */
export const DISK_DIRECTORY = "/data";

export interface SimDiskOptions {
  readonly scheduler: SimScheduler;
  readonly random: SimRandom;
  readonly segmentBytes: number;
}

export class SimDisk {
  readonly fileSystem: SimFileSystem;
  speed: DiskSpeed = HEALTHY_DISK;
  readonly segmentBytes: number;
  protected readonly scheduler: SimScheduler;
  protected readonly random: SimRandom;
  protected port: SimDiskPort | undefined;

  constructor(options: SimDiskOptions, FileSystem: typeof SimFileSystem = SimFileSystem) {
    this.scheduler = options.scheduler;
    this.random = options.random;
    this.segmentBytes = options.segmentBytes;
    this.fileSystem = new FileSystem({ random: options.random.split("sectors") });
  }

  /**
   * Returns what a node needs for inline appends. Virtual time cannot pass within a call, so a disk
   * that is slow declines them.
   */
  tailHost(process: SimProcess): InlineAppendHost {
    return {
      fileSystem: this.fileSystem,
      now: () => process.clock.now(),
      forcesDiskThread: () => this.speed.maxMs > HEALTHY_DISK.maxMs,
    };
  }

  /** Connects a process to the disk. The previous process must be dead. */
  open(process: SimProcess): DiskPort {
    const server = new DiskServer(this.fileSystem, DISK_DIRECTORY, {
      random: this.random.split(`names ${this.random.uint32()}`),
      segmentBytes: this.segmentBytes,
      now: () => this.scheduler.now,
    });
    this.port = this.createPort(process, server);
    return this.port;
  }

  protected createPort(process: SimProcess, server: DiskServer): SimDiskPort {
    return new SimDiskPort(this, process, server, this.random);
  }

  /** Simulates power loss. The current request is interrupted, and unsynced data survives at random. */
  crash(): void {
    this.port?.interrupt();
    this.port = undefined;
    this.fileSystem.crash();
  }

  /** The process was killed but the machine keeps running, so everything written survives. */
  endProcess(): void {
    this.port?.interrupt();
    this.port = undefined;
    this.fileSystem.endProcess();
  }

  wipe(): void {
    this.port = undefined;
    this.fileSystem.wipe();
    this.fileSystem.clearFaults();
  }
}

/** The requests of one process, ordered by the production queue. */
export class SimDiskPort implements DiskPort {
  readonly #disk: SimDisk;
  protected readonly process: SimProcess;
  readonly #queue: DiskQueue;
  readonly #random: SimRandom;
  readonly #replies: DiskReply[] = [];
  #onReply: ((reply: DiskReply) => void) | undefined;
  #isBusy = false;
  #mayHaveBackground = false;
  protected isClosed = false;

  constructor(disk: SimDisk, process: SimProcess, server: DiskServer, random: SimRandom) {
    this.#disk = disk;
    this.process = process;
    this.#queue = new DiskQueue(server, (reply) => this.#replies.push(reply));
    this.#random = random;
  }

  post(request: DiskRequest): void {
    this.#queue.push(request);
    this.#scheduleStep();
  }

  onReply(callback: (reply: DiskReply) => void): void {
    this.#onReply = callback;
  }

  /** Runs all pending requests immediately, without delivering their responses. */
  close(): Promise<void> {
    const wasOpen = !this.isClosed;
    this.isClosed = true;
    while (wasOpen && !this.#queue.isEmpty) this.#queue.runOne();
    return Promise.resolve();
  }

  /** The process or the machine died in the middle of a request. */
  interrupt(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    if (!this.#isBusy || this.#random.chance(0.3)) return;
    this.#disk.fileSystem.crashAfterOperations(this.#random.below(SIM_CRASH_OPERATIONS_MAX));
    try {
      this.#queue.runOne();
    } catch (error) {
      if (!(error instanceof SimulatedCrash)) throw error;
    }
  }

  #scheduleStep(): void {
    if (this.#isBusy || this.isClosed) return;
    const hasRequests = !this.#queue.isEmpty;
    if (!hasRequests && !this.#mayHaveBackground) return;
    this.#isBusy = true;
    const { minMs, maxMs } = this.#disk.speed;
    const delayMs = hasRequests ? this.#random.between(minMs, maxMs) : SIM_DISK_BACKGROUND_MS;
    this.process.deliverAfter(delayMs, () => this.step());
  }

  protected step(): void {
    if (this.isClosed) return;
    this.work();
    this.finishStep();
  }

  protected work(): void {
    this.#mayHaveBackground = this.#queue.runOne() || this.#queue.runIdle();
  }

  protected finishStep(): void {
    if (this.isClosed) return;
    this.#isBusy = false;
    const replies = this.#replies.splice(0);
    // Leave a window between the work and its response in which the process can be paused or killed.
    if (replies.length > 0)
      this.process.deliverAfter(this.#random.fraction() * 0.05, () => replies.forEach((reply) => this.#onReply?.(reply)));
    this.#scheduleStep();
  }
}
