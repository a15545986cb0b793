/**
 * The loop of a starting replica. Each step observes the ledger and the data directory, lets next-action.ts decide, and
 * performs that one action. A step relies on nothing but what it has read, so a restart after a crash is just another step.
 */
import { assert } from "../../core/assert.ts";
import { EngineError } from "../../errors.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { checkDialOnly } from "../../node/membership/identity/identity.ts";
import type { Generation, GenerationClaim, Ledger } from "../ledger/ledger.ts";
import { isLastRun } from "../ledger/run-claim.ts";
import { DISCOVERY_POLL_MS_MAX, DISCOVERY_POLL_MS_MIN, DISCOVERY_REPAIR_INTERVAL_MS } from "../limits.ts";
import { copyError } from "../../node/membership/discovery/twins.ts";
import type { Replica } from "../running/replica.ts";
import { checkBackupOwner } from "./backup-owner.ts";
import { ClusterMonitor } from "./cluster-monitor.ts";
import { expectedCluster, nextAction, nextActionWithoutLedger } from "./next-action.ts";
import type { Action, ActionWithoutLedger, ClaimReason, Facts, Observations, Read } from "./next-action.ts";
import { NextGeneration } from "./next-generation.ts";
import { NodeStarter } from "./node-starter.ts";
import { describeWait, foreignDirectoryError, isKeyMismatch, otherDeploymentError } from "./operator-advice.ts";
import type { StartingState } from "./replica-directory.ts";
import { StartupContext, type DiscoveryHost } from "./startup-context.ts";
import { Wait, waitOnFailure } from "./wait.ts";

/** The facts of one step, and the state that was replayed to establish `isBackupComplete`. */
type StepFacts = Facts & { readonly sealedState?: StartingState | undefined };

/**
 * Resolves once the replica is ready. Rejects like Engine.open, and with ABORTED, UNSUPPORTED or the error of a
 * misconfigured bucket.
 */
export async function discoverCluster(host: DiscoveryHost): Promise<Replica> {
  const context = new StartupContext(host);
  const running = new ClusterDiscovery(context).run().finally(() => context.waits.close());
  return await running.catch((error: unknown) => Promise.reject(context.waits.explain(error) as Error));
}

class ClusterDiscovery {
  readonly #context: StartupContext;
  readonly #monitor: ClusterMonitor;
  readonly #starter: NodeStarter;
  /** Undefined without a ledger. */
  readonly #next: NextGeneration | undefined;
  /** The time of `restoreTo`, until a claim shows that it has been restored. */
  #restoreToMs: number | undefined;
  /** The first generation that may still turn out to have restored it. */
  #firstUnsearched = 1;
  #repairedAt = Number.NEGATIVE_INFINITY;

  constructor(context: StartupContext) {
    const { ledger, discovery } = context.host;
    this.#context = context;
    this.#monitor = new ClusterMonitor(context);
    this.#starter = new NodeStarter(context, this.#monitor);
    this.#next = ledger && new NextGeneration(context, this.#monitor, ledger);
    this.#restoreToMs = discovery.restoreToMs;
  }

  async run(): Promise<Replica> {
    const { host, directory, waits } = this.#context;
    // A request that was left for an earlier process may no longer be what the operator wants.
    directory.takeBootstrapRequest();
    this.#starter.inheritedIncarnation = directory.readIdentity()?.incarnation;
    for (let delayMs = 0; ;) {
      // If the claim has succeeded, only this replica can seal that cluster, so it must open it before it gives up.
      if (this.#next?.hasJustClaimed === true) this.#next.hasJustClaimed = false;
      else this.#context.throwIfAborted();
      const identity = directory.readIdentity();
      checkDialOnly(identity, host.node);
      try {
        const replica = await (host.ledger === undefined ? this.#stepWithoutLedger(identity) : this.#step(host.ledger, identity));
        if (replica !== undefined) return replica;
        delayMs = 0;
      } catch (error) {
        if (isKeyMismatch(error) && this.#monitor.epoch !== undefined)
          throw otherDeploymentError(error, host.ledger!.url, this.#monitor);
        if (!(error instanceof Wait)) throw error;
        this.#context.throwIfAborted();
        waits.report(error);
        delayMs = nextBackoff(delayMs, DISCOVERY_POLL_MS_MIN, DISCOVERY_POLL_MS_MAX);
        const cancellation = new Cancellation();
        const undo = cancellation.cancelOnAbort(host.discovery.signal);
        await cancellation.sleep(host.clock, this.#monitor.limitDelay(delayMs));
        undo();
      }
    }
  }

  async #stepWithoutLedger(identity: Identity | undefined): Promise<Replica | void> {
    const { directory, self } = this.#context;
    const { hasOpenedNode } = this.#starter;
    const action = nextActionWithoutLedger({ identity, hasOpenedNode, hasBootstrapRequest: this.#context.hasBootstrapRequest() });
    this.#checkResumes(action, identity);
    switch (action.kind) {
      case "open":
        return this.#starter.start(undefined, identity);
      case "prepare":
        directory.takeBootstrapRequest();
        return directory.prepare(self, { generation: 1 }, undefined);
      case "archive":
        return this.#archive(memberOf({ identity }));
      case "discard":
        return directory.discard(memberOf({ identity }), {});
    }
  }

  async #step(ledger: Ledger, identity: Identity | undefined): Promise<Replica | void> {
    const { host, directory } = this.#context;
    const newest = await this.#context.waitUnlessMisconfigured(this.#monitor.readNewest(ledger));
    const recordedCluster = directory.readLedgerCluster();
    const requested = new Set<Read>();
    for (let facts: StepFacts = {}; ;) {
      const observed: Observations = {
        ...facts,
        identity,
        recordedCluster,
        newest,
        abandonCluster: host.discovery.abandonCluster,
        restoreToMs: this.#restoreToMs,
        hasBackup: host.backup !== undefined,
        hasOpenedNode: this.#starter.hasOpenedNode,
        epoch: this.#monitor.epoch,
        mayHaveLostClaim: this.#monitor.mayHaveLostClaim(newest),
        hasRepairedRecently: host.clock.now() < this.#repairedAt + DISCOVERY_REPAIR_INTERVAL_MS,
      };
      const action = nextAction(observed);
      this.#checkResumes(action, identity);
      if (action.kind !== "read") return this.#perform(ledger, action, observed, facts.sealedState);
      assert(!requested.has(action.what), "a step reads each fact at most once");
      requested.add(action.what);
      facts = { ...facts, ...(await this.#read(ledger, action.what, observed)) };
    }
  }

  /** An exiting process must not start or join a cluster. It repeats a claim, because its own may still be in flight. */
  #checkResumes(action: Action | ActionWithoutLedger, identity: Identity | undefined): void {
    if (this.#context.host.discovery.onlyResumes !== true) return;
    const isMember = identity !== undefined && identity.phase !== "joining";
    const isNeeded =
      action.kind === "read" ? action.what !== "isBackupComplete" : ["open", "claim", "retry"].includes(action.kind);
    if (!isMember || !isNeeded) throw new EngineError("ABORTED", "the directory has no member to resume", { reason: undefined });
  }

  async #read(ledger: Ledger, what: Read, observed: Observations): Promise<StepFacts> {
    const { newest } = observed;
    const find = (clusterId: string | undefined): Promise<number | undefined> =>
      waitOnFailure(ledger.find((claim) => claim.clusterId === clusterId, newest?.number ?? 0));
    switch (what) {
      case "leader": {
        const phase = await waitOnFailure(this.#monitor.readPhase(ledger, newest, { asksAtOnce: true }));
        return { phase, hasSeenLeader: this.#monitor.hasSeenLeader };
      }
      case "hasExpectedCluster":
        return { hasExpectedCluster: (await find(expectedCluster(observed))) !== undefined };
      case "phaseAndRun":
        return this.#readPhaseAndRun(ledger, observed);
      case "hasSearchedRestores":
        await this.#searchRestores(ledger, generationOf(observed));
        return { hasSearchedRestores: true };
      case "olderGeneration": {
        const number = await find(memberOf(observed).clusterId);
        if (number === undefined) return { olderGeneration: "none" };
        return { olderGeneration: (await waitOnFailure(ledger.has(number, "seal"))) ? "sealed" : "unsealed" };
      }
      case "isBackupComplete": {
        const sealedState = await this.#readSealedState(ledger, generationOf(observed));
        return { isBackupComplete: sealedState !== undefined, sealedState };
      }
      case "hasSealed":
        return { hasSealed: await this.#context.directory.hasSealed(memberOf(observed)) };
    }
  }

  /** Every start waits for these requests, so they run concurrently, together with the probe of an unknown store. */
  async #readPhaseAndRun(ledger: Ledger, { identity, newest }: Observations): Promise<Facts> {
    const { directory, store, self } = this.#context;
    store!.identify(newest);
    const isResumed = identity !== undefined && identity.clusterId === newest?.clusterId && newest.sealedIndex === undefined;
    const lastRun = isResumed ? directory.readRun(identity) : undefined;
    const isInherited = lastRun !== undefined && lastRun.incarnation === this.#starter.inheritedIncarnation;
    const [phase, isLatest] = await waitOnFailure(
      Promise.all([
        this.#monitor.readPhase(ledger, newest),
        !isInherited || isLastRun(ledger, lastRun),
        // Of two members that restart at new addresses, the second to publish its address sees that of the first.
        isResumed && identity.phase === "active" && ledger.addAddress(identity.clusterId, self.peerAddress),
      ]),
    );
    // The directory is not locked, so another process may have run on it meanwhile. Its run would make this one look like a copy.
    const hasRunChanged = lastRun !== undefined && lastRun.nonce !== directory.readRun(lastRun).nonce;
    if (hasRunChanged) return { phase, run: "changed" };
    return { phase, run: isLatest ? "latest" : "superseded", isLeasedElsewhere: this.#monitor.isLeasedElsewhere(newest) };
  }

  /** A time is restored only once, even if the option stays set. */
  async #searchRestores(ledger: Ledger, newest: Generation): Promise<void> {
    const isRestore = ({ recovery }: GenerationClaim): boolean => recovery?.restoredToMs === this.#restoreToMs;
    const number = await waitOnFailure(ledger.find(isRestore, newest.number, this.#firstUnsearched));
    if (number !== undefined) this.#restoreToMs = undefined;
    this.#firstUnsearched = newest.number;
  }

  /** Returns undefined if the backup is damaged, or does not reach the seal. */
  async #readSealedState(ledger: Ledger, { clusterId, sealedIndex }: Generation): Promise<StartingState | undefined> {
    assert(sealedIndex !== undefined, "only a sealed cluster is succeeded without loss");
    const predecessor = await this.#context.loadPredecessorReader(ledger);
    const reading = predecessor.readSealed(clusterId, sealedIndex).catch((error: unknown) => {
      if (EngineError.is(error, "CORRUPT")) return undefined;
      throw error;
    });
    return waitOnFailure(reading);
  }

  async #perform(
    ledger: Ledger,
    action: Exclude<Action, { readonly kind: "read" }>,
    observed: Observations,
    sealedState: StartingState | undefined,
  ): Promise<Replica | void> {
    const { host, directory } = this.#context;
    const { identity, newest, restoreToMs } = observed;
    switch (action.kind) {
      case "retry":
        return;
      case "wait":
        throw new Wait(
          describeWait(
            action.reason,
            observed,
            { ledgerUrl: ledger.url, backupUrl: host.backup?.bucket.url },
            this.#context.spell,
          ),
        );
      case "fail":
        throw foreignDirectoryError(action.reason, observed, ledger.url, this.#context.spell);
      case "open":
        return this.#starter.start(newest, identity);
      case "prepare":
        if (newest === undefined) await this.#context.waitUnlessMisconfigured(checkBackupOwner(ledger, host.backup?.bucket));
        return this.#next!.prepare(newest, { restoreToMs, sealedState });
      case "claim":
        return this.#claim(action.reason, observed);
      case "switchLedger":
        return directory.saveLedgerCluster(identity, generationOf(observed).clusterId);
      case "supersede":
        return this.#supersede(memberOf(observed));
      case "repair":
        return this.#repair(generationOf(observed), memberOf(observed));
      case "archive":
        if (action.offersCopy) await waitOnFailure(this.#context.offerCopy(ledger));
        if (action.reason === "superseded") await directory.saveLedgerCluster(identity, generationOf(observed).clusterId);
        return this.#archive(memberOf(observed));
      case "discard":
        if (action.reason === "preparedInVain") this.#next!.withdraw(newest, memberOf(observed));
        return directory.discard(memberOf(observed), observed);
      case "discardAndPrepare":
        await directory.discard(memberOf(observed), observed);
        return this.#next!.prepare(newest, { restoreToMs, sealedState });
    }
  }

  #claim(reason: ClaimReason, observed: Observations): Promise<void> {
    const { newest, abandonCluster } = observed;
    switch (reason) {
      case "prepared":
        return this.#next!.claimPrepared(newest, memberOf(observed));
      case "adopted":
        return this.#next!.claimAdopted(newest, memberOf(observed));
      case "lostLedger":
        assert(newest === undefined && abandonCluster !== undefined, "only an operator replaces a ledger, and only an empty one");
        this.#monitor.hasReplacedLedger = true;
        return this.#next!.claimExisting(abandonCluster);
    }
  }

  #supersede(identity: Identity): Promise<void> {
    const { host, directory } = this.#context;
    const options = { ...host.node, discovered: { clusterId: identity.clusterId } };
    return directory.supersede(identity, copyError(identity, options, "which has been restarted since").message);
  }

  async #repair(sealed: Generation, identity: Identity): Promise<void> {
    const { clock, log } = this.#context.host;
    const fields = { cluster: sealed.clusterId };
    log({ level: "warn", message: "repairing the sealed backup from this data directory", fields });
    await this.#starter.start(sealed, identity);
    this.#repairedAt = clock.now();
  }

  async #archive(identity: Identity): Promise<void> {
    const { host, directory } = this.#context;
    const fields = { cluster: identity.clusterId, directory: await directory.archive(identity) };
    const { superseded: reason } = identity;
    if (reason === undefined) host.log({ level: "warn", message: "kept the files of a member of an abandoned cluster", fields });
    else {
      const message = "kept the files of a superseded member";
      host.log({ level: "warn", message, fields: { ...fields, reason } }, `${message} in ${fields.directory}: ${reason}`);
    }
  }
}

function memberOf({ identity }: Pick<Observations, "identity">): Identity {
  assert(identity !== undefined, "an action on a member is not chosen for an empty directory");
  return identity;
}

function generationOf({ newest }: Observations): Generation {
  assert(newest !== undefined, "an action on a generation is not chosen for an empty ledger");
  return newest;
}
