/**
 * Remembers the members from which an operator has moved the leadership, so that it stays away during their maintenance. It also
 * stays away after a takeover by whileLeader(), but that member is not in maintenance, and may take the work back.
 *
 * The leader and its followers exchange the latest list, so it outlasts the restart of any member, but not of all at once.
 * An exclusion never costs availability: its member may win an election, and leader-priorities.ts then moves on.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { exclusionsFrame, type Exclusion, type ExclusionsFrame } from "../frames/cluster-frames.ts";

export const LEADER_EXCLUSION_MS = 3_600_000;

export class LeaderExclusions implements PolledComponent {
  readonly #context: NodeContext;
  #list: ExclusionsFrame = { atMs: 0, exclusions: [] };
  #sendAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Records that this leader has begun a transfer on request. That also ends the exclusion of its target. */
  onMove(raft: Raft, to: MemberId, isTakeover: true | undefined): void {
    const atMs = Math.max(raft.leaseClock(), this.#list.atMs + 1);
    const kept = this.#list.exclusions.filter(({ id }) => id !== to && id !== raft.id);
    const added = { id: raft.id, untilMs: atMs + LEADER_EXCLUSION_MS, isTakeover };
    // A takeover neither ends nor extends a maintenance.
    const own = (isTakeover && this.#findMaintenance(raft.id)) ?? added;
    this.#adopt(raft, { atMs, exclusions: [...kept, own] });
    this.#send(raft);
  }

  isInMaintenance(member: MemberId): boolean {
    return this.#findMaintenance(member) !== undefined;
  }

  #findMaintenance(member: MemberId): Exclusion | undefined {
    return this.#list.exclusions.find(({ id, isTakeover }) => id === member && isTakeover === undefined);
  }

  onExclusions(frame: Uint8Array, raft: Raft): void {
    const list = exclusionsFrame.decode(frame);
    if (list !== undefined && list.atMs > this.#list.atMs) this.#adopt(raft, list);
  }

  isIdle(): boolean {
    return this.#list.exclusions.length === 0;
  }

  /** Needs no deadline, because heartbeats cause iterations. */
  poll(raft: Raft, now: number): void {
    if (now < this.#sendAt) return;
    this.#sendAt = now + this.#context.options.electionTimeoutMs;
    const { atMs, exclusions } = this.#list;
    const isMember = (member: MemberId): boolean => raft.configuration.members.some(({ id }) => id === member);
    const current = exclusions.filter(({ id, untilMs }) => untilMs > raft.leaseClock() && isMember(id));
    if (current.length < exclusions.length) this.#adopt(raft, { atMs, exclusions: current });
    this.#send(raft);
  }

  #adopt(raft: Raft, list: ExclusionsFrame): void {
    this.#list = list;
    raft.excludeFromLeadership(list.exclusions.map(({ id }) => id));
  }

  #send(raft: Raft): void {
    const recipients = raft.configuration.members.filter(({ id }) => id !== raft.id && [id, raft.id].includes(raft.leader!));
    for (const { id } of recipients) this.#context.send(id, "urgent", exclusionsFrame.encode(this.#list));
  }
}
