/**
 * A model of an orchestrator, such as Kubernetes, that runs one to seven replicas of an application. It restarts
 * those that exit, deploys new versions, and is itself subject to faults. SimDeployment checks throughout that no two
 * clusters serve, that none lacks an acknowledged write, and that a lock has one holder. The seed selects a mode:
 *
 *   tolerable   one event at a time, of those that the discovery guide says need no operator. Service must go on.
 *   hostile     any events, overlapping. The cluster may wait, but must resume once the old disks are back.
 *   recovering  the same with ifQuorumLost: "recover". It must resume without them.
 *
 * The tolerable events include a cloned volume, and a bucket that converges late, after which one side must stop.
 */
import assert from "node:assert/strict";
import { SimDeployment, type SimReplica } from "./discovery-deployment.ts";
import type { Scenarios } from "./scenario-tests.ts";
import type { FaultyDisk } from "../../src/testing/test/faulty-disk.ts";

export const MODES = ["tolerable", "hostile", "recovering"] as const;

const REPLICAS_MAX = 7;
const EVENTS = 5;
/** The time between SIGTERM and SIGKILL. */
const GRACE_MS = 30_000;
/** As in deploy/kubernetes. */
const MIN_READY_MS = 15_000;

interface Pod {
  replica: SimReplica;
  /** A bad version crashes soon after it has started. */
  readonly isBad: boolean;
  /** When its process will crash, or be started again. */
  dueAt: number | undefined;
}

export interface Outcome {
  readonly mode: (typeof MODES)[number];
  readonly events: readonly string[];
  readonly writes: number;
  readonly tiebreaks: number;
  readonly recoveries: number;
  /** Whether service resumed only when old disks came back. */
  readonly hasWaited: boolean;
}

/** Tolerable deployments that start as a pair, and suffer one kind of event whenever it is possible. Mutants run these. */
export const SCENARIOS: Scenarios = Object.fromEntries(
  ["cloned volume", "late claims", "one-way partition", "regional bucket"].map((event) => [
    event,
    async (seed: number) => void (await simulate(seed * MODES.length, event)),
  ]),
);

/** Rejects if a guarantee is violated. */
export async function simulate(seed: number, preferredEvent?: string): Promise<Outcome> {
  const orchestrator = new Orchestrator(seed, preferredEvent);
  try {
    return await orchestrator.run();
  } catch (cause) {
    const { mode, events } = orchestrator;
    throw new Error(`seed ${seed} (${mode}: ${events.join("; ")}): ${(cause as Error).message}`, { cause });
  }
}

class Orchestrator {
  readonly mode: Outcome["mode"];
  readonly events: string[] = [];
  readonly #deployment: SimDeployment;
  #pods: Pod[] = [];
  readonly #competing = new Set<SimReplica>();
  /** The disks of killed replicas, with the names that they had. */
  readonly #detached = new Map<FaultyDisk, string>();
  /** Whether the application calls close() on SIGTERM. */
  readonly #closes: boolean;
  readonly #memberName: string | undefined;
  readonly #preferredEvent: string | undefined;

  constructor(seed: number, preferredEvent: string | undefined) {
    this.#preferredEvent = preferredEvent;
    this.mode = MODES[seed % MODES.length]!;
    const ifQuorumLost = this.mode === "recovering" ? "recover" : "wait";
    const discovery = "bucket";
    this.#deployment = new SimDeployment({
      seed,
      discovery,
      hasBackup: true,
      ifQuorumLost,
      maxRequestGapMs: 1_500,
      clockDrift: 0.02,
    });
    const { random } = this.#deployment;
    this.#closes = random.chance(0.6);
    this.#memberName = random.chance(0.1) ? "app" : undefined;
  }

  async run(): Promise<Outcome> {
    const deployment = this.#deployment;
    const { random, bucket } = deployment;
    this.#add(this.#preferredEvent === undefined ? this.#chooseCount() : 2);
    await this.#settle();
    for (let event = 0; event < EVENTS; event++) {
      await this.#runEvent();
      if (this.mode === "tolerable") await this.#settle();
      else await this.#pass(random.between(0, random.chance(0.7) ? 3_000 : 40_000));
    }
    this.#heal();
    // Replicas whose voters have just been killed stay ready until they notice, so only a later write shows a quorum.
    const healedAt = deployment.scheduler.now;
    const hasResumed = (): boolean => this.#isServing && this.#pods.every(({ replica }) => replica.wroteAt > healedAt);
    const hasWaited = this.mode === "hostile" && !(await this.#until(hasResumed, 20_000));
    if (hasWaited) {
      // New replicas have had the time to start a second cluster, if they were going to.
      await this.#pass(25_000);
      for (const [disk, name] of this.#detached) this.#pods.push(this.#createPod(this.#start(disk, name), false));
    }
    await this.#settle();
    return {
      mode: this.mode,
      events: this.events,
      writes: deployment.acknowledged.size,
      tiebreaks: [...bucket.objects.keys()].filter((name) => name.includes("/tiebreakers/")).length,
      recoveries: deployment.claims.filter(({ recovery }) => recovery !== undefined).length,
      hasWaited,
    };
  }

  async #runEvent(): Promise<void> {
    const { random, bucket, network } = this.#deployment;
    const count = this.#pods.length;
    const isHostile = this.mode !== "tolerable";
    const mayLoseOne = isHostile || count > 1;
    const mayStopAll = isHostile || this.#closes;
    const victims = random
      .shuffle(this.#pods)
      .slice(0, isHostile ? 1 + random.below(count) : 1)
      .map(({ replica }) => replica);
    const faultMs = random.between(500, 45_000);
    // A hostile fault lasts into the next events.
    const last = async (): Promise<void> => {
      if (isHostile && random.chance(0.5)) return;
      await this.#pass(faultMs);
      this.#heal();
    };
    const choices: Readonly<Record<string, false | (() => Promise<void> | void)>> = {
      scale: () => this.#scale(this.#chooseCount(), mayStopAll),
      "rolling deployment with a surge": () => this.#roll(true),
      "rolling deployment": (mayLoseOne || mayStopAll) && (() => this.#roll(false)),
      "blue/green deployment": mayStopAll && (() => this.#switchOver()),
      "recreate deployment": mayStopAll && (() => this.#recreate()),
      "crash loop": () => this.#rollOutBadVersion(),
      kill: mayLoseOne && (() => victims.forEach((replica) => this.#deployment.crash(replica))),
      pause: () => {
        for (const { process } of victims) if (process.alive) process.pause();
        return last();
      },
      partition: () => {
        const names = Array.from({ length: this.#deployment.replicas.length + 20 }, (_, at) => `r${at + 1}`);
        const inside = victims.map(({ name }) => name);
        network.partition(names, [inside, names.filter((name) => !inside.includes(name))]);
        if (random.chance(0.5)) for (const { process } of victims) bucket.cutOff.add(process);
        return last();
      },
      "one-way partition": () => {
        for (const replica of victims) this.#deployment.deafen(replica);
        // The platform's own health checks do not get through either.
        return isHostile || count === 1 || random.chance(0.5)
          ? last()
          : this.#killAfter(victims[0]!, random.between(2_000, 10_000));
      },
      "late claims": count === 2 && (() => this.#delayClaims(victims[0]!)),
      "cloned volume": !isHostile && (() => this.#clone(victims[0]!)),
      "regional bucket": !isHostile && count === 2 && (() => this.#splitRegions(victims[0]!)),
      "bucket outage": () => {
        if (random.chance(0.5)) bucket.isDown = true;
        else Object.assign(bucket, { failureRate: 0.2, lateRate: 0.2, maxLatencyMs: 400 });
        return last();
      },
    };
    const possible = random.shuffle(Object.entries(choices).filter(([, each]) => each !== false));
    const [name, run] = possible.find(([each]) => each === this.#preferredEvent) ?? possible[0]!;
    this.events.push(
      `${name} of ${count}${this.#closes ? "" : " that never close"} at ${Math.round(this.#deployment.scheduler.now)} ms`,
    );
    await (run as () => Promise<void> | void)();
  }

  async #killAfter(replica: SimReplica, delayMs: number): Promise<void> {
    await this.#pass(delayMs);
    this.#deployment.crash(replica);
    this.#heal();
  }

  /** The claims of a short partition take effect after it has healed, and then a claimant is killed. */
  async #delayClaims(victim: SimReplica): Promise<void> {
    const { bucket, network, random, running } = this.#deployment;
    Object.assign(bucket, { lateRate: 1, lateMs: [8_000, 10_000] });
    network.partition(
      running.map(({ name }) => name),
      [],
    );
    await this.#pass(random.between(1_000, 2_500));
    bucket.isDown = true;
    bucket.lateRate = 0;
    network.heal();
    await this.#pass(4_000);
    this.#heal();
    await this.#killAfter(victim, random.between(6_500, 9_000));
  }

  /** Adds a replica on a snapshot of another's volume, which may have been restarted meanwhile. */
  async #clone(original: SimReplica): Promise<void> {
    const deployment = this.#deployment;
    const { random } = deployment;
    const disk = deployment.copyDisk(original);
    await this.#pass(random.chance(0.5) ? 0 : random.between(0, 20_000));
    if (random.chance(0.3)) {
      deployment.crash(original);
      await deployment.scheduler.advance(100);
      this.#pods.find(({ replica }) => replica === original)!.replica = this.#start(original.disk, undefined);
      await this.#settle();
    }
    this.#pods.push(this.#createPod(this.#start(disk, undefined), false));
  }

  /** Each side of a partitioned pair wins in its own region. */
  async #splitRegions({ name: remote }: SimReplica): Promise<void> {
    const deployment = this.#deployment;
    const { bucket, network, random, running } = deployment;
    deployment.allowSplit();
    bucket.diverge(({ machine }) => machine.name === remote);
    network.partition(
      running.map(({ name }) => name),
      [],
    );
    await this.#pass(random.between(3_000, 8_000));
    if (random.chance(0.5)) network.heal();
    await this.#pass(random.between(0, 5_000));
    bucket.converge(random.chance(0.5) ? "first" : "last");
    await deployment.endSplit();
    network.heal();
  }

  /** Small deployments are the most common, and the most fragile. */
  #chooseCount(): number {
    const { random } = this.#deployment;
    return 1 + random.below(random.chance(0.7) ? 3 : REPLICAS_MAX);
  }

  async #scale(count: number, isAllAtOnce: boolean): Promise<void> {
    this.#add(count - this.#pods.length);
    for (const pod of this.#deployment.random.shuffle(this.#pods).slice(count)) {
      this.#remove(pod);
      if (!isAllAtOnce) await this.#settle();
    }
  }

  async #roll(surges: boolean): Promise<void> {
    for (const old of [...this.#pods]) {
      if (!surges) {
        this.#remove(old);
        await this.#until(() => !old.replica.process.alive, GRACE_MS + 1_000);
      }
      await this.#awaitReady(this.#add(1));
      if (surges) this.#remove(old);
    }
  }

  async #switchOver(): Promise<void> {
    const old = [...this.#pods];
    await this.#awaitReady(this.#add(old.length));
    for (const pod of old) this.#remove(pod);
  }

  async #recreate(): Promise<void> {
    const old = [...this.#pods];
    for (const pod of old) this.#remove(pod);
    await this.#until(() => old.every(({ replica }) => !replica.process.alive), GRACE_MS + 1_000);
    this.#add(old.length);
  }

  async #rollOutBadVersion(): Promise<void> {
    const { random } = this.#deployment;
    const bad = this.#add(1 + random.below(3), true);
    await this.#pass(random.between(3_000, 25_000));
    for (const pod of bad) this.#remove(pod);
  }

  async #awaitReady(pods: readonly Pod[]): Promise<void> {
    const isReady = await this.#until(() => pods.every(({ replica }) => replica.engine?.state.kind === "ready"), 20_000);
    assert.ok(isReady || this.mode !== "tolerable", "no progress: a new replica did not become ready");
    if (this.mode === "tolerable" && !this.#closes) await this.#pass(MIN_READY_MS);
  }

  #add(count: number, isBad = false): readonly Pod[] {
    const pods = Array.from({ length: count }, () => this.#createPod(this.#start(undefined, this.#chooseName()), isBad));
    this.#pods.push(...pods);
    return pods;
  }

  #createPod(replica: SimReplica, isBad: boolean): Pod {
    return { replica, isBad, dueAt: undefined };
  }

  /** Returns the name, and with it the address, of a replica that has exited, or undefined for a new one. */
  #chooseName(): string | undefined {
    const { random, replicas } = this.#deployment;
    return random.chance(0.3) ? random.shuffle(replicas)[0]?.name : undefined;
  }

  #start(disk: FaultyDisk | undefined, name: string | undefined): SimReplica {
    const deployment = this.#deployment;
    if (disk !== undefined) this.#detached.delete(disk);
    const isTaken = deployment.running.some((replica) => replica.name === name);
    return deployment.start({ disk, name: isTaken ? undefined : name, memberName: this.#memberName });
  }

  #remove(pod: Pod): void {
    const deployment = this.#deployment;
    const { replica } = pod;
    this.#pods = this.#pods.filter((other) => other !== pod);
    if (this.#closes && !pod.isBad) deployment.stop(replica);
    else deployment.crash(replica);
    const finish = (): void => {
      deployment.crash(replica);
      this.#detached.set(replica.disk, replica.name);
    };
    if (replica.process.alive) deployment.scheduler.after(GRACE_MS, finish);
    else finish();
  }

  #heal(): void {
    const { bucket, network, running } = this.#deployment;
    network.heal();
    bucket.cutOff.clear();
    Object.assign(bucket, { isDown: false, failureRate: 0, lateRate: 0, maxLatencyMs: 20 });
    for (const { process } of running) if (process.isPaused) process.resume();
  }

  /** Restarts the pods whose process has exited: in place, or on another machine with an empty disk. */
  #reconcile(): void {
    const deployment = this.#deployment;
    const { random, scheduler } = deployment;
    for (const pod of this.#pods) {
      const { replica, isBad } = pod;
      if (replica.process.alive && replica.engine !== undefined && !this.#competing.has(replica)) {
        this.#competing.add(replica);
        deployment.competeForLock(replica, { ttlMs: 10_000, holdMs: 3_000 });
      }
      if (replica.engine?.state.kind === "failed" && !replica.isStopping) deployment.stop(replica);
      if (replica.process.alive && !(isBad && replica.engine !== undefined)) continue;
      pod.dueAt ??= scheduler.now + random.between(200, replica.process.alive ? 6_000 : 3_000);
      if (scheduler.now < pod.dueAt) continue;
      pod.dueAt = undefined;
      if (replica.process.alive) deployment.crash(replica);
      else if (random.chance(0.5)) pod.replica = this.#start(replica.disk, replica.name);
      else {
        this.#detached.set(replica.disk, replica.name);
        pod.replica = this.#start(undefined, this.#chooseName());
      }
    }
  }

  get #isServing(): boolean {
    const { running, scheduler } = this.#deployment;
    const serves = ({ replica }: Pod): boolean =>
      replica.process.alive && replica.engine?.state.kind === "ready" && replica.wroteAt > scheduler.now - 5_000;
    return running.length === this.#pods.length && this.#pods.every(serves);
  }

  /** Whether the cluster would survive the loss of any one replica, unless it has only one. */
  get #isRedundant(): boolean {
    const { leader, running } = this.#deployment;
    const raft = leader?.raft();
    if (raft === undefined || raft.configuration.outgoing.length > 0 || raft.commitIndex < raft.configurationIndex) return false;
    const { incoming } = raft.configuration;
    const alive = incoming.filter((id) => running.some(({ engine }) => engine?.memberId === id)).length;
    if (running.length > 2) return alive - 1 > incoming.length / 2;
    return alive === running.length && alive === incoming.length && (alive === 1 || raft.openTiebreaker !== undefined);
  }

  async #settle(): Promise<void> {
    const deployment = this.#deployment;
    const isSettled = (): boolean => this.#isServing && this.#isRedundant;
    await this.#until(isSettled, this.mode === "recovering" ? 240_000 : 60_000);
    // No release has a name here, so a newcomer can keep the voters a pair for two minutes.
    if (this.#isServing) await this.#until(isSettled, 120_000);
    await deployment.until("every replica serves, and the cluster is redundant", isSettled, 0);
    await deployment.settle();
  }

  async #pass(ms: number): Promise<void> {
    await this.#until(() => false, ms);
  }

  async #until(condition: () => boolean, timeoutMs: number): Promise<boolean> {
    const { scheduler } = this.#deployment;
    for (const deadline = scheduler.now + timeoutMs; !condition() && scheduler.now < deadline; this.#reconcile())
      await scheduler.advance(100);
    return condition();
  }
}
