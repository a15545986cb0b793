/** What the parts of a replica's startup share. Time, randomness and I/O come from the host, which a test can simulate. */
import { throwIfCallAborted } from "../../client/calls/client-context.ts";
import type { RunningNode } from "../../member/running-node.ts";
import { EngineError, spellerOf, type Spell } from "../../errors.ts";
import { isDialOnly, type NodeOptions } from "../../node/context/node-options.ts";
import type { Ledger } from "../ledger/ledger.ts";
import { StoreVerifier } from "../ledger/store-verifier.ts";
import type { ReplicaContext } from "../running/replica.ts";
import { describeLonePrefix } from "./operator-advice.ts";
import type { PredecessorReader, PredecessorReaderOptions } from "./predecessor-reader.ts";
import { ReplicaDirectory, type InitialMember, type ReplicaDisk } from "./replica-directory.ts";
import { describeBootstrap, WaitReporter, type WaitReporterHost } from "./wait-reporter.ts";
import { isBucketMisconfigured, waitOnFailure } from "./wait.ts";

export interface DiscoveryHost extends WaitReporterHost, Pick<PredecessorReaderOptions, "random"> {
  readonly backup: (PredecessorReaderOptions["backup"] & ReplicaContext["backup"]) | undefined;
  /** Undefined with DNS and no backup. */
  readonly ledger: Ledger | undefined;
  readonly disk: ReplicaDisk;
  /** Opens a node on the disk, with its backup. */
  open(node: NodeOptions): Promise<RunningNode>;
  /** Sends a request to a peer, whether or not a node is running. */
  sendRequest(address: string, request: Uint8Array): Promise<Uint8Array>;
}

export class StartupContext {
  readonly host: DiscoveryHost;
  readonly spell: Spell;
  readonly waits: WaitReporter;
  readonly directory: ReplicaDirectory;
  /** Undefined without a ledger. */
  readonly store: StoreVerifier | undefined;
  /** The record of this replica in a cluster that it prepares. */
  readonly self: InitialMember;
  /** Whether this process has sent a claim or run a node, so that a cluster may depend on it. */
  mayHaveCluster = false;
  /** The longest that this process has taken to prepare a cluster, or to start one that it has claimed. */
  slowestStartMs = 0;

  constructor(host: DiscoveryHost) {
    const { node, discovery, disk, ledger } = host;
    this.host = host;
    this.spell = spellerOf(node);
    this.waits = new WaitReporter(
      host,
      describeBootstrap(discovery, disk.path),
      describeLonePrefix(ledger?.url, host.backup?.bucket.url),
    );
    this.directory = new ReplicaDirectory(disk, host.random);
    this.store = ledger && new StoreVerifier({ ...host, bucket: ledger.bucket });
    const name = node.name || node.defaultName;
    const needsClusterLease = discovery.recoversAutomatically || (host.backup?.synchronousForMs ?? 0) > 0;
    this.self = { name, peerAddress: node.peer!.advertise, needsClusterLease };
  }

  throwIfAborted(): void {
    throwIfCallAborted(this.host.discovery.signal);
  }

  /** Called when such a step has ended. */
  recordStart(startedAt: number): void {
    this.slowestStartMs = Math.max(this.slowestStartMs, this.host.clock.now() - startedAt);
  }

  hasBootstrapRequest(): boolean {
    return !isDialOnly(this.host.node) && this.directory.hasBootstrapRequest();
  }

  /** Like waitOnFailure(), but rejects what only other settings can fix, unless a cluster may depend on this process by now. */
  waitUnlessMisconfigured<T>(request: Promise<T>): Promise<T> {
    return request.catch((error: unknown) => {
      const hasWorked = this.mayHaveCluster || this.host.discovery.isRejoining === true;
      if (EngineError.is(error, "ABORTED") || (!hasWorked && isBucketMisconfigured(error))) throw error;
      return waitOnFailure(request);
    });
  }

  async loadPredecessorReader(ledger: Ledger, epoch?: string): Promise<PredecessorReader> {
    const { backup, clock, random, discovery } = this.host;
    const module = await import("./predecessor-reader.ts");
    return new module.PredecessorReader({ ledger, epoch, backup, clock, random, signal: discovery.signal });
  }

  /** Uploads what the directory of a fenced cluster's member has beyond the backup. No node may have it open. */
  async offerCopy(ledger: Ledger): Promise<void> {
    const { backup, disk, clock, random, log } = this.host;
    if (backup === undefined) return;
    const { uploadSurvivingCopy } = await import("./surviving-copy.ts");
    const revision = await uploadSurvivingCopy({ ledger, backup, disk, clock, random });
    if (revision !== undefined)
      log({ level: "warn", message: "uploaded this replica's copy for the next cluster", fields: { revision } });
  }
}
