/** Runs a node on the data directory until it is ready, or until the ledger changes and another step must decide anew. */
import { assert } from "../../core/assert.ts";
import type { RunningNode } from "../../member/running-node.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { randomId } from "../../host/random.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { isDialOnly, type NodeOptions } from "../../node/context/node-options.ts";
import { hasEnded } from "../ledger/leader-watch.ts";
import type { Generation, MemberRun } from "../ledger/ledger.ts";
import { claimNextRun } from "../ledger/run-claim.ts";
import { DISCOVERY_CHECK_MS, DISCOVERY_POLL_MS_MAX, DISCOVERY_POLL_MS_MIN, ADMISSION_POLL_MS } from "../limits.ts";
import { isCopyError } from "../../node/membership/discovery/twins.ts";
import { Replica } from "../running/replica.ts";
import type { ClusterMonitor } from "./cluster-monitor.ts";
import { isKeyMismatch } from "./operator-advice.ts";
import type { StartupContext } from "./startup-context.ts";
import { createLearnerWait, type WaitingNode } from "./wait-reporter.ts";
import { toWait, Wait, waitOnFailure } from "./wait.ts";

/** A node that is open, but not ready yet. */
interface Attempt {
  readonly replica: Replica;
  /** Undefined without a ledger. */
  readonly generation: Generation | undefined;
  /** The addresses that the node was given. */
  readonly join: readonly string[];
  /** As in NodeOptions. */
  readonly isLedgerStale: boolean;
}

export class NodeStarter {
  hasOpenedNode = false;
  /** The incarnation that an earlier process left in the directory, until this one has claimed its next run. */
  inheritedIncarnation: string | undefined;
  readonly #context: StartupContext;
  readonly #monitor: ClusterMonitor;

  constructor(context: StartupContext, monitor: ClusterMonitor) {
    this.#context = context;
    this.#monitor = monitor;
  }

  /** Returns the replica once it is ready. Returns undefined if the situation has changed, and the node is closed again. */
  async start(generation: Generation | undefined, identity: Identity | undefined): Promise<Replica | undefined> {
    const context = this.#context;
    const { host, directory, store, self } = context;
    assert(identity?.superseded === undefined, "a superseded member never runs again");
    assert(identity?.removedFrom === undefined, "a removed member is discarded before its replica joins again");
    assert((generation === undefined) === (host.ledger === undefined), "with a ledger, a node runs only in a claimed generation");
    if (generation !== undefined) await directory.saveLedgerCluster(identity, generation.clusterId);
    const isClaimant = identity?.phase === "pending";
    const join = isClaimant && generation !== undefined ? [self.peerAddress] : await this.#monitor.findAddresses(generation);
    if (generation !== undefined) await context.waitUnlessMisconfigured(store!.verify());
    const lastRun = identity && directory.readRun(identity);
    const isLedgerStale = (identity?.phase ?? "joining") === "joining" && this.#monitor.isLedgerStale;
    const discovered = { ...this.#describeCluster(generation, identity), isLedgerStale };
    const startedAt = host.clock.now();
    let running: RunningNode;
    try {
      running = await host.open({ ...host.node, join, discovered });
    } catch (error) {
      if (!isCopyError(error) || identity === undefined) throw error;
      await directory.supersede(identity, error.message);
      return undefined;
    }
    this.hasOpenedNode = true;
    context.mayHaveCluster = true;
    const isRestart = generation !== undefined && lastRun !== undefined && lastRun.incarnation === this.inheritedIncarnation;
    const run = isRestart ? this.#claimRun(lastRun, running) : this.#readOwnRun(generation);
    const replica = this.#createReplica(running, generation, run);
    const needsBase = isClaimant && identity.restored !== undefined;
    try {
      return await this.#finishStart({ replica, generation, join, isLedgerStale }, run, { isClaimant, needsBase });
    } finally {
      if (isClaimant) context.recordStart(startedAt);
    }
  }

  /** The last heartbeat lets the node recognize its directory as an outdated copy (twins.ts). */
  #describeCluster(generation: Generation | undefined, identity: Identity | undefined): NonNullable<NodeOptions["discovered"]> {
    const heartbeat = identity && this.#monitor.heartbeat;
    return {
      clusterId: generation?.clusterId,
      ancestorId: generation?.ancestorId,
      durableIndex: identity && heartbeat?.durableIndexes?.[identity.memberId],
      configurationIndex: heartbeat?.configurationIndex,
    };
  }

  #createReplica(running: RunningNode, generation: Generation | undefined, run: Promise<MemberRun | undefined>): Replica {
    const { ledger, node, backup, discovery, random, log } = this.#context.host;
    const onOfferFailed = (error: unknown): void =>
      log({ level: "error", message: "failed to upload this replica's copy", fields: { reason: messageOf(error) } });
    return new Replica(running, {
      node,
      ledger,
      backup,
      store: this.#context.store,
      generation,
      epoch: this.#monitor.epoch,
      recoversAutomatically: discovery.recoversAutomatically,
      run: run.catch(() => undefined),
      author: randomId(random),
      offerCopy: () => this.#context.offerCopy(ledger!).catch(onOfferFailed),
    });
  }

  async #finishStart(
    attempt: Attempt,
    run: Promise<MemberRun | undefined>,
    { isClaimant, needsBase }: { readonly isClaimant: boolean; readonly needsBase: boolean },
  ): Promise<Replica | undefined> {
    const { directory, waits } = this.#context;
    const { replica, generation } = attempt;
    const running = replica.node;
    let hasResigned = false;
    const stopReporting = waits.watchNode(() => this.#inspect(attempt));
    try {
      const isReady = await Promise.all([run, waitOnFailure(replica.checkWins())])
        .then(([claimedRun]) => claimedRun !== undefined && this.#waitUntilReady(attempt))
        .finally(stopReporting);
      if (isReady) {
        directory.takeBootstrapRequest();
        const hasBase = (needsBase || replica.isBackupSynchronous) && (await this.#waitForFirstBase(replica));
        if (hasBase && isClaimant) await replica.onFirstBase();
        replica.start(await this.#readOwnRun(generation));
        return replica;
      }
      hasResigned = replica.hasResigned;
    } catch (error) {
      const isAborted = EngineError.is(error, "ABORTED");
      await running.close(isAborted ? {} : { leave: false });
      if (isAborted || directory.readIdentity()?.superseded === undefined) throw error;
    }
    await running.close(hasResigned ? {} : { leave: false });
    const closed = directory.readIdentity();
    // This member's own leadership is no evidence that the cluster goes on without it.
    if (closed?.superseded !== undefined) this.#monitor.reset();
    // It would never be promoted again, so it has finished leaving, and joins as a new member.
    else if (closed !== undefined && hasResigned) await directory.discard(closed, { hasResigned });
    return undefined;
  }

  /**
   * Lets the first base precede the application's writes, which cannot be restored one by one otherwise. A synchronous backup
   * could not be replayed at all without it. Returns whether it is stored.
   */
  async #waitForFirstBase(replica: Replica): Promise<boolean> {
    const { host, waits } = this.#context;
    for (;;) {
      const hasBase = await replica.waitForFirstBase();
      if (hasBase === true || !replica.isBackupSynchronous) return hasBase === true;
      this.#context.throwIfAborted();
      if (!replica.node.health().live) throw new Wait("this replica's cluster has ended while it was starting");
      waits.report({ reason: `uploading the first base to ${host.backup!.bucket.url}`, isRoutine: true });
      if (hasBase === false) await new Promise<void>((resolve) => host.clock.setTimer(DISCOVERY_POLL_MS_MIN, resolve));
    }
  }

  /** A joining node does not know its cluster yet. */
  async #readOwnRun(generation: Generation | undefined): Promise<MemberRun> {
    const { directory } = this.#context;
    const { incarnation } = directory.readIdentity()!;
    return directory.readRun({ incarnation, clusterId: generation?.clusterId ?? "" });
  }

  /**
   * Returns undefined if the next step must look again. The claim stops a twin, so it waits until the node and its peers
   * have found none.
   */
  async #claimRun(last: MemberRun, running: RunningNode): Promise<MemberRun | undefined> {
    const { host, directory } = this.#context;
    const { calls, clock } = running.context;
    for (;;) {
      const { inspection } = await calls.inspect(DISCOVERY_CHECK_MS).reply;
      if (inspection.awaitsAdmission !== true) break;
      await new Wakeup(clock).wait(ADMISSION_POLL_MS);
    }
    if (running.state.kind === "failed") throw running.state.error;
    if (directory.readRun(last).nonce !== last.nonce) return undefined;
    const run = await waitOnFailure(claimNextRun(host.ledger!, directory, last, host.random));
    if (run !== undefined) this.inheritedIncarnation = undefined;
    return run;
  }

  /** Returns false if the node must make way for another step. */
  async #waitUntilReady(attempt: Attempt): Promise<boolean> {
    const { host, waits } = this.#context;
    const { signal } = host.discovery;
    const { replica } = attempt;
    const running = replica.node;
    for (let delayMs = 0; ;) {
      delayMs = nextBackoff(delayMs, DISCOVERY_POLL_MS_MIN, DISCOVERY_POLL_MS_MAX);
      await running.waitReady({ timeoutMs: this.#monitor.limitDelay(delayMs), signal }).catch(() => {}); // The state says why.
      this.#context.throwIfAborted();
      const { state } = running;
      if (state.kind === "failed") throw state.error;
      if (state.kind === "removed" || state.kind === "closed") return false;
      if (replica.status.isSealed === true) {
        await this.#finishSeal(attempt);
        return false;
      }
      if (state.kind === "ready" || state.kind === "full" || state.kind === "corrupt") return !replica.hasResigned;
      waits.checkJoinKey(this.#inspect(attempt));
      this.#monitor.isLearner = !replica.isVoter;
      if (running.status.node.leader !== undefined) this.#monitor.onLeader();
      else if (await this.#isOutdated(attempt)) return false;
    }
  }

  #inspect({ replica, generation, join }: Attempt): WaitingNode {
    return { status: replica.status, join, cluster: generation && this.#monitor.evidenceOf(generation) };
  }

  async #finishSeal({ replica, generation }: Attempt): Promise<void> {
    const { node, discovery } = this.#context.host;
    if (isDialOnly(node)) throw createLearnerWait(node);
    // A node runs in a generation that the ledger has sealed only to repair its backup.
    const needsBase = generation?.sealedIndex !== undefined;
    // Closing the node ends an upload that is waiting for the bucket.
    const abort = (): void => void replica.node.close({ leave: false });
    discovery.signal?.addEventListener("abort", abort);
    await waitOnFailure(replica.finishSeal({ needsBase })).finally(() => discovery.signal?.removeEventListener("abort", abort));
  }

  /** Returns whether a node without a leader was opened for a cluster, or with addresses, that are no longer current. */
  async #isOutdated({ replica: { node: running }, generation, join, isLedgerStale }: Attempt): Promise<boolean> {
    const { host, waits } = this.#context;
    const { ledger } = host;
    if (ledger === undefined || generation === undefined) return running.clusterId === "" && this.#context.hasBootstrapRequest();
    try {
      const newest = await this.#monitor.readNewest(ledger);
      if (newest?.number !== generation.number || newest.sealedIndex !== undefined) return true;
      if (running.status.node.leader !== undefined) return false;
      const phase = await this.#monitor.readPhase(ledger, newest);
      if (hasEnded(phase)) return true;
      const addresses = await this.#monitor.findAddresses(newest);
      // The leader may have connected meanwhile. A new address is then just that of another replica that is joining.
      if (running.status.node.leader !== undefined) return false;
      if (addresses.some((address) => !join.includes(address)) || (isLedgerStale && !this.#monitor.isLedgerStale)) return true;
      await this.#monitor.updateAdvice(ledger, newest, phase);
    } catch (error) {
      if (EngineError.is(error, "ABORTED") || (isLedgerStale && isKeyMismatch(error))) throw error;
      waits.report(toWait(error));
    }
    return false;
  }
}
