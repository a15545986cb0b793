/** @guarantee linearizability */
/**
 * The index that a leader returns to a follower covers everything that any member had committed when the follower asked, and is
 * itself committed. No request ID is used twice, even across restarts.
 */
import type { Message } from "../../../src/core/raft/message.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { CommittedEntries } from "./committed-entries.ts";
import type { Invariant, MemberView } from "./invariant.ts";

export class ReadIndexes implements Invariant {
  readonly #committed: CommittedEntries;
  /** The last committed index at the time of each request, by its member and ID. */
  readonly #required = new Map<string, number>();

  constructor(committed: CommittedEntries) {
    this.#committed = committed;
  }

  onSend({ name, id, raft }: MemberView, message: Message): void {
    if (message.kind === "ReadIndex") {
      const request = `${id} ${message.requestId}`;
      if (this.#required.has(request)) throw new CheckFailure("read index", `${name} reuses request ID ${message.requestId}`);
      this.#required.set(request, this.#committed.lastIndex);
    } else if (message.kind === "ReadIndexReply") {
      const { to, requestId, index } = message;
      const required = this.#required.get(`${to} ${requestId}`) ?? 0;
      if (index < required) throw new CheckFailure("read index", `${name} returns ${index}, although ${required} was committed`);
      if (index > (raft?.commitIndex ?? index)) throw new CheckFailure("read index", `${name} returns the uncommitted ${index}`);
    }
  }
}
