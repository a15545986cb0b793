/**
 * Checks that an attached engine stays on the data that it attached to. If the directory is deleted,
 * replaced or rolled back, its locks, fencing tokens and acknowledged writes mean nothing to the next node.
 */
import { closeSync, fstatSync, openSync, statSync } from "node:fs";
import { join } from "node:path";
import { readMemberIdentity } from "../member/member-identity.ts";
import { EngineError } from "../errors.ts";
import type { ProcessConnection } from "../remote/local/process-connection.ts";
import { IDENTITY_FILE } from "../storage/identity-file.ts";
import { extendLineage, readLineage } from "./lineage.ts";
import { bestEffort } from "../host/best-effort.ts";

/** The checks throw INCOMPATIBLE, or the OS error if they cannot decide. */
export class AttachedData {
  readonly #dataDir: string;
  /** Kept open, so that a new directory cannot get the same inode number. */
  #descriptor: number | undefined;
  #connection: ProcessConnection;
  /** What earlier nodes have reported. */
  #clusterId = "";
  #revision = 0;
  /** The ID of the last node that this engine attached to and that is listed in the lineage file. */
  #listedNodeId: string | undefined;
  readonly #isGuest: boolean;
  readonly #followsRecovery: boolean;

  /** `successor` is undefined for a guest, such as the CLI. A guest creates no files, because it may run as another user. */
  constructor(dataDir: string, connection: ProcessConnection, successor: { readonly followsRecovery: boolean } | undefined) {
    this.#isGuest = successor === undefined;
    this.#followsRecovery = successor?.followsRecovery === true;
    this.#dataDir = dataDir;
    this.#connection = connection;
    this.#listNode();
    // Not every runtime can open a directory on Windows. The other checks remain.
    this.#descriptor = bestEffort(() => openSync(dataDir, "r"));
  }

  checkDirectory(): void {
    if (!exists(this.#dataDir)) throw this.#error("no directory", "the original");
    if (this.#descriptor === undefined) return;
    // On Windows, stat() and fstat() may disagree about the device.
    const current = openSync(this.#dataDir, "r");
    try {
      if (identify(current) !== identify(this.#descriptor)) throw this.#error("another directory", "the original");
    } finally {
      closeSync(current);
    }
  }

  /**
   * Called by the process that takes over, before it starts the node, which would bootstrap a new cluster in an empty directory.
   */
  checkFiles(): void {
    if (!exists(join(this.#dataDir, IDENTITY_FILE.name))) throw this.#error("no data", "a member's files");
    this.#clusterId ||= this.#connection.status.clusterId;
    const identity = readMemberIdentity(this.#dataDir);
    if (identity?.phase === "active") this.#checkCluster(identity.clusterId);
    this.#checkLineage();
  }

  /** Called for each new connection and each status that it reports, before anything relies on them. */
  checkNode(connection: ProcessConnection): void {
    const previous = this.#connection;
    const isNewNode = connection.host.nodeId !== previous.host.nodeId;
    if (isNewNode) this.#checkLineage();
    this.#connection = connection;
    this.#clusterId ||= previous.status.clusterId;
    if (isNewNode) this.#revision = Math.max(this.#revision, previous.revision);
    // Check the revision at which the node caught up. New writes may have raised the current one enough to hide a rollback.
    const { clusterId, caughtUpRevision = Number.POSITIVE_INFINITY } = connection.status;
    // A process that exited may have sealed the cluster while this one was blocked. Its successor has every write.
    const { ancestorId = this.#clusterId } = previous.status;
    if (isNewNode && connection.status.ancestorId === ancestorId) this.#clusterId = clusterId;
    this.#checkCluster(clusterId);
    if (caughtUpRevision < this.#revision) throw this.#error(`revision ${caughtUpRevision}`, `revision ${this.#revision}`);
    if (isNewNode) this.#listNode();
  }

  close(): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor);
    this.#descriptor = undefined;
  }

  #listNode(): void {
    const { nodeId } = this.#connection.host;
    if (!this.#isGuest && extendLineage(this.#dataDir, nodeId)) this.#listedNodeId = nodeId;
  }

  #checkLineage(): void {
    if (this.#listedNodeId !== undefined && !readLineage(this.#dataDir).includes(this.#listedNodeId))
      throw this.#error("an older copy", "the original");
  }

  #checkCluster(clusterId: string): void {
    if (!this.#followsRecovery && clusterId !== "" && this.#clusterId !== "" && clusterId !== this.#clusterId)
      throw this.#error(`cluster ${clusterId}`, `cluster ${this.#clusterId}`);
  }

  #error(found: string, expected: string): EngineError {
    const message =
      `${this.#dataDir} was deleted, replaced or restored while this engine was attached to it ` +
      `(found ${found} instead of ${expected}); open the engine again to use what is there now`;
    return new EngineError("INCOMPATIBLE", message, { resource: "attached data", found, supported: expected });
  }
}

const exists = (path: string): boolean => statSync(path, { throwIfNoEntry: false }) !== undefined;

function identify(descriptor: number): string {
  const { dev, ino } = fstatSync(descriptor, { bigint: true });
  return `${dev}:${ino}`;
}
