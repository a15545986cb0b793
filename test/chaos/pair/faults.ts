/** Injects each kind of fault, and checks what must happen while it lasts. round.ts checks what must happen afterward. */
import { existsSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../../src/host/test/until.ts";
import { CheckFailure } from "../../simulation/checkers/history.ts";
import type { Deployment } from "./deployment.ts";
import { LONG_FAULT_MS, REJOIN_MS_MAX, RESUME_MS_MAX, SERVICE_MS_MAX, SETTLE_MS, STAND_DOWN_MS_MAX } from "./limits.ts";
import type { Replica } from "./replica.ts";
import type { Blockage, Fault, FaultKind, Target } from "./schedule.ts";
import type { PostgresStore } from "./postgres-store.ts";
import type { RegionalBucket } from "./regional-bucket.ts";

type FaultOf<Kind extends FaultKind> = Fault & { readonly kind: Kind };

/** The shortest time between two deaths that a pair survives without an operator. */
const DEATHS_APART_MS = 2_000;

/** The faults of one step. */
export class FaultInjector {
  readonly #deployment: Deployment;
  readonly #roles: Readonly<Record<Target, Replica>>;
  /** While two faults overlap, the pair need not serve. */
  readonly #isAlone: boolean;
  #promotedAt = 0;

  constructor(deployment: Deployment, { isAlone }: { readonly isAlone: boolean }) {
    this.#deployment = deployment;
    this.#isAlone = isAlone;
    const [first, second] = deployment.replicas as [Replica, Replica];
    this.#roles =
      second.boot?.health?.isLeader === true ? { leader: second, follower: first } : { leader: first, follower: second };
  }

  /** Resolves when the fault has ended. A replica may still be down, until the supervisor has started it. */
  inject(fault: Fault): Promise<void> {
    const deployment = this.#deployment;
    switch (fault.kind) {
      case "kill":
        return deployment.during(0, () => this.#roles[fault.target].crash(fault.comeback, fault.downMs));
      case "close":
        return deployment.during(0, async () => {
          await this.#close(this.#roles[fault.target]);
          this.#roles[fault.target].start("newAddress");
        });
      case "pause":
        return deployment.during(SETTLE_MS, async () => {
          const { boot } = this.#roles[fault.target];
          deployment.log(`${String(boot?.name)} is paused`);
          boot?.process.signal("SIGSTOP");
          await this.#last(fault.ms);
          deployment.log(`${String(boot?.name)} resumes`);
          boot?.process.signal("SIGCONT");
        });
      case "partition":
        return this.#block(deployment.replicas, fault.blockage, () => this.#last(fault.ms));
      case "oneWay":
        return this.#oneWay(fault);
      case "bucketOutage":
        return this.#bucketOutage(fault);
      case "lateClaim":
        return this.#lateClaim(fault);
      case "restartBoth":
        return this.#restartBoth(fault);
      case "closeInPartition":
        return this.#closeInPartition(fault);
      case "twin":
        return deployment.during(0, () => this.#twin(fault));
      case "twinOfSole":
        return deployment.during(0, () => this.#twinOfSole(fault));
      case "regionalStart":
        return deployment.during(0, () => this.#regionalStart(fault));
      case "regionalPartition":
        return deployment.during(SETTLE_MS, () => this.#regionalPartition(fault));
      case "promotion":
        return deployment.during(SETTLE_MS, () => this.#promotion(fault)).then(() => this.#expectNewTiebreaker());
      case "failedStart":
        return deployment.during(0, () => this.#failedStart(fault));
      case "inTurn":
        return deployment.during(0, () => this.#inTurn(fault));
      case "pauseAll":
        return deployment.during(0, () => this.#pauseAll());
    }
  }

  get #regions(): RegionalBucket {
    return this.#deployment.bucket as RegionalBucket;
  }

  #otherThan(target: Target): Replica {
    return this.#roles[target === "leader" ? "follower" : "leader"];
  }

  /** A long fault must not stop the pair, and `survivor` is the one that must serve. */
  async #last(ms: number, survivor?: Replica): Promise<void> {
    await Promise.all([sleep(ms), this.#isAlone && ms >= LONG_FAULT_MS ? this.#deployment.expectService(survivor) : undefined]);
  }

  #setBlockage(replicas: readonly Replica[], blockage: Blockage | undefined): void {
    this.#deployment.log(`connections to ${replicas.map(({ name }) => name).join(" and ")} are ${blockage ?? "open"}`);
    for (const { proxy } of replicas) proxy.block(blockage);
  }

  #block(replicas: readonly Replica[], blockage: Blockage, meanwhile: () => Promise<void>): Promise<void> {
    return this.#deployment.during(SETTLE_MS, async () => {
      this.#setBlockage(replicas, blockage);
      await meanwhile();
      this.#setBlockage(replicas, undefined);
    });
  }

  #close(replica: Replica): Promise<void> {
    this.#deployment.facts.closes.push({ replica: replica.name, at: performance.now() });
    return replica.shutDown({ leave: true });
  }

  #oneWay({ target, blockage, ms, isKilled }: FaultOf<"oneWay">): Promise<void> {
    const deaf = this.#roles[target];
    return this.#block([deaf], blockage, async () => {
      await this.#last(ms, this.#otherThan(target));
      if (this.#isAlone && ms >= LONG_FAULT_MS)
        await this.#deployment.expect(`${deaf.name} is not ready`, SETTLE_MS, () => deaf.boot?.health?.ready !== true);
      if (isKilled) await deaf.crash("emptyDisk", 0);
    });
  }

  #bucketOutage({ target, mode, ms }: FaultOf<"bucketOutage">): Promise<void> {
    const replicas = target === "both" ? this.#deployment.replicas : [this.#roles[target]];
    const set = (fault: typeof mode | undefined): void => {
      this.#deployment.log(`the bucket is ${fault ?? "back"} for ${replicas.map(({ name }) => name).join(" and ")}`);
      for (const { bucket } of replicas) bucket.setFault(fault);
    };
    return this.#deployment.during(0, async () => {
      set(mode);
      await this.#last(ms);
      set(undefined);
    });
  }

  async #lateClaim({ target, lateMs, killAfterMs }: FaultOf<"lateClaim">): Promise<void> {
    const deployment = this.#deployment;
    const claimant = this.#roles[target];
    const held: (() => void)[] = [];
    // The other replica's claims are lost, so that the partition ends without a winner.
    for (const replica of deployment.replicas)
      replica.bucket.hold = (isClaim) =>
        isClaim ? new Promise((land) => void (replica === claimant && held.push(land))) : undefined;
    await this.#block(deployment.replicas, "held", () =>
      deployment.expect(`${claimant.name} claims the tiebreaker`, SERVICE_MS_MAX, () => held.length > 0),
    );
    await deployment.during(0, async () => {
      await deployment.expectService();
      for (const { bucket } of deployment.replicas) bucket.hold = undefined;
    });
    await sleep(lateMs);
    await deployment.expectRedundancy();
    deployment.log(`${held.length} claims of ${claimant.name} land`);
    for (const land of held) land();
    await sleep(killAfterMs);
    await this.inject({ kind: "kill", target, comeback: "emptyDisk", downMs: 0 });
  }

  async #restartBoth({ target, comeback, staggerMs }: FaultOf<"restartBoth">): Promise<void> {
    const deployment = this.#deployment;
    const stoppedAt = performance.now();
    await deployment.during(0, async () => {
      await Promise.all(deployment.replicas.map((replica) => replica.shutDown({ leave: false })));
      for (const [i, replica] of deployment.replicas.entries()) replica.start(comeback, i * staggerMs);
    });
    await deployment.expectRedundancy();
    // If the restart has spent a tiebreaker, the loss of its winner is the harder case.
    const winner = (await deployment.bucket.readLedger()).tiebreakers.findLast(({ sentAt }) => sentAt > stoppedAt)?.winner;
    const victim = deployment.replicas.find(({ boot }) => boot?.health?.memberId === winner) ?? this.#roles[target];
    await deployment.during(0, () => victim.crash("emptyDisk", 0));
  }

  async #closeInPartition({ target, bucketDelayMs }: FaultOf<"closeInPartition">): Promise<void> {
    const deployment = this.#deployment;
    const [closing, healthy] = [this.#roles[target], this.#otherThan(target)];
    const { boot } = healthy;
    let closed: Promise<void> | undefined;
    // A cut would look like the exit of the healthy replica's process, after which the closing one may claim.
    await this.#block(deployment.replicas, "held", async () => {
      const delay = sleep(bucketDelayMs);
      healthy.bucket.hold = () => delay;
      closed = this.#close(closing);
      await delay;
      healthy.bucket.hold = undefined;
      await deployment.expectService(healthy);
    });
    await deployment.during(0, () => closed!);
    if (healthy.boot !== boot)
      throw new CheckFailure("closing", `${healthy.name} had to restart, because ${closing.name} closed`);
    closing.start("emptyDisk");
  }

  async #twin({ target, original: situation, afterMs }: FaultOf<"twin">): Promise<void> {
    const deployment = this.#deployment;
    const original = this.#roles[target];
    const twin = await deployment.add(original.region);
    if (situation !== "unreachable") {
      await this.#cloneAsNewMember(original, twin, { original: situation, afterMs });
      await twin.shutDown({ leave: true });
      return deployment.remove(twin);
    }
    const boot = original.boot!;
    await original.copyDisk(twin.disk);
    await sleep(afterMs);
    deployment.log(`new connections to ${original.name} are held`);
    original.proxy.holdNewConnections(true);
    twin.start("newAddress");
    // The twin is taken for a restart, or is found out. To join as a new member, it may have to reach the original.
    await deployment.poll(LONG_FAULT_MS, () => isReady(twin));
    deployment.log(`new connections to ${original.name} are open`);
    original.proxy.holdNewConnections(false);
    await deployment.expect(`the twin ${twin.name} is ready`, REJOIN_MS_MAX, () => isReady(twin));
    if (twin.boot!.health!.memberId === boot.health!.memberId) {
      await deployment.expect(`the original ${boot.name} has failed`, STAND_DOWN_MS_MAX, () => !boot.health!.live);
      return deployment.remove(original);
    }
    await twin.shutDown({ leave: true });
    return deployment.remove(twin);
  }

  async #twinOfSole(fault: FaultOf<"twinOfSole">): Promise<void> {
    const { leader: original, follower: twin } = this.#roles;
    original.start("newAddress");
    await this.#deployment.expect(
      "the first replica serves",
      REJOIN_MS_MAX,
      () => this.#deployment.hasServed(0) && isReady(original),
    );
    await this.#cloneAsNewMember(original, twin, fault);
  }

  async #cloneAsNewMember(original: Replica, twin: Replica, fault: Omit<FaultOf<"twinOfSole">, "kind">): Promise<void> {
    const { memberId } = original.boot!.health!;
    if (fault.original === "restarted") await original.shutDown({ leave: false });
    await original.copyDisk(twin.disk);
    if (fault.original === "restarted") {
      original.start("sameAddress");
      await this.#deployment.expect(`${original.name} is ready again`, REJOIN_MS_MAX, () => isReady(original));
    }
    const { boot } = original;
    await sleep(fault.afterMs);
    twin.start("newAddress");
    await this.#expectNewMember(twin, memberId);
    if (original.boot !== boot) throw new CheckFailure("twin", `${original.name} had to restart, because its twin started`);
  }

  async #expectNewMember(replica: Replica, formerId: string): Promise<void> {
    await this.#deployment.expect(`${replica.name} has joined`, REJOIN_MS_MAX, () => isReady(replica));
    if (replica.boot!.health!.memberId === formerId)
      throw new CheckFailure("identity", `${replica.name} runs as member ${formerId}`);
    if (!existsSync(path.join(replica.disk, `abandoned-${formerId}`)))
      throw new CheckFailure("identity", `${replica.name} has not kept its files in abandoned-${formerId}`);
  }

  async #failedStart({ crashes, afterMs }: FaultOf<"failedStart">): Promise<void> {
    const deployment = this.#deployment;
    const { replicas } = deployment;
    for (let crash = 0; crash < crashes; crash++) {
      await sleep(afterMs);
      const since = performance.now();
      await Promise.all(replicas.map((replica) => replica.kill()));
      for (const replica of replicas) replica.start("emptyDisk");
      await deployment.expect("the next cluster serves", RESUME_MS_MAX, () => replicas.some(({ boot }) => boot?.isOpen));
      deployment.serviceMs.push(performance.now() - since);
    }
  }

  async #inTurn({ target, survivor: fate, promotion }: FaultOf<"inTurn">): Promise<void> {
    const deployment = this.#deployment;
    const [first, survivor] = [this.#roles[target], this.#otherThan(target)];
    if (promotion === "never") await first.kill();
    else await this.#promoteWhileAlone(first, survivor, promotion);
    await sleep(DEATHS_APART_MS);
    if (fate === "paused") return this.#pauseAll();
    await this.#failedStart({ kind: "failedStart", crashes: 1, afterMs: 0 });
    await deployment.expectService();
  }

  /** Kills `first`, and resolves once the survivor has made its promise on the new primary. */
  async #promoteWhileAlone(first: Replica, survivor: Replica, moment: FaultOf<"inTurn">["promotion"]): Promise<void> {
    const deployment = this.#deployment;
    const store = deployment.bucket as PostgresStore;
    const [deposed, promoted] = [store.primary, await store.startStaleStandby()];
    await promoted.promote();
    const { logLines } = survivor.boot!;
    let seen = logLines.length;
    const expectLog = async (pattern: RegExp): Promise<void> => {
      const find = (): number => logLines.findIndex((line, at) => at >= seen && pattern.test(line));
      await deployment.expect(`${survivor.name} logs ${String(pattern)}`, REJOIN_MS_MAX, () => find() >= 0);
      seen = find() + 1;
    };
    await first.kill();
    await expectLog(/has broken the tie/);
    if (moment !== "making") await sleep(DEATHS_APART_MS);
    if (moment === "withdrawing") {
      first.start("emptyDisk");
      await expectLog(/membership changed.*voter.*voter/);
    }
    deployment.log("the replicas now reach the promoted standby");
    store.primary = promoted;
    for (const { bucket } of deployment.replicas) store.route(bucket, promoted);
    this.#promotedAt = performance.now();
    await deposed.kill();
    await expectLog(/database has failed over/);
    if (moment === "withdrawing") {
      await sleep(DEATHS_APART_MS);
      await until(async () => (await survivor.boot!.attempt({ kind: "canFailOver" })) === true, REJOIN_MS_MAX);
      seen = logLines.length;
      await first.kill();
    }
    await expectLog(/is the only voter; writes wait/);
  }

  async #pauseAll(): Promise<void> {
    const deployment = this.#deployment;
    const old = deployment.replicas;
    const boots = old.flatMap(({ boot }) => boot ?? []);
    deployment.log("all replicas are paused");
    for (const boot of boots) boot.process.signal("SIGSTOP");
    const successors = [await deployment.add(0), await deployment.add(1)];
    for (const replica of successors) replica.start("newAddress");
    const since = performance.now();
    await deployment.expect("the next cluster serves", RESUME_MS_MAX, () =>
      successors.some((each) => deployment.hasServed(since, each)),
    );
    deployment.log("the old replicas resume");
    for (const boot of boots) boot.process.signal("SIGCONT");
    await deployment.expect("the old replicas have closed their nodes", STAND_DOWN_MS_MAX, () =>
      boots.every(({ logLines }) => logLines.some((line) => line.includes("this replica will rejoin"))),
    );
    for (const replica of old) {
      await replica.shutDown({ leave: true });
      await deployment.remove(replica);
    }
  }

  async #promotion({ target, situation, lagMs }: FaultOf<"promotion">): Promise<void> {
    const deployment = this.#deployment;
    const store = deployment.bucket as PostgresStore;
    const [chosen, other] = [this.#roles[target], this.#otherThan(target)];
    const [deposed, promoted] = [store.primary, await store.startStaleStandby()];
    await sleep(lagMs);
    await promoted.promote();
    this.#promotedAt = performance.now();
    const route = (replica: Replica): void => {
      deployment.log(`${replica.name} now reaches the promoted standby`);
      store.route(replica.bucket, promoted);
    };
    if (situation === "split" || situation === "afterWin") {
      if (situation === "split") route(other);
      else other.bucket.setFault("unreachable");
      await this.#block(deployment.replicas, "held", async () => {
        await deployment.expectService(chosen);
        if (situation === "afterWin") {
          await deposed.kill();
          other.bucket.setFault(undefined);
          deployment.replicas.forEach(route);
        }
        await this.#last(LONG_FAULT_MS, chosen);
      });
    }
    store.primary = promoted;
    deployment.replicas.forEach(route);
    await Promise.all([deposed.kill(), situation === "kill" ? chosen.crash("newAddress", lagMs) : undefined]);
  }

  async #expectNewTiebreaker(): Promise<void> {
    const deployment = this.#deployment;
    await deployment.expectRedundancy();
    // Until they have noticed, the replicas count on the old tiebreaker.
    const hasNoticed = ({ boot }: Replica): boolean =>
      boot !== undefined &&
      (boot.startedAt > this.#promotedAt || boot.logLines.some((line) => line.includes("database has failed over")));
    await deployment.expect("both replicas notice the promotion", REJOIN_MS_MAX, () => deployment.replicas.every(hasNoticed));
    const able = new Set<Replica>();
    await deployment.expect("the pair has a new tiebreaker", REJOIN_MS_MAX, () => {
      for (const replica of deployment.replicas)
        void replica.boot?.attempt<boolean>({ kind: "canFailOver" }).then((can) => can === true && able.add(replica));
      return able.size === deployment.replicas.length;
    });
  }

  async #regionalStart({ lagMs }: FaultOf<"regionalStart">): Promise<void> {
    const [bucket, { replicas }] = [this.#regions, this.#deployment];
    bucket.split();
    for (const replica of replicas) replica.start("newAddress");
    await this.#deployment.expect("each region has a cluster", REJOIN_MS_MAX, () => replicas.every(isReady));
    await sleep(lagMs);
    await this.#converge(() => {});
  }

  async #regionalPartition({ blockage, lagMs, heals }: FaultOf<"regionalPartition">): Promise<void> {
    const [bucket, { replicas }] = [this.#regions, this.#deployment];
    const healIf = (moment: typeof heals): void => (heals === moment ? this.#setBlockage(replicas, undefined) : undefined);
    bucket.split();
    this.#setBlockage(replicas, blockage);
    await this.#deployment.expect("both replicas claim the tiebreaker", SERVICE_MS_MAX, () => bucket.losingClaim !== undefined);
    await sleep(lagMs);
    if (heals === "beforeConvergence") {
      healIf(heals);
      await sleep(lagMs);
    }
    await this.#converge(healIf);
  }

  /** The replica whose claim is overwritten must fail, say what it alone has, and join the winner after its restart. */
  async #converge(onMoment: (moment: "atConvergence" | "afterStandDown") => void): Promise<void> {
    const deployment = this.#deployment;
    const claim = this.#regions.losingClaim!;
    const loser = deployment.replicas.find(({ region }) => region === claim.region)!;
    const boot = loser.bootAt(claim.at);
    const { memberId } = boot.health!;
    deployment.log(`the bucket converges, and ${boot.name} loses`);
    this.#regions.converge();
    deployment.facts.losers.push({ node: boot.name, claimedAt: claim.at, convergedAt: performance.now() });
    onMoment("atConvergence");
    await deployment.expect(`the loser ${boot.name} has failed`, STAND_DOWN_MS_MAX, () => boot.health!.state === "failed");
    await deployment.expect(`${boot.name} logs the revisions that it alone has`, SETTLE_MS, () =>
      boot.logLines.some((line) => /^error .*revision/i.test(line)),
    );
    onMoment("afterStandDown");
    await this.#expectNewMember(loser, memberId);
  }
}

function isReady({ boot }: Replica): boolean {
  return boot?.health?.ready === true;
}
