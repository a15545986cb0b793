/**
 * Turns a node without a log into a member, by bootstrapping a cluster with others (founding.ts) or
 * joining one (joining.ts). A node that lost its disk tries both until one succeeds.
 */
import { assert } from "../../core/assert.ts";
import type { RecoveredLog } from "../../core/raft/ready.ts";
import { asEngineError, EngineError } from "../../errors.ts";
import type { Identity, NodeContext } from "../context/node-context.ts";
import type { NodePart } from "../context/node-part.ts";
import { decodeFoundingQuestion, encodeFoundingAnswer } from "../frames/founding-frames.ts";
import type { Corruption } from "./corrupt-member.ts";
import type { FoundingReport } from "./founding-report.ts";
import { answerWaiting, Founding } from "./founding.ts";
import { encodeIdentity } from "./identity.ts";
import { Joiner } from "./joining.ts";
import type { LinkProblems } from "./link-problems.ts";
import type { LostDisks } from "./lost-disks.ts";
import { foundLog } from "./recovery.ts";

export interface EnrolmentParts {
  readonly report: FoundingReport;
  readonly links: LinkProblems;
  readonly lostDisks: LostDisks;
  /** Why the data directory could not be recovered, if this node is replacing its member. */
  readonly corruption: Corruption | undefined;
  /** Called when a bootstrap step has been persisted. */
  onSaved(identity: Identity): void;
  /** Called once, when the node is a member and has its log. */
  onActive(identity: Identity, log: RecoveredLog): void;
}

/** One per node. */
export class Enrolment implements NodePart {
  readonly #context: NodeContext;
  readonly #parts: EnrolmentParts;
  #founding: Founding | undefined;
  #joiner: Joiner | undefined;

  constructor(context: NodeContext, parts: EnrolmentParts) {
    this.#context = context;
    this.#parts = parts;
  }

  start(): void {
    assert(this.#context.identity.phase !== "active", "an active member neither bootstraps nor joins");
    if (this.#context.identity.phase === "joining") this.#startJoining();
    else this.#startFounding();
  }

  stop(): void {
    this.#founding?.close();
    this.#founding = undefined;
    this.#joiner?.close();
    this.#parts.report.end();
  }

  /** Called when a member of a cluster dials this node before it has a cluster. */
  onCalled(name: string): void {
    this.#founding?.onCalled(name);
  }

  /** Responds to a node that is waiting to bootstrap. Returns undefined for any other request. */
  answer(question: Uint8Array): Uint8Array | undefined {
    const asked = decodeFoundingQuestion(question);
    if (asked === undefined) return undefined;
    return encodeFoundingAnswer(this.#founding?.answer(asked) ?? answerWaiting(this.#context, this.#parts.lostDisks, asked));
  }

  /**
   * Reports that this member has bootstrapped a single-node cluster. That is rarely intended if it
   * listens for peers but was given no bootstrap list.
   */
  reportAlone(): void {
    if (this.#context.options.peer === undefined || this.#context.options.bootstrap !== undefined)
      return this.#parts.report.onFounded();
    const { name, clusterId: cluster } = this.#context.identity;
    const message = "bootstrapped a single-node cluster, because `peer` was set without `bootstrap`";
    this.#context.post({ kind: "log", level: "warn", message, fields: { name, cluster } });
  }

  #startFounding(): void {
    const { clock } = this.#context.environment;
    let founded: RecoveredLog | undefined;
    this.#founding = new Founding({
      identity: this.#context.identity,
      clock,
      random: this.#context.environment.random,
      electionTimeoutMs: this.#context.options.electionTimeoutMs,
      bootstrapToken: this.#context.options.bootstrapToken,
      ask: (member, question, onAnswer) => {
        this.#context.transport?.ask?.(member.address, question).then(
          (answer) =>
            this.#context.later(() => {
              this.#parts.links.onUp(member.name);
              onAnswer(answer, "");
            }),
          (error: Error) =>
            this.#context.later(() => {
              this.#parts.links.onProblem(member.name, error.message);
              onAnswer(undefined, error.message);
            }),
        );
      },
      save: async (identity) => {
        // Create the log first, because an active member without a log is treated as having lost
        // it.
        if (identity.phase === "active") founded = await foundLog(this.#context.storage, identity);
        await this.#context.storage.saveIdentity(encodeIdentity(identity));
        this.#parts.onSaved(identity);
      },
      onActive: (identity) => {
        this.#founding = undefined;
        this.#joiner?.close();
        this.#parts.report.end();
        if (this.#context.phase !== "open" || founded === undefined) return;
        this.#parts.onActive(identity, founded);
        this.#parts.report.onFounded();
      },
      onOther: (name, reason) => this.#parts.report.onOtherCluster(name, reason),
      onRefused: (name, reason) => this.#parts.report.onLost(name, reason),
      onLost: (reason) => this.#onLostDisk(reason),
      onFailed: (error) => this.#context.fail(error),
    });
    this.#parts.report.begin(() => this.#founding?.waitsFor() ?? "");
  }

  /** Called when the other members' cluster knows this one with a different data directory. */
  #onLostDisk(reason: string): void {
    const { incarnation, restored } = this.#context.identity;
    if (this.#context.options.replacesLostDisk && restored === undefined) return this.#rejoin();
    const advice =
      restored === undefined
        ? `Voting with an empty disk could lose acknowledged writes. Restore the old data directory, or set ifWiped: "replace" to rejoin with an empty one`
        : `The backup was restored for a cluster that has already started. Use an empty directory, and set ifWiped: "replace"`;
    this.#context.fail(
      new EngineError("INCOMPATIBLE", `a majority of members rejected this member: ${reason}. ${advice}`, {
        what: "incarnation",
        found: incarnation,
        supported: "the incarnation that the cluster has recorded",
      }),
    );
  }

  /**
   * Replaces this member, whose disk was lost, by joining as a new one (joining.ts). It keeps
   * taking part in bootstrap meanwhile, so a new cluster forms if all other disks are lost too.
   */
  #rejoin(): void {
    if (this.#context.phase !== "open" || this.#joiner !== undefined) return;
    this.#parts.report.end();
    const { name, memberId } = this.#context.identity;
    const message = "this member's disk was lost; rejoining the cluster as a new member";
    this.#context.post({ kind: "log", level: "warn", message, fields: { name, member: memberId } });
    this.#startJoining();
  }

  #startJoining(): void {
    assert(this.#joiner === undefined, "a node makes one attempt to join at a time");
    if (this.#context.identity.removedFrom !== undefined) {
      const message =
        "this member was removed from the cluster; rejoining as a new member and keeping the old files in the data directory";
      this.#context.post({ kind: "log", level: "warn", message, fields: { name: this.#context.identity.name } });
    }
    const { corruption } = this.#parts;
    if (corruption !== undefined) {
      const message =
        "the data directory is corrupt; its files stay in place until a quorum of the other members admits a replacement";
      const fields = { name: this.#context.identity.name, reason: corruption.message };
      this.#context.post({ kind: "log", level: "error", message, fields });
    }
    this.#joiner = new Joiner(this.#context, ({ clusterId, id, index, founding }) => {
      // The pending write may activate this member in a new cluster. If not, the others reject it
      // again and it rejoins.
      if (this.#founding?.isSaving === true) {
        this.#joiner = undefined;
        return;
      }
      this.#founding?.close();
      this.#founding = undefined;
      const { removedFrom: _, ...joining } = this.#context.identity;
      const identity: Identity = {
        ...joining,
        bootstrap: undefined,
        clusterId,
        memberId: id,
        joinedIndex: index,
        founding,
        phase: "active",
      };
      // An active member must have a log, so create the log first.
      const begin = async (): Promise<void> => {
        if (corruption !== undefined) await this.#setAside();
        const log = await foundLog(this.#context.storage, identity);
        await this.#context.storage.saveIdentity(encodeIdentity(identity));
        if (this.#context.phase === "open") this.#parts.onActive(identity, log);
      };
      begin().catch((error: unknown) => this.#context.fail(asEngineError(error)));
    });
  }

  async #setAside(): Promise<void> {
    const { storage, identity, post } = this.#context;
    const subdirectory = `corrupt-${identity.memberId}`;
    await storage.setAside!(subdirectory, encodeIdentity(identity));
    const message = "moved the corrupt files to a subdirectory of the data directory; recovering from the other members";
    post({ kind: "log", level: "warn", message, fields: { name: identity.name, subdirectory } });
  }
}
