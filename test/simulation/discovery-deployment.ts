/**
 * Identical simulated replicas under load, with a bucket and DNS that have faults. Every replica runs the shipped
 * discovery, node and backup. The checks throw as soon as a guarantee is violated.
 */
import assert from "node:assert/strict";
import type { Bucket } from "../../src/backup/buckets/bucket.ts";
import { ObjectCodec } from "../../src/backup/object-codec.ts";
import { Uploader } from "../../src/backup/upload/uploader.ts";
import type { KvMachine } from "../../src/core/kv/machine/machine.ts";
import type { Raft } from "../../src/core/raft/raft.ts";
import { BOOTSTRAP_REQUEST_FILE } from "../../src/discovery/startup/bootstrap-request.ts";
import { discoverCluster } from "../../src/discovery/startup/cluster-discovery.ts";
import { Ledger, type GenerationClaim } from "../../src/discovery/ledger/ledger.ts";
import { LocalMember } from "../../src/member/member.ts";
import { openRunningNode, type RunningNode } from "../../src/member/running-node.ts";
// Discovery imports these lazily, which must not take real time.
import "../../src/discovery/startup/predecessor-reader.ts";
import "../../src/discovery/startup/surviving-copy.ts";
import "../../src/node/membership/identity/member-recovery.ts";
import "../../src/node/membership/identity/restored-member.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "../../src/engine/embedded-engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import type { EngineOptions } from "../../src/options/engine-options.ts";
import { resolveOptions } from "../../src/options/resolve-options.ts";
import { EngineError } from "../../src/errors.ts";
import { raceTimer } from "../../src/host/time/clock.ts";
import type { LockContext } from "../../src/index.ts";
import { decodeFields, decodeJoinRequest } from "../../src/node/frames/join-frames.ts";
import type { LogRecord } from "../../src/client/settings.ts";
import type { Environment } from "../../src/node/context/environment.ts";
import { openInlineNode } from "../../src/node/threads/inline-port.ts";
import { openStorage } from "../../src/storage/thread/disk-client.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import { SimulatedCrash } from "../../src/testing/simulated/sim-file-system.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { SimScheduler } from "../../src/testing/simulated/sim-scheduler.ts";
import type { Transport, TransportEvents } from "../../src/transport/transport.ts";
import { SimBucket } from "./sim-bucket.ts";
import { delayPort } from "../../src/testing/simulated/sim-cluster.ts";
import { FaultyDisk } from "../../src/testing/test/faulty-disk.ts";
import { FaultyNetwork } from "../../src/testing/test/faulty-network.ts";
import { FaultyMachine, FaultyProcess } from "../../src/testing/test/faulty-process.ts";
import { otherProblem, PeerRequestError, type ConnectionProblem } from "../../src/transport/connection-problem.ts";

export interface DeploymentOptions {
  readonly seed: number;
  readonly discovery: "bucket" | "dns";
  readonly hasBackup: boolean;
  readonly ifQuorumLost?: EngineOptions["ifQuorumLost"];
  /** As in BackupOptions. Default: 0, so that a scenario need not wait until its cluster is a minute old. */
  readonly synchronousForMs?: number;
  /** The longest time between two requests of a replica. Default: 120 ms. */
  readonly maxRequestGapMs?: number;
  /** How much the rate of a machine's clock may be off. Default: 0. */
  readonly clockDrift?: number;
  /** The default of `ReplicaStart.release`. With it, a newcomer is not taken for a new release. */
  readonly release?: string;
  /** Makes the log short, so that newcomers need a snapshot. */
  readonly truncatesLog?: boolean;
  /** The store's first epoch, if it can fail over. */
  readonly epoch?: string;
}

export interface SimReplica {
  readonly name: string;
  readonly process: FaultyProcess;
  readonly disk: FaultyDisk;
  readonly abort: AbortController;
  readonly logs: string[];
  /** The logged warnings and errors. */
  readonly complaints: string[];
  /** Undefined until Engine.open resolves. */
  engine: EmbeddedEngine | undefined;
  member?: LocalMember;
  openError: Error | undefined;
  raft: () => Raft | undefined;
  machine: () => KvMachine | undefined;
  closeError?: Error;
  abortError?: Error;
  isStopping: boolean;
  /** When the last of its acknowledged writes was issued. */
  wroteAt: number;
  /** The process warnings that it would emit without a logger. */
  readonly warnings: string[];
  /** Since when it has reported that it is ready, or Infinity. */
  readySince: number;
  /** The replica loses power when it has sent this many more requests to the bucket, each of which still takes effect. */
  requestsLeft: number;
}

export interface ReplicaStart extends Pick<
  EngineOptions,
  "abandonCluster" | "closeTimeoutMs" | "ifQuorumLost" | "restoreTo" | "role"
> {
  /** A disk that no running replica has. Default: a new one. */
  readonly disk?: FaultyDisk | undefined;
  /** Default: a new name, and with it a new address. */
  readonly name?: string | undefined;
  /** The `name` option, if it differs from the machine's name. */
  readonly memberName?: string | undefined;
  readonly zone?: string | undefined;
  /** As a hosting platform would name it. */
  readonly release?: string | undefined;
  /** Sets `peer.listen` to false. */
  readonly onlyDials?: boolean | undefined;
}

const DNS_NAME = "replicas.test";
const PORT = 7000;
const NO_EVENTS: TransportEvents = { admit: () => "", onFrame: () => {}, onUp: () => {}, onDown: () => {}, onRejected: () => {} };
export const RETENTION_MS = 60_000;
/** The loser of a split stops within this time after it can see that. */
const SPLIT_MS_MAX = 15_000;

function close(replica: SimReplica): Promise<void> {
  return replica.engine!.close().catch((error: Error) => void (replica.closeError = error));
}

export class SimDeployment {
  readonly scheduler: SimScheduler = new SimScheduler();
  readonly random: SimRandom;
  readonly network: FaultyNetwork;
  readonly bucket: SimBucket;
  /** Every replica that was ever started. */
  readonly replicas: SimReplica[] = [];
  /** The clusters that have served, in order. */
  readonly clusters: string[] = [];
  /** The keys whose writes were acknowledged, with their revisions. */
  readonly acknowledged: Map<string, number> = new Map();
  /** Returns the names in a DNS response. By default, it has a random part of the running replicas and some that are gone. */
  resolve: (asker: SimReplica) => readonly string[] = () =>
    this.replicas.filter(({ process }) => this.random.chance(process.alive ? 0.7 : 0.1)).map(({ name }) => name);
  ignoresConditions = false;
  /** While this is set, every request to a peer fails with it. */
  requestProblem: ConnectionProblem | undefined;
  /** Drops requests to join, and delivers all others. */
  dropsJoinRequests = false;
  /** Replicas whose peer port is behind a firewall. Their own connections work. */
  readonly firewalled: Set<string> = new Set();
  /** How long a claimant takes to load its data, before it listens. A replica that joins has none. */
  loadMs = 0;
  /** Suspends the load. */
  isIdle = false;
  /** Starts another load on each replica. */
  onOpened: ((replica: SimReplica, engine: EmbeddedEngine) => void) | undefined;
  readonly #options: DeploymentOptions;
  readonly #tokens = new Set<number>();
  /** The cluster that acknowledged each key. */
  readonly #writers = new Map<string, string>();
  /** While two sides may serve, the replica that acknowledged each key. */
  #split: Map<string, SimReplica> | undefined;
  readonly #abandoned = new Set<string>();
  readonly #lockHolders = new Map<SimReplica, LockContext>();
  #lastKey: string | undefined;
  #violation: Error | undefined;

  constructor(options: DeploymentOptions) {
    this.#options = options;
    this.random = new SimRandom(options.seed);
    this.network = new FaultyNetwork({ scheduler: this.scheduler, random: this.random.split("network") });
    this.bucket = new SimBucket(this.random.split("bucket"));
    this.bucket.epoch = options.epoch;
    this.scheduler.afterEvent = () => {
      if (this.#violation !== undefined) throw this.#violation;
    };
  }

  get running(): readonly SimReplica[] {
    return this.replicas.filter(({ process }) => process.alive);
  }

  get leader(): SimReplica {
    return this.running.find(({ engine }) => engine?.isLeader())!;
  }

  start({ disk, name = `r${this.replicas.length + 1}`, ...options }: ReplicaStart = {}): SimReplica {
    const { scheduler } = this;
    const random = this.random.split(`replica ${this.replicas.length}`);
    const replica: SimReplica = {
      name,
      process: new FaultyProcess(
        new FaultyMachine({ name, scheduler, rate: 1 + random.between(-1, 1) * (this.#options.clockDrift ?? 0) }),
      ),
      disk: disk ?? new FaultyDisk({ scheduler, random: random.split("disk"), segmentBytes: 64 << 10 }),
      abort: new AbortController(),
      logs: [],
      complaints: [],
      warnings: [],
      engine: undefined,
      openError: undefined,
      raft: () => undefined,
      machine: () => undefined,
      isStopping: false,
      wroteAt: Number.NEGATIVE_INFINITY,
      readySince: Number.POSITIVE_INFINITY,
      requestsLeft: Number.POSITIVE_INFINITY,
    };
    this.replicas.push(replica);
    if (options.abandonCluster !== undefined) this.#abandoned.add(options.abandonCluster);
    const run = async (): Promise<void> => {
      const engine = (replica.engine = await this.#open(replica, random, options));
      if (replica.isStopping) await close(replica);
      else void this.#work(replica, engine, random).catch((error: Error) => (this.#violation ??= error));
      for await (const _ of engine.watchState())
        replica.readySince =
          engine.health().ready && engine.state.kind !== "noQuorum"
            ? Math.min(replica.readySince, scheduler.now)
            : Number.POSITIVE_INFINITY;
      await close(replica);
    };
    const onError = (error: Error): void => {
      if (error instanceof SimulatedCrash) this.crash(replica);
      else if (EngineError.is(error, "ABORTED")) replica.abortError = error;
      else replica.openError = error;
    };
    scheduler.after(random.between(0, 30), () =>
      replica.process.deliver(
        () =>
          void run()
            .catch(onError)
            .then(() => scheduler.after(5, () => this.#exit(replica))),
      ),
    );
    return replica;
  }

  /** Stops the replica gracefully, as on SIGTERM. */
  stop(replica: SimReplica): void {
    replica.isStopping = true;
    this.scheduler.after(this.random.between(0, 30), () =>
      replica.process.deliver(() => (replica.engine === undefined ? replica.abort.abort() : void close(replica))),
    );
  }

  crash({ name, process, disk }: SimReplica): void {
    if (!process.alive) return;
    this.scheduler.note(`${name} is killed`);
    process.kill();
    disk.crash();
  }

  /** Returns a snapshot of the replica's volume, as of this instant. */
  copyDisk({ disk }: SimReplica): FaultyDisk {
    const copy = new FaultyDisk({
      scheduler: this.scheduler,
      random: this.random.split(`copy ${this.scheduler.now}`),
      segmentBytes: disk.segmentBytes,
    });
    copy.fileSystem.restore(disk.fileSystem.durableCopy());
    return copy;
  }

  /** Lets nothing reach the replica, while its own connections work, until the network is healed. */
  deafen({ name: to }: SimReplica): void {
    for (const { name: from } of this.running)
      if (from !== to) this.network.setLinkFaults(from, to, { ...this.network.linkFaults(from, to), cut: true });
  }

  /** Suspends the checks, for a fault under which the guarantees allow two sides to serve for a while. */
  allowSplit(): void {
    this.#split = new Map();
  }

  /**
   * Resumes them once the losers must have stopped. Only the writes that one of them has reported may be lost.
   * Returns the losers.
   */
  async endSplit(): Promise<readonly SimReplica[]> {
    await this.scheduler.advance(SPLIT_MS_MAX);
    const losers = this.running.filter(({ engine }) => engine?.state.kind === "failed");
    for (const loser of losers) {
      const { engine, name } = loser;
      const [, from = "0", to = "0"] = /revisions? (?:(\d+) to )?(\d+)/.exec(engine!.health().reasons.join()) ?? [];
      for (const [key, writer] of this.#split!) {
        const revision = this.acknowledged.get(key)!;
        if (writer.disk === loser.disk && revision >= Number(from) && revision <= Number(to)) this.acknowledged.delete(key);
      }
      const { signal } = this.#lockHolders.get(loser) ?? {};
      assert.ok(signal?.aborted !== false, `two holders: ${name} has stopped, but still holds its lock`);
    }
    const isServing = (clusterId: string): boolean =>
      this.running.some(({ engine }) => engine?.clusterId === clusterId && engine.health().live);
    const lostClusters = losers.map(({ engine }) => engine!.clusterId).filter((clusterId) => !isServing(clusterId));
    this.clusters.splice(0, Infinity, ...this.clusters.filter((clusterId) => !lostClusters.includes(clusterId)));
    this.#lastKey = this.#split = undefined;
    return losers;
  }

  /** Allows the writes of a cluster to be lost although no replica names it in `abandonCluster`. */
  markAbandoned(clusterId: string): void {
    this.#abandoned.add(clusterId);
  }

  /** Keeps checking a cluster for which `abandonCluster` only replaces a lost ledger. */
  forgetAbandonment(): void {
    this.#abandoned.clear();
  }

  /** Does what `d-engine bootstrap` does. */
  requestBootstrap({ disk: { fileSystem } }: SimReplica): void {
    fileSystem.open(`${DISK_DIRECTORY}/${BOOTSTRAP_REQUEST_FILE}`, "create").close();
  }

  /** Starts or stops replicas, all at once, and waits until the others are ready. */
  async scaleTo(count: number): Promise<void> {
    for (const replica of this.random.shuffle(this.running).slice(count)) this.stop(replica);
    while (this.running.length < count) this.start();
    await this.settle();
  }

  /** Waits until every replica has stopped or is ready, and then checks that each has every acknowledged write. */
  async settle(): Promise<void> {
    await this.until("the replicas are ready", () =>
      this.running.every(({ engine, isStopping }) => !isStopping && engine?.state.kind === "ready"),
    );
    for (const { name, openError } of this.replicas)
      assert.equal(openError, undefined, `${name} failed to open: ${openError?.stack}`);
    await this.scheduler.advance(500);
    for (const replica of this.running) {
      let isDone = false;
      const check = (): void =>
        void this.#checkData(replica.engine!).then(
          () => (isDone = true),
          (error: Error) => (EngineError.is(error) ? replica.process.clock.setTimer(100, check) : (this.#violation ??= error)),
        );
      replica.process.deliver(check);
      await this.until(`${replica.name} reads`, () => isDone || !replica.process.alive);
    }
  }

  /** Waits until each of the replicas has learned that its cluster has ended, and has closed its node. */
  async untilDismissed(replicas: readonly SimReplica[], clusterId: string): Promise<void> {
    const isDismissed = ({ member, engine }: SimReplica): boolean =>
      member!.node === undefined || engine!.clusterId !== clusterId;
    await this.until("the old cluster has stopped", () => replicas.every(isDismissed));
  }

  async until(what: string, condition: () => boolean, timeoutMs = 120_000): Promise<void> {
    const deadline = this.scheduler.now + timeoutMs;
    while (!condition() && this.scheduler.now < deadline) await this.scheduler.advance(20);
    if (this.#violation !== undefined) throw this.#violation;
    const logs = this.running.flatMap(({ name, logs: lines }) => lines.slice(-6).map((line) => `${name}: ${line}`));
    assert.ok(condition(), `no progress: timed out waiting until ${what}\n${logs.join("\n")}`);
  }

  #exit({ process, disk }: SimReplica): void {
    if (!process.alive) return;
    process.kill();
    disk.endProcess();
  }

  async #open(
    replica: SimReplica,
    random: SimRandom,
    { zone, release, memberName, onlyDials, ...options }: ReplicaStart,
  ): Promise<EmbeddedEngine> {
    const { name, process, disk } = replica;
    const { hasBackup, synchronousForMs = 0 } = this.#options;
    const clock = process.applicationClock;
    const log = ({ level, message, fields }: LogRecord, warning?: string): void => {
      if (warning !== undefined) replica.warnings.push(warning);
      replica.logs.push(`${message} ${Object.values(fields).join(" ")}`);
      if (level === "warn" || level === "error") replica.complaints.push(replica.logs.at(-1)!);
      this.scheduler.note(`${name} ${replica.logs.at(-1)}`);
    };
    const { node, settings, discovery } = resolveOptions({
      ifQuorumLost: this.#options.ifQuorumLost,
      ...options,
      name: memberName ?? (disk.fileSystem.exists(`${DISK_DIRECTORY}/identity`) ? undefined : name),
      dataDir: `/simulated/${name}`,
      discovery: this.#options.discovery === "dns" ? `dns:${DNS_NAME}` : "s3://simulated",
      backup: hasBackup ? { url: "s3://simulated" } : undefined,
      peer: { listen: onlyDials !== true && `${name}:${PORT}`, insecure: true, zone },
      signal: replica.abort.signal,
      log,
    });
    const bucket = this.#connect(replica);
    let join: readonly string[] = [];
    const hints = (): readonly string[] =>
      join.flatMap((address) =>
        address.startsWith(DNS_NAME) ? this.resolve(replica).map((host) => `${host}:${PORT}`) : address,
      );
    const sendVia = (send: NonNullable<Transport["sendRequest"]>, address: string, request: Uint8Array): Promise<Uint8Array> =>
      this.requestProblem !== undefined || (this.dropsJoinRequests && decodeJoinRequest(request) !== undefined)
        ? Promise.reject(new PeerRequestError(this.requestProblem ?? otherProblem("")))
        : send(
            address.replace(DNS_NAME, () => random.shuffle(this.resolve(replica))[0] ?? "nowhere"),
            request,
          );
    const environment: Environment = {
      clock: process.clock,
      clockOrigin: `${name} ${this.replicas.indexOf(replica)}`,
      random: random.split("node"),
      observe: (getInternals) => {
        replica.raft = () => getInternals().raft;
        replica.machine = () => getInternals().machine;
      },
      openStorage: ({ isCorrupt }) => openStorage({ port: disk.open(process), inlineHost: disk.tailHost(process), isCorrupt }),
      probeAddress: async ({ address, request, connectMs, responseMs }) => {
        const host = address.split(":")[0]!;
        const isCut = this.network.linkFaults(name, host).cut || this.network.linkFaults(host, name).cut;
        // The machine of a process that has exited may have vanished with it.
        const isListening = !isCut && this.network.endpointAt(address)?.isOpen === true;
        if (!isCut && !isListening && random.chance(this.network.resetOnExitRate)) return ["refused"];
        const response = isListening ? requester.sendRequest!(address, request) : new Promise<never>(() => {});
        return [(await raceTimer(process.clock, isListening ? responseMs : connectMs, response).catch(() => {})) ?? "unknown"];
      },
      createTransport: (hello, events) => {
        const transport = this.network.open({
          process,
          address: `${name}:${onlyDials === true || this.firewalled.has(name) ? 1 : PORT}`,
          hello,
          events,
          hints,
        });
        const send = transport.sendRequest!.bind(transport);
        transport.sendRequest = (address, request) => sendVia(send, address, request);
        return Promise.resolve(transport);
      },
    };
    const requester = this.network.open({ process, address: `${name}:0`, hello: () => assert.fail(), events: NO_EVENTS });
    const discover = async (signal: AbortSignal | undefined, isRejoining: boolean): Promise<RunningNode> => {
      const { node: running } = await discoverCluster({
        sendRequest: (address, request) => sendVia(requester.sendRequest!.bind(requester), address, request),
        discovery: { ...discovery!, signal, isRejoining },
        node: {
          ...node,
          defaultName: name,
          release: release ?? this.#options.release,
          ...(this.#options.truncatesLog === true ? { minSnapshotLogBytes: 4_096 } : {}),
        },
        clock,
        random,
        log,
        ledger: this.#options.discovery === "bucket" || hasBackup ? new Ledger(bucket) : undefined,
        backup: hasBackup ? { bucket, encryptionKey: undefined, retentionMs: RETENTION_MS, synchronousForMs } : undefined,
        disk: {
          path: DISK_DIRECTORY,
          fileSystem: disk.fileSystem,
          lock: () => Promise.resolve({ release: () => {} }),
          openStorage: () => openStorage({ port: disk.open(process) }),
        },
        open: async (nodeOptions) => {
          ({ join } = nodeOptions);
          const isClaimant = join.includes(`${name}:${PORT}`);
          if (isClaimant && this.loadMs > 0) await new Promise<void>((resolve) => clock.setTimer(this.loadMs, resolve));
          const port = delayPort(await openInlineNode(environment, nodeOptions), process, random);
          const opened = await openRunningNode(port, clock, settings, random);
          const policy = { intervalMs: 2_000, baseIntervalMs: 60_000, retentionMs: RETENTION_MS };
          const codec = new ObjectCodec(undefined);
          const { calls } = opened.context;
          if (hasBackup) opened.backup = new Uploader({ calls, bucket, codec, policy, clock, random, log });
          return opened;
        },
      });
      return running;
    };
    const first = await discover(discovery!.signal, false);
    replica.member = new LocalMember(first, { reopen: (signal) => discover(signal, true), survivesFailures: true });
    return await openEmbeddedEngine(replica.member, clock, { ...settings, logsStatus: false }, random);
  }

  #connect(replica: SimReplica): Bucket {
    const bucket = this.bucket.open(replica.process);
    const counted = <T>(request: Promise<T>): Promise<T> => {
      if (--replica.requestsLeft === 0) this.scheduler.after(0, () => this.crash(replica));
      return request;
    };
    return {
      ...bucket,
      create: (name, bytes, hold) => {
        if (this.ignoresConditions) this.bucket.objects.delete(name);
        return counted(bucket.create(name, bytes, hold).then((isCreated) => isCreated || this.ignoresConditions));
      },
      get: (name, epoch) => counted(bucket.get(name, epoch)),
      list: (prefix, visit) => counted(bucket.list(prefix, visit)),
    };
  }

  /** Writes, reads and locks until the engine has closed, including while it is closing. */
  async #work(replica: SimReplica, engine: EmbeddedEngine, random: SimRandom): Promise<void> {
    const { process } = replica;
    // A recovery moves the engine to another cluster.
    const readCluster = (): string => {
      if (!this.clusters.includes(engine.clusterId) && engine.health().live) this.clusters.push(engine.clusterId);
      return engine.clusterId;
    };
    readCluster();
    this.onOpened?.(replica, engine);
    const prefix = `k/${this.replicas.indexOf(replica)}/`;
    const serve = async (request: () => Promise<unknown>): Promise<void> => {
      const clusterId = readCluster();
      const isSuperseded = this.clusters.at(-1) !== clusterId && !this.#abandoned.has(clusterId) && this.#split === undefined;
      const issuedAt = this.scheduler.now;
      try {
        await request();
      } catch (error) {
        // A paused process reports nothing, and sees its timeout late.
        const isMisleading =
          EngineError.is(error, "TIMEOUT") &&
          error.details.timeoutMs === internalsOf(engine)!.settings.timeoutMs &&
          engine.health().ready &&
          this.scheduler.now - issuedAt < 1.1 * error.details.timeoutMs &&
          this.scheduler.now - Math.max(issuedAt, replica.readySince) >= 0.9 * error.details.timeoutMs;
        assert.ok(
          !isMisleading || replica.isStopping,
          `${replica.name} was ready throughout a call that failed: ${String(error)}`,
        );
        if (EngineError.is(error)) return;
        throw error;
      }
      assert.ok(!isSuperseded, `two clusters: ${clusterId} served a request after ${this.clusters.at(-1)} had started`);
    };
    // A write that does not end keeps neither the reads nor the next write from running.
    const onError = (error: Error): void => void (this.#violation ??= error);
    void serve(() => this.#checkData(engine)).catch(onError);
    for (let count = 0; engine.state.kind !== "closed"; count++) {
      const key = `${prefix}${count}`;
      const put = async (): Promise<void> => {
        const [issuedAt, clusterId] = [this.scheduler.now, engine.clusterId];
        const { revision } = await engine.put(key, "");
        this.#issue(revision);
        replica.wroteAt = Math.max(replica.wroteAt, issuedAt);
        this.#lastKey = key;
        this.acknowledged.set(key, revision);
        this.#writers.set(key, clusterId);
        this.#split?.set(key, replica);
      };
      const lock = (): Promise<void> => engine.withLock(key, ({ token }) => this.#issue(token));
      const get = (): Promise<void> => this.#checkRead(engine, count % 2 === 0 ? "lease" : "linearizable");
      if (!this.isIdle) void serve([put, get, put, get, lock][count % 5]!).catch(onError);
      const gapMs = random.between(10, this.#options.maxRequestGapMs ?? 120);
      await new Promise<void>((resolve) => process.applicationClock.setTimer(gapMs, resolve));
    }
  }

  /** Competes for one lock until the engine closes, and holds it for `holdMs` each time. */
  competeForLock(replica: SimReplica, { ttlMs, holdMs }: { readonly ttlMs: number; readonly holdMs: number }): void {
    const { engine, process } = replica;
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => process.applicationClock.setTimer(ms, resolve));
    const hold = async (lock: LockContext): Promise<void> => {
      const isHeld = ({ signal, remainingMs }: LockContext): boolean => !signal.aborted && remainingMs() > 0;
      const rival = [...this.#lockHolders].find(([other, held]) => other.process.alive && isHeld(held))?.[0];
      if (rival !== undefined && isHeld(lock) && this.#split === undefined)
        this.#violation ??= new Error(`two holders: ${replica.name} and ${rival.name}`);
      this.#lockHolders.set(replica, lock);
      await sleep(holdMs);
      this.#lockHolders.delete(replica);
    };
    const run = async (): Promise<void> => {
      while (engine!.state.kind !== "closed")
        await engine!.withLock("locks/shared", { leaseTtlMs: ttlMs }, hold).catch(() => sleep(500));
    };
    process.deliver(() => void run());
  }

  /** The claims in the ledger, oldest first. */
  get claims(): readonly GenerationClaim[] {
    return [...this.bucket.objects].flatMap(([name, bytes]) =>
      name.endsWith("_claim") ? [decodeFields(bytes) as unknown as GenerationClaim] : [],
    );
  }

  /**
   * Returns whether the write may be lost: an operator abandoned its cluster, or a recovery that was asked for has reported it.
   */
  #mayBeLost(key: string, claims: readonly GenerationClaim[]): boolean {
    const written = this.acknowledged.get(key)!;
    const isReported = ({ recovery, revision }: GenerationClaim): boolean =>
      written > (recovery?.revision ?? revision) && written <= revision;
    return this.#abandoned.has(this.#writers.get(key)!) || (this.#options.ifQuorumLost === "recover" && claims.some(isReported));
  }

  async #checkRead(engine: EmbeddedEngine, consistency: "lease" | "linearizable"): Promise<void> {
    const key = this.#lastKey;
    const isMissing = (await engine.get(key ?? "none", { consistency })) === undefined;
    if (
      isMissing &&
      key !== undefined &&
      this.#split === undefined &&
      this.acknowledged.has(key) &&
      !this.#abandoned.has(engine.clusterId)
    )
      assert.ok(this.#mayBeLost(key, this.claims), `stale read: the acknowledged write of ${key} was lost`);
  }

  /** A fencing token is a revision, so no revision may be issued twice. */
  #issue(token: number): void {
    if (this.#split !== undefined) return;
    assert.ok(!this.#tokens.has(token), `fencing token ${token} was issued twice`);
    this.#tokens.add(token);
  }

  async #checkData(engine: EmbeddedEngine): Promise<void> {
    const { claims } = this;
    const expected = [...this.acknowledged].filter(([key]) => !this.#mayBeLost(key, claims));
    const found = new Map<string, number>();
    for await (const { key, modRevision } of engine.scan({ prefix: "k/" })) found.set(key, modRevision);
    if (this.#abandoned.has(engine.clusterId) || this.#split !== undefined) return;
    for (const [key, revision] of expected) assert.ok(found.get(key) === revision, `the acknowledged write of ${key} was lost`);
  }
}
