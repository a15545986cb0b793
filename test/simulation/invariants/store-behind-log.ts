/** @guarantee identical-members */
/**
 * A member's record store never holds the result of an entry that is not durable in the member's
 * own log. After a crash, a store ahead of its log would hold state that the cluster may still
 * overwrite.
 */
import type { SnapshotMeta } from "../../../src/core/raft/message.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView } from "./invariant.ts";

export class StoreBehindLog implements Invariant {
  onStored(member: MemberView, { lastIncludedIndex: index, lastIncludedTerm: term }: SnapshotMeta): void {
    const { durable } = member.log;
    if (index <= durable.baseIndex || durable.has(index, term)) return;
    throw new CheckFailure(
      "store behind log",
      `${member.name} stored the state after index ${index} of term ${term}, ` +
        `but its last durable entry is ${durable.lastIndex} of term ${durable.termAt(durable.lastIndex)}`,
    );
  }
}
