/**
 * Checks that a cluster is bootstrapped only once:
 *
 *   - A member becomes active, and may vote, only through a bootstrap that was on the disk of every
 *     member that it lists.
 *   - Each bootstrap has a unique ID.
 *   - All active members have the same bootstrap.
 *   - A node has joined only if the configuration that includes it is committed.
 *   - An inactive member sends no Raft messages.
 */
import type { Configuration } from "../../../src/core/raft/configuration.ts";
import type { Message } from "../../../src/core/raft/message.ts";
import type { Identity } from "../../../src/node/context/node-context.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class SingleBootstrap implements Invariant {
  /** For each bootstrap, the members whose disks have held it. */
  readonly #holders = new Map<string, Set<string>>();
  /** The bootstrap through which each member is active. */
  readonly #active = new Map<string, string>();
  /** What each initial member's log starts with. */
  readonly #logStarts = new Map<string, { readonly index: number; readonly disks: string }>();
  /** The highest index that any member knows to be committed. */
  #commitIndex = 0;
  /** The bootstrap under which leaders were elected. */
  #leaderBootstrap: string | undefined;

  /** The disks listed in each cluster's bootstrap. */
  readonly #disks = new Map<string, string>();

  onIdentity(member: MemberView, { clusterId, initialBase, phase, joinedIndex }: Identity): void {
    if (initialBase === undefined) return;
    if (joinedIndex !== undefined) {
      // A member that joined participates under the bootstrap of the members that admitted it.
      const [activeBootstrap] = this.#active.values();
      if (activeBootstrap === undefined)
        throw new CheckFailure("single bootstrap", `${member.name} joined while no member is active`);
      if (joinedIndex > this.#commitIndex)
        throw new CheckFailure(
          "single bootstrap",
          `${member.name} joined at entry ${joinedIndex}, but the commit index is ${this.#commitIndex}`,
        );
      if (!activeBootstrap.startsWith(clusterId))
        throw new CheckFailure(
          "single bootstrap",
          `${member.name} joined ${clusterId}, but the other members belong to ${activeBootstrap}`,
        );
      this.#active.set(member.id, activeBootstrap);
      return;
    }
    const { members } = initialBase.configuration;
    const disks = formatDisks(initialBase.configuration);
    const knownDisks = this.#disks.get(clusterId) ?? disks;
    if (knownDisks !== disks)
      throw new CheckFailure("single bootstrap", `cluster ID ${clusterId} was assigned to both ${knownDisks} and ${disks}`);
    this.#disks.set(clusterId, disks);
    const name = `${clusterId} of ${disks}`;
    const holders = this.#holders.get(name) ?? new Set<string>();
    this.#holders.set(name, holders);
    holders.add(member.id);
    if (phase !== "active" || this.#active.get(member.id) === name) return;
    const missing = members.filter(({ id }) => !holders.has(id));
    if (missing.length > 0)
      throw new CheckFailure(
        "single bootstrap",
        `${member.name} is active, but the bootstrap never reached the disk of ${missing[0]?.name}`,
      );
    for (const [other, activeBootstrap] of this.#active) {
      if (other !== member.id && activeBootstrap !== name)
        throw new CheckFailure(
          "single bootstrap",
          `${member.name} is active under bootstrap ${name}, but ${other} under ${activeBootstrap}`,
        );
    }
    this.#active.set(member.id, name);
    this.#logStarts.set(member.id, { index: initialBase.lastIncludedIndex, disks });
  }

  onCommit(_member: MemberView, { commitIndex }: RaftView): void {
    this.#commitIndex = Math.max(this.#commitIndex, commitIndex);
  }

  onWiped(member: MemberView): void {
    this.#active.delete(member.id);
  }

  onSend(member: MemberView, message: Message): void {
    if (!this.#active.has(member.id))
      throw new CheckFailure("single bootstrap", `${member.name} sent ${message.kind} while inactive`);
  }

  onRole(member: MemberView, raft: RaftView): void {
    const bootstrap = this.#active.get(member.id);
    if (bootstrap === undefined) throw new CheckFailure("single bootstrap", `${member.name} participates in Raft while inactive`);
    const logStart = this.#logStarts.get(member.id);
    const disks = formatDisks(raft.configuration);
    if (logStart?.index === raft.lastIndex && logStart.disks !== disks)
      throw new CheckFailure(
        "single bootstrap",
        `the log of ${member.name} starts with ${disks}, but its bootstrap lists ${logStart.disks}`,
      );
    if (raft.role !== "leader") return;
    this.#leaderBootstrap ??= bootstrap;
    if (this.#leaderBootstrap !== bootstrap)
      throw new CheckFailure(
        "single bootstrap",
        `the leader of term ${raft.term} has bootstrap ${bootstrap}, but earlier leaders had ${this.#leaderBootstrap}`,
      );
  }
}

function formatDisks({ members }: Configuration): string {
  return members.map(({ id, incarnation }) => `${id}:${incarnation}`).join(" ");
}
