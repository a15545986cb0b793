/**
 * The member processes of a chaos cluster. Some bootstrap the cluster and the rest can join later.
 * A removed member can rejoin as a new one.
 */
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NodeProcess, OrderFailure } from "../support/process-cluster.ts";
import type { MemberNode, MemberOptions, MemberOrder, MemberStatus, Told, ToldSnapshot } from "./member-orders.ts";
import type { ChaosNetwork } from "./network.ts";
import { compiledUrl } from "../support/paths.ts";

/** Polling interval for member status. */
const LOOK_MS = 200;
/** Client request timeout, so that clients of a leaderless member move on. */
const CALL_MS = 2_000;
/** A small log, so that lagging members need snapshots and a full disk takes effect quickly. */
const LOG_BYTES = 128 << 10;

/** A disk fault, as understood by ../faulty/disk-worker.ts. */
export type DiskFault = "stall" | "slow" | "full" | "failing";

/** Context shared by all members. */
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
  /** Whether the run intends this member to be in the cluster. */
  isWanted: boolean;
  /** Whether the removal of this member has been requested. */
  isUnwanted = false;
  /** Whether a fault or membership change is using this member, which excludes all others. */
  isTaken = false;
  /** Set after a disk fault that may stop the node. Cleared by the next start. */
  #mayFail = false;
  #isFounder: boolean;
  status: MemberStatus | undefined;
  /** Whether this member is receiving a snapshot. */
  isReceiving = false;
  /** Number of incoming snapshots started and installed. */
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

  /** Listen address for etcd clients. */
  get clientAddress(): string {
    return this.#all.network.placeOf(this.name).clientAddress;
  }

  /** The process, if it is open and not paused. */
  get node(): MemberNode | undefined {
    return this.#isPaused ? undefined : this.process;
  }

  /** The process, if it is open. A paused process replies after it resumes. */
  get process(): MemberNode | undefined {
    return this.#isOpen ? this.#node : undefined;
  }

  get isRunning(): boolean {
    return this.#node?.isRunning === true;
  }

  /** Starts the process. Resolves once the engine has opened or failed to open. */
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
        workerUrl: compiledUrl("test/support/faulty/worker.ts"),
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
      note(`${this.name} opened`);
    } catch (error) {
      const text = String(error);
      note(`${this.name} failed to open: ${text}`);
      if (!text.includes("(SIGKILL)") && !mayFail) onFinding(`${this.name} failed to open: ${text}`);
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

  /** Injects a disk fault. `ms` is the fsync latency. */
  breakDisk(fault: DiskFault, ms: number): void {
    if (fault === "full" || fault === "failing") this.#mayFail = true;
    writeFileSync(`${this.dataDir}.fault`, `${fault} ${ms}`);
  }

  /** Heals all disk faults, and restarts the node if they stopped it. */
  async mendDisk(): Promise<void> {
    rmSync(`${this.dataDir}.fault`, { force: true });
    if (!this.#mayFail) return;
    const status = await this.look();
    if (status !== undefined && status.failure === undefined) return;
    await this.kill();
    this.#mayFail = false;
    await this.start();
  }

  /** Makes the member leave the cluster if the others can do without it, then kills its process. */
  async leave(): Promise<void> {
    const { node } = this;
    this.#isOpen = false;
    await node?.ask({ kind: "leave" }).catch(() => {});
    await this.kill();
  }

  /** Deletes the member's data directory. */
  async wipe(): Promise<void> {
    await this.kill();
    rmSync(this.dataDir, { recursive: true, force: true });
  }

  /** Retires a member that the cluster has removed. If restarted, it joins as a new member. */
  async retire(): Promise<void> {
    this.isWanted = false;
    this.isUnwanted = false;
    this.#isFounder = false;
    await this.wipe();
  }

  /** Polls the member's status. Returns undefined if it does not respond promptly. */
  async look(): Promise<MemberStatus | undefined> {
    const { node } = this;
    if (node === undefined) return undefined;
    if (!node.isRunning) {
      this.#isOpen = false;
      this.#all.onFinding(`the process of ${this.name} exited unexpectedly`);
      return undefined;
    }
    const status = await Promise.race([node.ask<MemberStatus>({ kind: "status" }).catch(() => undefined), sleep(LOOK_MS)]);
    if (status === undefined || node !== this.node) return undefined;
    this.status = status;
    const { failure } = status;
    if (failure !== undefined && !this.#mayFail) this.#all.onFinding(`${this.name} stopped: ${failure.code} ${failure.message}`);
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

  /** Starts the initial members. Resolves when all of them are ready. */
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

  /** The members that can take requests. */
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

  /** Tries a command on each member in turn until one succeeds. Returns undefined if none does. */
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
