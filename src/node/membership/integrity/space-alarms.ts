/**
 * Tracks which members have full disks, and whether a quorum still has space for writes that grow
 * the data. Without this, a leader with free space of its own would block all writes:
 *
 *   1. The disks of B and C are full. They reserve their remaining log space for deletions and
 *      accept no puts.
 *   2. Leader A has space and proposes a put, which never commits.
 *   3. A deletion follows that put in A's log and never commits either, so no space can be freed.
 *
 * A member notifies all others periodically while its disk is full, and once more when it has space
 * again. Reports expire after FULL_DISK_REPORT_VALID_MS because that last message may be lost. It does the same while
 * its quota rejects writes, so that every member can list all those that are out of space.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { fullDiskFrame, type FullDiskFrame } from "../../frames/cluster-frames.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import { FULL_DISK_REPORT_INTERVAL_MS } from "../../limits.ts";

const FULL_DISK_REPORT_VALID_MS = 4 * FULL_DISK_REPORT_INTERVAL_MS;

/** A member's report about its own space. */
interface SpaceReport extends FullDiskFrame {
  readonly expiresAt: number;
}

export class SpaceAlarms implements PolledComponent {
  readonly #context: NodeContext;
  readonly #reports = new Map<MemberId, SpaceReport>();
  #nextReportAt = 0;
  #hasReported = false;
  /** Whether this member's quota is rejecting writes. Set by Quota. */
  isOverQuota = false;
  /** While no quorum has space, the total file size of one member with a full disk. */
  usedBytes: number | undefined;
  /** Peers that are out of disk space or quota. Replaced with a new array on every change. */
  fullPeers: readonly MemberId[] = [];

  constructor(context: NodeContext) {
    this.#context = context;
  }

  onFullDisk(from: MemberId, frame: Uint8Array, now: number): void {
    const report = fullDiskFrame.decode(frame);
    if (report === undefined) return;
    if (report.shortage === "nothing") this.#reports.delete(from);
    else this.#reports.set(from, { ...report, expiresAt: now + FULL_DISK_REPORT_VALID_MS });
    this.#updatePeers();
  }

  hasFullDisk(id: MemberId): boolean {
    return this.#reports.get(id)?.shortage === "disk";
  }

  #updatePeers(): void {
    const { fullPeers } = this;
    if (fullPeers.length !== this.#reports.size || fullPeers.some((id) => !this.#reports.has(id)))
      this.fullPeers = [...this.#reports.keys()];
  }

  get #isFull(): boolean {
    return this.#context.storage.full || this.isOverQuota;
  }

  /** Returns whether all members have space, as far as this one knows. */
  isIdle(): boolean {
    return !this.#isFull && !this.#hasReported && this.#reports.size === 0 && this.usedBytes === undefined;
  }

  poll(raft: Raft, now: number): void {
    if (this.#isFull ? now >= this.#nextReportAt : this.#hasReported) this.#broadcast(raft, now);
    if (this.#reports.size > 0) this.#checkQuorumSpace(raft, now);
    else this.usedBytes = undefined;
  }

  #broadcast(raft: Raft, now: number): void {
    const { storage, send } = this.#context;
    this.#hasReported = this.#isFull;
    this.#nextReportAt = this.#isFull ? now + FULL_DISK_REPORT_INTERVAL_MS : 0;
    const exhaustedResource = storage.full ? "disk" : this.isOverQuota ? "quota" : "nothing";
    const frame = fullDiskFrame.encode({ shortage: exhaustedResource, usedBytes: storage.diskBytes });
    for (const { id } of raft.configuration.members) if (id !== raft.id) send(id, "urgent", frame);
  }

  #checkQuorumSpace(raft: Raft, now: number): void {
    for (const [id, { expiresAt }] of this.#reports) if (expiresAt <= now) this.#reports.delete(id);
    this.#updatePeers();
    const fullDiskReports = new Map([...this.#reports].filter(([, { shortage }]) => shortage === "disk"));
    // A leader cannot count on members that are unresponsive or waiting for a snapshot, which their
    // disks may have no space for. Only the leader knows which these are.
    const unavailable = new Set(
      raft.progress().flatMap(({ id, active, nextIndex }) => (active && nextIndex >= raft.firstIndex ? [] : [id])),
    );
    const hasSpace = (id: MemberId): boolean =>
      id === raft.id ? !this.#context.storage.full : !fullDiskReports.has(id) && !unavailable.has(id);
    const [first] = fullDiskReports.values();
    this.usedBytes = tallyVotes(raft.configuration, hasSpace) === "won" ? undefined : first?.usedBytes;
  }

  deadline(): number {
    return this.#isFull ? this.#nextReportAt : Number.POSITIVE_INFINITY;
  }
}
