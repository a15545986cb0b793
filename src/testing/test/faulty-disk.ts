/** A simulated disk that can also hang, sync slowly, and lose power at a chosen file operation. */
import type { DiskRequest } from "../../storage/thread/disk-protocol.ts";
import type { InlineAppendHost } from "../../storage/log/inline-appender.ts";
import type { DiskServer } from "../../storage/thread/disk-server.ts";
import { SimDisk, HEALTHY_DISK, SimDiskPort, type DiskSpeed, type SimDiskOptions } from "../simulated/sim-disk.ts";
import { SimulatedCrash } from "../simulated/sim-file-system.ts";
import type { SimProcess } from "../simulated/sim-process.ts";
import type { SimRandom } from "../simulated/sim-random.ts";
import { FaultyFileSystem } from "./faulty-file-system.ts";

export interface FaultyDiskSpeed extends DiskSpeed {
  /** Added for each sync, of which a request or a slice of background work may need several. */
  readonly syncMs?: number;
}

export class FaultyDisk extends SimDisk {
  /** The server of the process that last opened the disk. */
  server: DiskServer | undefined;
  declare readonly fileSystem: FaultyFileSystem;
  declare speed: FaultyDiskSpeed;
  /** Whether requests hang. They continue when the disk is released. */
  isHung = false;
  declare protected port: FaultyDiskPort | undefined;
  #hangsAt: DiskRequest["kind"] | undefined;
  #onPowerLost: (() => void) | undefined;

  constructor(options: SimDiskOptions) {
    super(options, FaultyFileSystem);
  }

  /** A disk that is hung or about to lose power declines inline appends too. */
  override tailHost(process: SimProcess): InlineAppendHost {
    return {
      ...super.tailHost(process),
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
    this.port?.resume();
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
    this.scheduler.after(0, onPowerLost);
  }

  override crash(): void {
    super.crash();
    this.isHung = false;
  }

  protected override createPort(process: SimProcess, server: DiskServer): SimDiskPort {
    this.server = server;
    return new FaultyDiskPort(this, process, server, this.random);
  }
}

class FaultyDiskPort extends SimDiskPort {
  readonly #disk: FaultyDisk;
  /** A step came due while the disk was hung. */
  #isWaiting = false;

  constructor(disk: FaultyDisk, process: SimProcess, server: DiskServer, random: SimRandom) {
    super(disk, process, server, random);
    this.#disk = disk;
  }

  override post(request: DiskRequest): void {
    this.#disk.onPosted(request.kind);
    super.post(request);
  }

  resume(): void {
    if (!this.#isWaiting) return;
    this.#isWaiting = false;
    this.process.deliverAfter(0, () => this.step());
  }

  get #syncs(): number {
    const { dataSync, syncDirectory } = this.#disk.fileSystem.counts;
    return dataSync + syncDirectory;
  }

  protected override step(): void {
    if (this.isClosed) return;
    if (this.#disk.isHung) {
      this.#isWaiting = true;
      return;
    }
    const syncs = this.#syncs;
    try {
      this.work();
    } catch (error) {
      if (!(error instanceof SimulatedCrash)) throw error;
      this.isClosed = true;
      return this.#disk.powerLost();
    }
    const syncingMs = (this.#syncs - syncs) * (this.#disk.speed.syncMs ?? 0);
    if (syncingMs > 0) this.process.deliverAfter(syncingMs, () => this.finishStep());
    else this.finishStep();
  }
}
