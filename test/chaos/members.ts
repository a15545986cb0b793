/**
 * The member processes of a chaos cluster. Some bootstrap the cluster and the rest can join later.
 * A removed member can rejoin as a new one.
 */
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NodeProcess, NodeCommandError } from "../support/process-cluster.ts";
import type {
  MemberNode,
  MemberOptions,
  MemberCommand,
  MemberStatus,
  MoveNotification,
  WatchNotification,
  SnapshotNotification,
} from "./member-protocol.ts";
import type { ChaosNetwork } from "./network.ts";
import { repoUrl } from "../support/paths.ts";

/** Polling interval for member status. */
const POLL_INTERVAL_MS = 200;
/** Client request timeout, so that clients of a leaderless member move on. */
const CALL_TIMEOUT_MS = 2_000;
/** A small log, so that lagging members need snapshots and a full disk takes effect quickly. */
const LOG_BYTES = 128 << 10;

/** A disk fault, as understood by ../faulty/disk-worker.ts. */
export type DiskFault = "stall" | "slow" | "full" | "failing";

/** The members' record stores. In a mixed cluster they alternate at first, and swaps are among the faults. */
export type Storage = "segments" | "sqlite" | "mixed";

type Notification = WatchNotification | SnapshotNotification | MoveNotification;

/** Context shared by all members. */
interface ChaosContext {
  readonly directory: string;
  readonly network: ChaosNetwork;
  readonly names: readonly string[];
  readonly initialMembers: readonly string[];
  readonly storage?: Storage | undefined;
  readonly log: (text: string) => void;
  readonly onNotification: (notification: WatchNotification) => void;
  readonly onViolation: (violation: string) => void;
}

export class ChaosMember {
  readonly name: string;
  readonly #context: ChaosContext;
  #node: MemberNode | undefined;
  #isOpen = false;
  #isPaused = false;
  /** Whether the run intends this member to be in the cluster. */
  isWanted: boolean;
  /** Whether the removal of this member has been requested. */
  isRemovalRequested = false;
  /** Whether a fault or membership change is using this member, which excludes all others. */
  isReserved = false;
  /** Set after a disk fault that may stop the node. Cleared by the next start. */
  #mayFail = false;
  #isInitialMember: boolean;
  status: MemberStatus | undefined;
  /** Whether this member is receiving a snapshot. */
  isReceiving = false;
  /** Number of incoming snapshots started and installed. */
  readonly snapshots: { begun: number; installed: number } = { begun: 0, installed: 0 };
  /** The record store for the next start. */
  recordStore: "segments" | "sqlite";
  /** Number of moves to another record store that have started and finished. */
  readonly moves: { begun: number; done: number } = { begun: 0, done: 0 };

  constructor(name: string, context: ChaosContext) {
    this.name = name;
    this.#context = context;
    this.#isInitialMember = context.initialMembers.includes(name);
    this.isWanted = this.#isInitialMember;
    const { storage = "segments", names } = context;
    this.recordStore = storage !== "mixed" ? storage : names.indexOf(name) % 2 === 0 ? "sqlite" : "segments";
  }

  get dataDir(): string {
    return path.join(this.#context.directory, this.name);
  }

  /** Listen address for etcd clients. */
  get clientAddress(): string {
    return this.#context.network.endpointOf(this.name).clientAddress;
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
    const { names, network, log, onViolation } = this.#context;
    const endpoint = network.endpointOf(this.name);
    const addressOf = (name: string): string => network.endpointOf(name).peer.listen;
    const others = names.filter((name) => name !== this.name).map(addressOf);
    const options: MemberOptions = {
      engine: {
        dataDir: this.dataDir,
        name: this.name,
        peer: endpoint.peer,
        ...(this.#isInitialMember
          ? { bootstrap: Object.fromEntries(this.#context.initialMembers.map((name) => [name, addressOf(name)])) }
          : { join: others }),
        ifWiped: "replace",
        recordStore: this.recordStore,
        history: "forever",
        timeoutMs: CALL_TIMEOUT_MS,
        workerUrl: repoUrl("test/support/faulty/worker.ts"),
      },
      listen: this.clientAddress,
      faulty: { routes: endpoint.routes, logBytes: LOG_BYTES },
      logFile: `${this.dataDir}.log`,
    };
    const node = new NodeProcess<MemberCommand>(this.name, {
      program: new URL("member-process.ts", import.meta.url),
      args: [JSON.stringify(options)],
      launcher: endpoint.launcher,
      onNotification: (_, notification) => this.#onNotification(notification as Notification),
    });
    this.#node = node;
    this.#isPaused = false;
    const mayFail = this.#mayFail;
    try {
      await node.start();
      if (this.#node === node && node.isRunning) this.#isOpen = true;
      log(`${this.name} opened`);
    } catch (error) {
      const text = String(error);
      log(`${this.name} failed to open: ${text}`);
      if (!text.includes("(SIGKILL)") && !mayFail) onViolation(`${this.name} failed to open: ${text}`);
    }
  }

  #onNotification(notification: Notification): void {
    if ("move" in notification) return void (this.moves[notification.move] += 1);
    if (!("snapshot" in notification)) return this.#context.onNotification(notification);
    this.isReceiving = notification.snapshot === "begun";
    if (notification.snapshot !== "givenUp") this.snapshots[notification.snapshot] += 1;
  }

  async kill(): Promise<void> {
    this.#isOpen = false;
    this.status = undefined;
    await this.#node?.kill();
    this.isReceiving = false;
  }

  /** Restarts with the other record store. If `interrupt` resolves first, the member is killed and restarted again. */
  async swapRecordStore(interrupt: () => Promise<"segments" | "sqlite" | undefined>): Promise<void> {
    const before = this.status;
    await this.kill();
    this.recordStore = this.recordStore === "sqlite" ? "segments" : "sqlite";
    const [started, interrupted] = [this.start(), interrupt()];
    const next = await Promise.race([started.then(() => undefined), interrupted]);
    if (next !== undefined) {
      await this.kill();
      await started;
      this.recordStore = next;
    }
    await started;
    await this.start();
    // With ifWiped: "replace", a swap that damaged the data would otherwise go unnoticed.
    const after = await this.pollStatus();
    if (before?.isReady === true && after !== undefined && after.memberId !== before.memberId)
      this.#context.onViolation(`${this.name} has lost its identity in a swap of its record store`);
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
  injectDiskFault(fault: DiskFault, ms: number): void {
    if (fault === "full" || fault === "failing") this.#mayFail = true;
    writeFileSync(`${this.dataDir}.fault`, `${fault} ${ms}`);
  }

  /** Heals all disk faults, and restarts the node if they stopped it. */
  async healDisk(): Promise<void> {
    rmSync(`${this.dataDir}.fault`, { force: true });
    if (!this.#mayFail) return;
    const status = await this.pollStatus();
    if (status !== undefined && status.failure === undefined) return;
    await this.kill();
    this.#mayFail = false;
    await this.start();
  }

  /**
   * Returns the member's state after the last fault. An injected disk error can surface after healDisk(), and
   * then needs a restart.
   */
  async pollRecovery(): Promise<string | undefined> {
    const status = await this.pollStatus();
    if (status?.failure !== undefined) await this.healDisk();
    return status?.state;
  }

  /** Makes the member leave the cluster if the others can do without it, then kills its process. */
  async leave(): Promise<void> {
    const { node } = this;
    this.#isOpen = false;
    await node?.request({ kind: "leave" }).catch(() => {});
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
    this.isRemovalRequested = false;
    this.#isInitialMember = false;
    await this.wipe();
  }

  /** Polls the member's status. Returns undefined if it does not respond promptly. */
  async pollStatus(): Promise<MemberStatus | undefined> {
    const { node } = this;
    if (node === undefined) return undefined;
    if (!node.isRunning) {
      this.#isOpen = false;
      this.#context.onViolation(`the process of ${this.name} exited unexpectedly`);
      return undefined;
    }
    const status = await Promise.race([
      node.request<MemberStatus>({ kind: "status" }).catch(() => undefined),
      sleep(POLL_INTERVAL_MS),
    ]);
    if (status === undefined || node !== this.node) return undefined;
    this.status = status;
    const { failure } = status;
    if (failure !== undefined && !this.#mayFail)
      this.#context.onViolation(`${this.name} stopped: ${failure.code} ${failure.message}`);
    return status;
  }
}

export class ChaosMembers {
  readonly all: readonly ChaosMember[];
  readonly network: ChaosNetwork;
  #isClosed = false;

  constructor(context: ChaosContext) {
    this.all = context.names.map((name) => new ChaosMember(name, context));
    this.network = context.network;
  }

  /** Starts the initial members. Resolves when all of them are ready. */
  async start(): Promise<void> {
    await Promise.all(this.wanted.map((member) => member.start()));
    await Promise.all(this.wanted.map((member) => member.node?.request({ kind: "leader" })));
    void this.#pollLoop();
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

  async #pollLoop(): Promise<void> {
    while (!this.#isClosed) {
      await Promise.all(this.all.map((member) => member.pollStatus()));
      await sleep(POLL_INTERVAL_MS);
    }
  }

  /** Tries a command on each member in turn until one succeeds. Returns undefined if none does. */
  async ask<T>(command: MemberCommand): Promise<T | undefined> {
    for (const { node } of this.open) {
      try {
        return await node?.request<T>(command);
      } catch (error) {
        if (!(error instanceof NodeCommandError)) throw error;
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
