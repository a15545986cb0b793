/**
 * The members of a cluster that has faults, as processes. Some found the cluster. The others can
 * join it later, and members can be removed and come back as new ones.
 */
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NodeProcess, OrderFailure } from "../process-cluster.ts";
import type { MemberNode, MemberOptions, MemberOrder, MemberStatus, Told, ToldSnapshot } from "./member-orders.ts";
import type { ChaosNetwork } from "./network.ts";

/** How often the members are asked how they are. */
const LOOK_MS = 200;
/** Calls of clients end after this time, so that clients of a member without a leader go on. */
const CALL_MS = 2_000;
/** The log is this short. So those that were away need snapshots, and a full disk is soon felt. */
const LOG_BYTES = 128 << 10;

/** The fault of a disk, as ../faulty/disk-worker.ts knows it. */
export type DiskFault = "stall" | "slow" | "full" | "failing";

/** All members share these surroundings. */
interface Surroundings {
  readonly directory: string;
  readonly network: ChaosNetwork;
  readonly names: readonly string[];
  readonly founders: readonly string[];
  /** Keeps the default log size, so that a short run discards no entry. */
  readonly keepsLog?: boolean;
  readonly note: (text: string) => void;
  readonly onTold: (told: Told) => void;
  readonly onFinding: (finding: string) => void;
}

export class ChaosMember {
  readonly name: string;
  readonly #all: Surroundings;
  #node: MemberNode | undefined;
  #isOpen = false;
  #isPaused = false;
  /** It is true while the member belongs to the cluster, as far as the run has decided it. */
  isWanted: boolean;
  /** It is true once somebody has asked the cluster to remove this member. */
  isUnwanted = false;
  /** It is true while somebody breaks or changes this member. Others leave it alone. */
  isTaken = false;
  /** It is true once its disk had a fault that may stop a node. It ends with the next start. */
  #mayFail = false;
  #isFounder: boolean;
  status: MemberStatus | undefined;
  /** It is true while a snapshot arrives at this member. */
  isReceiving = false;
  /** How many snapshots have begun to arrive, and how many of them were installed. */
  readonly snapshots: { begun: number; installed: number } = { begun: 0, installed: 0 };

  constructor(name: string, all: Surroundings) {
    this.name = name;
    this.#all = all;
    this.#isFounder = all.founders.includes(name);
    this.isWanted = this.#isFounder;
  }

  get dataDir(): string {
    return path.join(this.#all.directory, this.name);
  }

  /** Where the member serves etcd's clients. */
  get clientAddress(): string {
    return this.#all.network.placeOf(this.name).clientAddress;
  }

  /** The process, if it is open and not paused. */
  get node(): MemberNode | undefined {
    return this.#isPaused ? undefined : this.process;
  }

  /** The process, if it is open. If it is paused, it answers later. */
  get process(): MemberNode | undefined {
    return this.#isOpen ? this.#node : undefined;
  }

  get isRunning(): boolean {
    return this.#node?.isRunning === true;
  }

  /** Starts the process. Resolves when the engine is open, or when it has failed to open. */
  async start(): Promise<void> {
    if (this.isRunning) return;
    const { names, network, note, onFinding } = this.#all;
    const place = network.placeOf(this.name);
    const addressOf = (name: string): string => network.placeOf(name).peer.listen;
    const others = names.filter((name) => name !== this.name).map(addressOf);
    const options: MemberOptions = {
      engine: {
        dataDir: this.dataDir,
        name: this.name,
        peer: place.peer,
        ...(this.#isFounder
          ? { bootstrap: Object.fromEntries(this.#all.founders.map((name) => [name, addressOf(name)])) }
          : { join: others }),
        ifWiped: "replace",
        history: "forever",
        timeoutMs: CALL_MS,
        workerUrl: new URL("../faulty/worker.js", import.meta.url),
      },
      listen: this.clientAddress,
      faulty: { routes: place.routes, logBytes: this.#all.keepsLog === true ? 0 : LOG_BYTES },
      logFile: `${this.dataDir}.log`,
    };
    const node = new NodeProcess<MemberOrder>(this.name, {
      program: new URL("member-process.js", import.meta.url),
      args: [JSON.stringify(options)],
      launcher: place.launcher,
      onTold: (_, what) => this.#onTold(what as Told | ToldSnapshot),
    });
    this.#node = node;
    this.#isPaused = false;
    const mayFail = this.#mayFail;
    try {
      await node.start();
      if (this.#node === node && node.isRunning) this.#isOpen = true;
      note(`${this.name} is open`);
    } catch (error) {
      const text = String(error);
      note(`${this.name} did not open: ${text}`);
      if (!text.includes("(SIGKILL)") && !mayFail) onFinding(`${this.name} did not open: ${text}`);
    }
  }

  #onTold(told: Told | ToldSnapshot): void {
    if (!("snapshot" in told)) return this.#all.onTold(told);
    this.isReceiving = told.snapshot === "begun";
    if (told.snapshot !== "givenUp") this.snapshots[told.snapshot] += 1;
  }

  async kill(): Promise<void> {
    this.#isOpen = false;
    this.status = undefined;
    await this.#node?.kill();
    this.isReceiving = false;
  }

  pause(): void {
    this.#isPaused = true;
    this.#node?.signal("SIGSTOP");
  }

  resume(): void {
    this.#isPaused = false;
    this.#node?.signal("SIGCONT");
  }

  /** Begins a fault of the disk. `ms` is how long syncs take. */
  breakDisk(fault: DiskFault, ms: number): void {
    if (fault === "full" || fault === "failing") this.#mayFail = true;
    writeFileSync(`${this.dataDir}.fault`, `${fault} ${ms}`);
  }

  /** Ends all faults of the disk. If they have stopped the node, it is started again. */
  async mendDisk(): Promise<void> {
    rmSync(`${this.dataDir}.fault`, { force: true });
    if (!this.#mayFail) return;
    const status = await this.look();
    if (status !== undefined && status.failure === undefined) return;
    await this.kill();
    this.#mayFail = false;
    await this.start();
  }

  /** Lets the member leave its cluster, if the others can do without it. Its process ends. */
  async leave(): Promise<void> {
    const { node } = this;
    this.#isOpen = false;
    await node?.ask({ kind: "leave" }).catch(() => {});
    await this.kill();
  }

  /** Removes everything that the member has on its disk. */
  async wipe(): Promise<void> {
    await this.kill();
    rmSync(this.dataDir, { recursive: true, force: true });
  }

  /** The cluster has removed the member. If it starts again, it joins as a new one. */
  async retire(): Promise<void> {
    this.isWanted = false;
    this.isUnwanted = false;
    this.#isFounder = false;
    await this.wipe();
  }

  /** Asks the member how it is. Returns undefined if it does not answer soon. */
  async look(): Promise<MemberStatus | undefined> {
    const { node } = this;
    if (node === undefined) return undefined;
    if (!node.isRunning) {
      this.#isOpen = false;
      this.#all.onFinding(`the process of ${this.name} has ended by itself`);
      return undefined;
    }
    const status = await Promise.race([node.ask<MemberStatus>({ kind: "status" }).catch(() => undefined), sleep(LOOK_MS)]);
    if (status === undefined || node !== this.node) return undefined;
    this.status = status;
    const { failure } = status;
    if (failure !== undefined && !this.#mayFail)
      this.#all.onFinding(`${this.name} has stopped: ${failure.code} ${failure.message}`);
    return status;
  }
}

export class ChaosMembers {
  readonly all: readonly ChaosMember[];
  readonly network: ChaosNetwork;
  #isClosed = false;

  constructor(surroundings: Surroundings) {
    this.all = surroundings.names.map((name) => new ChaosMember(name, surroundings));
    this.network = surroundings.network;
  }

  /** Starts the founding members. Resolves when all of them are ready. */
  async start(): Promise<void> {
    await Promise.all(this.wanted.map((member) => member.start()));
    await Promise.all(this.wanted.map((member) => member.node?.ask({ kind: "leader" })));
    void this.#watch();
  }

  /** Counts the snapshots of all members. */
  snapshots(stage: "begun" | "installed"): number {
    return this.all.reduce((sum, { snapshots }) => sum + snapshots[stage], 0);
  }

  get wanted(): readonly ChaosMember[] {
    return this.all.filter((member) => member.isWanted);
  }

  /** The members that can be asked. */
  get open(): readonly ChaosMember[] {
    return this.all.filter(({ node, isWanted }) => node !== undefined && isWanted);
  }

  get leader(): ChaosMember | undefined {
    return this.all.find(({ status }) => status?.isLeader === true);
  }

  async #watch(): Promise<void> {
    while (!this.#isClosed) {
      await Promise.all(this.all.map((member) => member.look()));
      await sleep(LOOK_MS);
    }
  }

  /**
   * Sends an order to one member after another until one does it. Returns undefined if none does.
   */
  async ask<T>(order: MemberOrder): Promise<T | undefined> {
    for (const { node } of this.open) {
      try {
        return await node?.ask<T>(order);
      } catch (error) {
        if (!(error instanceof OrderFailure)) throw error;
      }
    }
    return undefined;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(this.all.map((member) => member.kill()));
    await this.network.close();
  }
}
