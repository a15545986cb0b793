/**
 * A snapshot carries the configuration as of its last index, joint or not, rather than the latest
 * one (Raft 7).
 */
import type { Configuration } from "../../../src/core/raft/configuration.ts";
import type { SnapshotMeta } from "../../../src/core/raft/message.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView } from "./invariant.ts";

export class SnapshotConfiguration implements Invariant {
  readonly #known = new Map<number, string>();

  onSnapshot(member: MemberView, meta: SnapshotMeta, resetLog: boolean): void {
    const { lastIncludedIndex: index, configuration } = meta;
    const actual = describe(configuration);
    // A snapshot from the leader is not in this member's own log.
    const effective = resetLog ? undefined : member.log.configurations.filter((item) => item.index <= index).at(-1);
    const expected = effective === undefined ? (this.#known.get(index) ?? actual) : describe(effective.configuration);
    this.#known.set(index, expected);
    if (actual !== expected)
      throw new CheckFailure(
        "snapshot configuration",
        `${member.name} took a snapshot at index ${index} with configuration ${actual}, expected ${expected}`,
      );
  }
}

function describe({ incoming, outgoing, learners, learnersNext }: Configuration): string {
  return JSON.stringify({ incoming, outgoing, learners, learnersNext });
}
