/**
 * Reports learners that are not catching up, which would otherwise go unnoticed because no write
 * waits for a learner. A learner is lagging if it lacks entries that were committed a minute ago.
 */
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

const LAG_MS = 60_000;

/** One per node. Only the leader knows the learners' progress. */
export class LaggingLearners implements TurnPart {
  readonly #context: NodeContext;
  /** The last two samples of the learners and the commit index. */
  #before: Look | undefined;
  #last: Look | undefined;
  #lookAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.learners.length === 0;
  }

  deadline(): number {
    return this.#lookAt;
  }

  poll(raft: Raft, now: number): void {
    if (now < this.#lookAt) return;
    this.#lookAt = now + LAG_MS;
    const known = this.names();
    this.#before = this.#last;
    this.#last = { term: raft.term, commitIndex: raft.commitIndex, learners: raft.configuration.learners };
    for (const learner of this.names().filter((name) => !known.includes(name)))
      this.#context.post({ kind: "log", level: "warn", message: "learner is not catching up", fields: { learner } });
  }

  /** Returns the names of the lagging learners. A member that has not started yet has no name. */
  names(): readonly string[] {
    const { raft } = this.#context;
    const look = this.#before;
    if (raft?.role !== "leader" || look?.term !== raft.term) return [];
    const lags = (id: string): boolean => look.learners.includes(id) && (raft.progressOf(id)?.matchIndex ?? 0) < look.commitIndex;
    return raft.configuration.members.flatMap(({ id, name }) => (name !== "" && lags(id) ? [name] : []));
  }
}

interface Look {
  readonly term: number;
  readonly commitIndex: number;
  readonly learners: readonly string[];
}
