/** One replica as its platform sees it: a disk, an address, and a process that is restarted when it exits or is not live. */
import { cpSync, lstatSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import { freePorts } from "../../../src/host/network/node-free-ports.ts";
import { S3_ENVIRONMENT } from "../../support/memory-s3.ts";
import { repoUrl } from "../../support/paths.ts";
import { NodeCommandError, NodeProcess, type CommonCommand } from "../../support/process-cluster.ts";
import { CLOSE_GRACE_MS, LOADING_MS_MAX, TICK_MS } from "./limits.ts";
import type { Facts, Health } from "./oracle.ts";
import { PeerProxy } from "./peer-proxy.ts";
import type { BucketEndpoint } from "./regional-bucket.ts";
import type { ReplicaCommand } from "./replica-process.ts";
import type { Comeback } from "./schedule.ts";

export interface ReplicaContext {
  readonly directory: string;
  readonly facts: Facts;
  /** As in BackupOptions. */
  readonly synchronousForMs: number;
  log(text: string): void;
  /** Fails the round. */
  onError(error: unknown): void;
  /** Called when a process has opened its engine. */
  onOpen(boot: Boot): void;
}

/** One process of a replica. */
export class Boot {
  readonly name: string;
  readonly process: NodeProcess<ReplicaCommand>;
  readonly logLines: string[];
  readonly startedAt: number = performance.now();
  /** The latest sample, or the first that was not live. Undefined until Engine.open has resolved. */
  health: Health | undefined;
  isOpen = false;
  /** Whether the platform has begun to end it. */
  isEnding = false;
  isBeingSampled = false;

  constructor(process: NodeProcess<ReplicaCommand>, logLines: string[]) {
    this.name = process.name;
    this.process = process;
    this.logLines = logLines;
  }

  /** Whether the process has neither opened its data directory nor begun to wait for its cluster. */
  get isLoading(): boolean {
    const hasLoaded = this.isOpen || this.logLines.some((line) => /^(info opened|warn waiting)/.test(line));
    return !hasLoaded && performance.now() < this.startedAt + LOADING_MS_MAX;
  }

  /** Resolves with undefined if the command fails, or the process exits. */
  async attempt<T>(command: ReplicaCommand | CommonCommand): Promise<T | undefined> {
    try {
      return await this.process.request<T>(command);
    } catch (error) {
      if (!(error instanceof NodeCommandError)) throw error;
      return undefined;
    }
  }
}

export class Replica {
  readonly name: string;
  readonly region: number;
  readonly bucket: BucketEndpoint;
  readonly proxy: PeerProxy;
  boot: Boot | undefined;
  disk: string;
  /** How often the supervisor had to restart it. */
  restarts = 0;
  readonly #context: ReplicaContext;
  #peer: EngineOptions["peer"];
  #lostDisk: string | undefined;
  readonly #boots: Boot[] = [];
  #disks = 0;
  /** Invalidates a start that is pending. */
  #epoch = 0;
  #isRetired = false;

  constructor(name: string, { region, bucket }: Pick<Replica, "region" | "bucket">, context: ReplicaContext) {
    this.name = name;
    this.region = region;
    this.bucket = bucket;
    this.#context = context;
    this.proxy = new PeerProxy((error) => context.onError(error));
    this.disk = this.#newDisk();
  }

  /** Returns the last process that had started by then. */
  bootAt(at: number): Boot {
    return this.#boots.findLast(({ startedAt }) => startedAt <= at)!;
  }

  /** Returns at once. Engine.open may take any time. */
  start(comeback: Comeback, delayMs = 0): void {
    if (comeback === "emptyDisk") this.disk = this.#newDisk();
    this.#start(comeback, delayMs, ++this.#epoch).catch((error: unknown) => this.#context.onError(error));
  }

  async kill(): Promise<void> {
    this.#epoch++;
    const { boot } = this;
    if (boot === undefined) return;
    this.#context.log(`${boot.name} is killed`);
    boot.isEnding = true;
    this.boot = undefined;
    const exited = boot.process.kill();
    this.proxy.setUp(false);
    await exited;
  }

  /** Kills the process, and starts another after `downMs`. */
  async crash(comeback: Comeback, downMs: number): Promise<void> {
    const memberId = this.boot?.health?.memberId;
    // A process that has never been ready has nothing that the cluster relies on.
    if (comeback === "emptyDisk" && memberId !== undefined) {
      this.#lostDisk = this.disk;
      this.#context.facts.lostDisks.push({ replica: this.name, memberId, at: performance.now() });
      this.#context.log(`${this.name} loses the disk of member ${memberId}`);
    }
    await this.kill();
    this.start(comeback, downMs);
  }

  /** Calls close() as a handler of SIGTERM would, and kills the process when that returns or the grace period ends. */
  async shutDown({ leave }: { readonly leave: boolean }): Promise<void> {
    const { boot } = this;
    if (boot?.isOpen === true) {
      this.#context.log(`${boot.name} calls close({ leave: ${leave} })`);
      boot.isEnding = true;
      await Promise.race([boot.attempt({ kind: leave ? "close" : "stop" }), sleep(CLOSE_GRACE_MS, undefined, { ref: false })]);
    }
    if (this.boot === boot) await this.kill();
  }

  /** What an operator does for a pair that waits for a disk. */
  async restoreDisk(): Promise<void> {
    await this.kill();
    this.disk = this.#lostDisk!;
    this.start("newAddress");
  }

  /** Copies the disk as a snapshot of a volume would, at one instant. */
  async copyDisk(destination: string): Promise<void> {
    this.boot?.process.signal("SIGSTOP");
    // The signal does not interrupt a system call that is writing.
    await sleep(TICK_MS);
    cpSync(this.disk, destination, { recursive: true, filter: (file) => !lstatSync(file).isSocket() });
    this.boot?.process.signal("SIGCONT");
  }

  /** The liveness probe. It records the sample, and restarts a process that is not live. */
  async probe(at: number): Promise<void> {
    const { boot } = this;
    if (boot?.isOpen !== true || boot.isBeingSampled || boot.health?.live === false) return;
    boot.isBeingSampled = true;
    const health = await boot.attempt<Health>({ kind: "health" });
    boot.isBeingSampled = false;
    if (health !== undefined) {
      if (JSON.stringify(health) !== JSON.stringify(boot.health))
        this.#context.log(`${boot.name} reports ${JSON.stringify(health)}`);
      boot.health = health;
      this.#context.facts.samples.push({ node: boot.name, at, ready: health.ready && !boot.isEnding });
    }
    if (boot.isEnding) return;
    if (!boot.process.isRunning) throw new Error(`${boot.name} has crashed: ${boot.process.exitReason}`);
    if (health?.live !== false) return;
    this.restarts++;
    await this.shutDown({ leave: true });
    if (this.boot === undefined) this.start("sameAddress");
  }

  /** Kills the process before it returns, so it also works in an exit handler. */
  retire(): Promise<void> {
    this.#isRetired = true;
    const killed = this.kill();
    this.proxy.close();
    this.bucket.close();
    return killed;
  }

  #newDisk(): string {
    return path.join(this.#context.directory, `${this.name}-disk${++this.#disks}`);
  }

  async #start(comeback: Comeback, delayMs: number, epoch: number): Promise<void> {
    const [ports] = await Promise.all([
      comeback === "sameAddress" && this.#peer !== undefined ? undefined : freePorts(2),
      sleep(delayMs),
    ]);
    if (epoch !== this.#epoch || this.#isRetired) return;
    if (ports !== undefined) {
      this.#peer = { advertise: `127.0.0.1:${ports[0]}`, listen: `127.0.0.1:${ports[1]}`, joinKey: "0f".repeat(32) };
      this.proxy.moveTo(ports[0]!, ports[1]!);
    }
    const { url } = this.bucket;
    const backup = { url, synchronousForMs: this.#context.synchronousForMs };
    const options: EngineOptions = { dataDir: this.disk, discovery: url, backup, peer: this.#peer };
    const logLines: string[] = [];
    const child = new NodeProcess<ReplicaCommand>(`${this.name}#${this.#boots.length + 1}`, {
      program: repoUrl("test/chaos/pair/replica-process.ts"),
      args: [JSON.stringify(options)],
      // Parsing extra certificates would add a fifth of a second to each start.
      env: { ...S3_ENVIRONMENT, NODE_EXTRA_CA_CERTS: "" },
      onNotification: (name, line) => {
        logLines.push(String(line));
        this.#context.log(`  ${name} ${String(line)}`);
      },
    });
    const boot = new Boot(child, logLines);
    this.boot = boot;
    this.#boots.push(boot);
    this.proxy.setUp(true);
    this.#context.log(`${boot.name} starts on ${path.basename(this.disk)} at ${String(this.#peer?.advertise)}`);
    try {
      await child.start();
    } catch (error) {
      if (boot.isEnding) return;
      this.#context.log(String(error));
      this.restarts++;
      return this.crash("sameAddress", 5 * TICK_MS);
    }
    boot.isOpen = true;
    this.#context.onOpen(boot);
  }
}
