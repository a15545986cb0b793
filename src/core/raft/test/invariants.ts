/**
 * Checks the Raft safety properties (figure 3) across a TestCluster after each iteration.
 * Durability is determined from the contents of the test disks.
 */
import { assert } from "../../assert.ts";
import type { MemberId } from "../configuration.ts";
import type { Entry } from "../entry.ts";
import { type TestCluster, type TestMember, letterOf } from "./cluster.ts";

interface CommittedEntry {
  readonly term: number;
  /** Later than `term` if another leader committed it. */
  readonly commitTerm: number;
  readonly record: Uint8Array | undefined;
}

export class Invariants {
  readonly #cluster: TestCluster;
  readonly #leaderByTerm: Map<number, MemberId> = new Map();
  /** The last observed entry of each leader's log, by term. */
  readonly #leaderLog: Map<number, { readonly lastIndex: number; readonly lastTerm: number }> = new Map();
  /** The entries that any member has reported as committed, by index. */
  readonly #committed: CommittedEntry[] = [];
  readonly #commitIndex: Map<MemberId, number> = new Map();
  /** Number of iterations in which a member correctly held a leader lease. */
  leases = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
    cluster.onIteration = (member) => this.check(member);
  }

  get committedIndex(): number {
    return this.#committed.length === 0 ? 0 : this.#committed.length - 1;
  }

  check(member: TestMember): void {
    if (!member.isUp) return;
    this.#checkElectionSafety(member);
    this.#checkLeaderAppendOnly(member);
    this.#checkStateMachineSafety(member);
    this.#checkLeaderLease(member);
  }

  /**
   * Election Safety: a term has at most one leader (Raft 5.2). Leader Completeness: a new leader
   * has every entry that was committed in an earlier term (Raft 5.4.3).
   */
  #checkElectionSafety({ raft, letter }: TestMember): void {
    if (raft.role !== "leader") return;
    const knownLeader = this.#leaderByTerm.get(raft.term);
    assert(
      knownLeader === undefined || knownLeader === raft.id,
      `Election Safety: ${letter} and ${letterOf(knownLeader ?? "")} lead term ${raft.term}`,
    );
    if (knownLeader !== undefined) return;
    this.#leaderByTerm.set(raft.term, raft.id);
    for (let index = Math.max(1, raft.firstIndex); index < this.#committed.length; index++) {
      const committed = this.#committed[index];
      if (committed === undefined || committed.commitTerm > raft.term) continue;
      assert(
        raft.termAt(index) === committed.term,
        `Leader Completeness: ${letter}, leader of ${raft.term}, lacks ${index}/${committed.term}`,
      );
    }
  }

  /** Leader Append-Only: a leader never overwrites or deletes entries in its log (Raft 5.3). */
  #checkLeaderAppendOnly({ raft, letter }: TestMember): void {
    if (raft.role !== "leader") return;
    const before = this.#leaderLog.get(raft.term);
    if (before !== undefined) {
      assert(raft.lastIndex >= before.lastIndex, `Leader Append-Only: the log of ${letter} shrank`);
      const isPreserved = before.lastIndex < raft.firstIndex || raft.termAt(before.lastIndex) === before.lastTerm;
      assert(isPreserved, `Leader Append-Only: ${letter} replaced ${before.lastIndex}`);
    }
    this.#leaderLog.set(raft.term, { lastIndex: raft.lastIndex, lastTerm: raft.termAt(raft.lastIndex)! });
  }

  /**
   * State Machine Safety: no two members commit different entries at one index (Raft 5.4.3). Every
   * committed entry is on the disks of a quorum.
   */
  #checkStateMachineSafety({ raft, letter }: TestMember): void {
    const before = this.#commitIndex.get(raft.id) ?? 0;
    this.#commitIndex.set(raft.id, raft.commitIndex);
    for (let index = Math.max(raft.firstIndex, Math.min(before, raft.commitIndex) + 1); index <= raft.commitIndex; index++) {
      const term = raft.termAt(index);
      assert(term !== undefined, `${letter} knows the term of ${index}`);
      const record = raft.entries(index, index, 1)[0]?.record;
      const committed = this.#committed[index];
      if (committed === undefined) {
        this.#committed[index] = { term, commitTerm: raft.term, record };
        this.#checkDurableOnQuorum(index, term, raft.id);
        continue;
      }
      assert(
        committed.term === term,
        `State Machine Safety: ${letter} commits ${index}/${term}, another committed ${index}/${committed.term}`,
      );
      if (record === undefined) continue;
      assert(
        committed.record === undefined || bytesEqual(committed.record, record),
        `State Machine Safety: ${letter} has different bytes at ${index}`,
      );
    }
  }

  /**
   * Checks that a committed entry is on the disks of a quorum, as defined by the configuration of
   * the first member to commit it.
   */
  #checkDurableOnQuorum(index: number, term: number, committer: MemberId): void {
    const { configuration } = this.#cluster.member(letterOf(committer)).raft;
    for (const half of [configuration.incoming, configuration.outgoing]) {
      if (half.length === 0) continue;
      const holders = half.filter((id) => {
        const disk = this.#cluster.members.get(letterOf(id))?.disk;
        return disk !== undefined && (disk.base.lastIncludedIndex >= index || disk.termAt(index) === term);
      });
      assert(
        holders.length * 2 > half.length,
        `${index}/${term} is committed but persisted only on ${holders.map(letterOf).join("")}`,
      );
    }
  }

  /**
   * Checks that a member that may serve lease reads knows every entry that any member has
   * committed.
   */
  #checkLeaderLease({ raft, letter, now }: TestMember): void {
    if (raft.leaseUntil() <= now) return;
    this.leases++;
    assert(
      raft.readIndex >= this.committedIndex,
      `${letter} has a leader lease at ${raft.readIndex} while ${this.committedIndex} is committed`,
    );
  }

  /**
   * Log Matching: if two logs have an entry with the same index and term, they are identical up to
   * that entry (Raft 5.3). This check is slow, so it runs once at the end.
   */
  checkLogMatching(): void {
    const members = [...this.#cluster.members.values()];
    for (const a of members) {
      for (const b of members) {
        if (a.letter >= b.letter) continue;
        let prefixMatches = true;
        const first = Math.max(a.disk.firstIndex, b.disk.firstIndex);
        for (let index = first; index <= Math.min(a.disk.lastIndex, b.disk.lastIndex); index++) {
          const [entryA, entryB] = [entryAt(a, index), entryAt(b, index)];
          const sameTerm = entryA.term === entryB.term;
          assert(prefixMatches || !sameTerm, `Log Matching: ${a.letter} and ${b.letter} agree at ${index} but not before`);
          assert(
            !sameTerm || bytesEqual(entryA.record, entryB.record),
            `Log Matching: ${a.letter} and ${b.letter} have different bytes at ${index}`,
          );
          prefixMatches = prefixMatches && sameTerm;
        }
      }
    }
  }
}

function entryAt(member: TestMember, index: number): Entry {
  return member.disk.entries[index - member.disk.firstIndex] as Entry;
}

function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.byteLength === b.byteLength && a.every((byte, i) => byte === b[i]);
}
