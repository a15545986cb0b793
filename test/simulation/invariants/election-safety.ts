/** Election Safety (Raft 5.2): there is at most one leader in a term. */
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class ElectionSafety implements Invariant {
  /** The leader of each term as `name#boot`, in the order of their elections. */
  readonly leaders: Map<number, string> = new Map();

  onRole(member: MemberView, raft: RaftView): void {
    if (raft.role !== "leader") return;
    const leader = `${member.name}#${member.boot}`;
    const other = this.leaders.get(raft.term) ?? leader;
    if (other !== leader) throw new CheckFailure("election safety", `term ${raft.term} has two leaders, ${other} and ${leader}`);
    this.leaders.set(raft.term, leader);
  }
}
