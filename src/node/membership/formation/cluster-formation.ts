/**
 * Turns a node without a log into a member, by bootstrapping a cluster with others (bootstrap.ts) or
 * joining one (join-requests.ts). A node that lost its disk tries both until one succeeds.
 */
import { assert } from "../../../core/assert.ts";
import type { RecoveredLog } from "../../../core/raft/ready.ts";
import { fromWire, asEngineError, incompatibleError, spellerOf } from "../../../errors.ts";
import type { Identity, NodeContext } from "../../context/node-context.ts";
import type { NodeComponent } from "../../context/node-component.ts";
import { decodeBootstrapRequest, encodeBootstrapResponse } from "../../frames/bootstrap-frames.ts";
import type { Corruption } from "../identity/corrupt-member.ts";
import type { BootstrapLogger } from "./bootstrap-logger.ts";
import { respondToBootstrapRequest, ClusterBootstrap } from "./bootstrap.ts";
import { encodeIdentity } from "../identity/identity.ts";
import { Joiner, type JoinedResponse } from "./joiner.ts";
import type { PeerProblems } from "../peer-problems.ts";
import type { LostDisks } from "./lost-disks.ts";
import { createInitialLog } from "../identity/member-recovery.ts";
import { raiseRestoredState } from "../identity/start-revision.ts";
import { problemOf, type ConnectionProblem } from "../../../transport/connection-problem.ts";

export interface ClusterFormationOptions {
  readonly logger: BootstrapLogger;
  readonly peerProblems: PeerProblems;
  readonly lostDisks: LostDisks;
  /** Why the data directory could not be recovered, if this node is replacing its member. */
  readonly corruption: Corruption | undefined;
  /** Called when a bootstrap step has been persisted. */
  onSaved(identity: Identity): void;
  /** Called once, when the node is a member and has its log. */
  onActive(identity: Identity, log: RecoveredLog): void;
}

export class ClusterFormation implements NodeComponent {
  readonly #context: NodeContext;
  readonly #options: ClusterFormationOptions;
  #bootstrap: ClusterBootstrap | undefined;
  #joiner: Joiner | undefined;

  constructor(context: NodeContext, options: ClusterFormationOptions) {
    this.#context = context;
    this.#options = options;
  }

  start(): void {
    assert(this.#context.identity.phase !== "active", "an active member neither bootstraps nor joins");
    if (this.#context.identity.phase === "joining") this.#startJoining();
    else this.#startBootstrap();
  }

  stop(): void {
    this.#bootstrap?.close();
    this.#bootstrap = undefined;
    this.#joiner?.close();
    this.#options.logger.stop();
  }

  /** Called when a member of a cluster dials this node before it has a cluster. */
  onDialed(name: string): void {
    this.#bootstrap?.onDialed(name);
  }

  /** Responds to a node that is waiting to bootstrap. Returns undefined for any other request. */
  handleRequest(bytes: Uint8Array): Uint8Array | undefined {
    const request = decodeBootstrapRequest(bytes);
    if (request === undefined) return undefined;
    return encodeBootstrapResponse(
      this.#bootstrap?.handleRequest(request) ?? respondToBootstrapRequest(this.#context, this.#options.lostDisks, request),
    );
  }

  /**
   * Reports that this member has bootstrapped a single-node cluster. That is rarely intended if it
   * listens for peers but was given no bootstrap list.
   */
  logSingleNodeBootstrap(): void {
    if (this.#context.options.peer === undefined || this.#context.options.bootstrap !== undefined)
      return this.#options.logger.onBootstrapped();
    const { name, clusterId: cluster } = this.#context.identity;
    const spell = spellerOf(this.#context.options);
    const message = `bootstrapped a single-node cluster, because ${spell("bootstrap")} lists no other member`;
    this.#context.log("warn", message, { name, cluster });
  }

  #startBootstrap(): void {
    const { environment, options, storage, defer } = this.#context;
    const { logger, peerProblems } = this.#options;
    let initialLog: RecoveredLog | undefined;
    this.#bootstrap = new ClusterBootstrap({
      identity: this.#context.identity,
      clock: environment.clock,
      random: environment.random,
      electionTimeoutMs: options.electionTimeoutMs,
      bootstrapToken: options.bootstrapToken,
      emptyClusterError: options.bootstrapError && fromWire(options.bootstrapError),
      logger,
      sendRequest: ({ name, address }, request, onResponse) => {
        const onFulfilled = (response: Uint8Array): void => {
          peerProblems.onUp(name);
          onResponse(response, "");
        };
        const onFailed = (problem: ConnectionProblem): void => {
          peerProblems.onProblem(name, problem);
          onResponse(undefined, problem.message);
        };
        this.#context.transport?.sendRequest?.(address, request).then(
          (response) => defer(() => onFulfilled(response)),
          (error: unknown) => defer(() => onFailed(problemOf(error))),
        );
      },
      save: async (identity) => {
        // Create the log first, because an active member without a log is treated as having lost
        // it.
        if (identity.phase === "active") {
          await raiseRestoredState(this.#context, identity);
          initialLog = await createInitialLog(storage, identity);
        }
        await storage.saveIdentity(encodeIdentity(identity));
        this.#options.onSaved(identity);
      },
      onActive: (identity) => {
        this.#bootstrap = undefined;
        this.#joiner?.close();
        logger.stop();
        if (this.#context.phase !== "open" || initialLog === undefined) return;
        this.#options.onActive(identity, initialLog);
        logger.onBootstrapped();
      },
      onLost: (reason) => this.#onLostDisk(reason),
      onFailed: (error) => this.#context.fail(error),
    });
    logger.start(() => this.#bootstrap?.waitsFor() ?? "");
  }

  /** Called when the other members' cluster knows this one with a different data directory. */
  #onLostDisk(reason: string): void {
    const { incarnation, restored } = this.#context.identity;
    if (this.#context.options.replacesLostDisk && restored === undefined) return this.#rejoin();
    const replace = spellerOf(this.#context.options)("ifWiped", "replace");
    const advice =
      restored === undefined
        ? `Voting with an empty disk could lose acknowledged writes. ` +
          `Restore the old data directory, or set ${replace} to rejoin with an empty one`
        : `The backup was restored for a cluster that has already started. Use an empty directory, and set ${replace}`;
    const message = `a majority of members rejected this member: ${reason}. ${advice}`;
    this.#context.fail(incompatibleError(message, "incarnation", incarnation, "the incarnation that the cluster has recorded"));
  }

  /**
   * Replaces this member, whose disk was lost, by joining as a new one (join-requests.ts). It keeps
   * taking part in bootstrap meanwhile, so a new cluster forms if all other disks are lost too.
   */
  #rejoin(): void {
    if (this.#context.phase !== "open" || this.#joiner !== undefined) return;
    this.#options.logger.stop();
    const { name, memberId } = this.#context.identity;
    /**
     * @message this member's disk was lost
     * @message the data directory is corrupt
     * @message moved the corrupt files to a subdirectory
     * The member is fetching the data again from the others. Keep them running until it is ready, and check its disk.
     */
    const message = "this member's disk was lost; rejoining the cluster as a new member";
    this.#context.log("warn", message, { name, member: memberId });
    this.#startJoining();
  }

  #startJoining(): void {
    assert(this.#joiner === undefined, "a node makes one attempt to join at a time");
    if (this.#context.identity.removedFrom !== undefined) {
      const message =
        "this member was removed from the cluster; rejoining as a new member and keeping the old files in the data directory";
      this.#context.log("warn", message, { name: this.#context.identity.name });
    }
    const { corruption } = this.#options;
    if (corruption !== undefined) {
      const message =
        "the data directory is corrupt; its files stay in place until a quorum of the other members admits a replacement";
      const fields = { name: this.#context.identity.name, reason: corruption.message };
      this.#context.log("error", message, fields);
    }
    this.#joiner = new Joiner(this.#context, this.#options.peerProblems, (response) => this.#onJoined(response));
  }

  #onJoined({ clusterId, id, index, initialBase }: JoinedResponse): void {
    // The pending write may activate this member in a new cluster. If not, the others reject it again and it rejoins.
    if (this.#bootstrap?.isSaving === true) {
      this.#joiner = undefined;
      return;
    }
    this.#bootstrap?.close();
    this.#bootstrap = undefined;
    const { removedFrom: _, ...joining } = this.#context.identity;
    assert(joining.phase !== "active", "a data directory becomes a member of one cluster");
    const identity: Identity = {
      ...joining,
      bootstrap: undefined,
      clusterId,
      memberId: id,
      // The leader changes a name that is taken.
      name: initialBase.configuration.members.find((member) => member.id === id)?.name ?? joining.name,
      joinedIndex: index,
      initialBase,
      phase: "active",
    };
    this.#activateJoined(identity).catch((error: unknown) => this.#context.fail(asEngineError(error)));
  }

  /** An active member must have a log, so the log is created first. */
  async #activateJoined(identity: Identity): Promise<void> {
    if (this.#options.corruption !== undefined) await this.#quarantineFiles();
    const { storage } = this.#context;
    const log = await createInitialLog(storage, identity);
    await storage.saveIdentity(encodeIdentity(identity));
    if (this.#context.phase === "open") this.#options.onActive(identity, log);
  }

  async #quarantineFiles(): Promise<void> {
    const { storage, identity, log } = this.#context;
    const subdirectory = `corrupt-${identity.memberId}`;
    await storage.archiveCorrupt!(subdirectory, encodeIdentity(identity));
    await storage.recordOrigin?.();
    const message = "moved the corrupt files to a subdirectory of the data directory; recovering from the other members";
    log("warn", message, { name: identity.name, subdirectory });
  }
}
