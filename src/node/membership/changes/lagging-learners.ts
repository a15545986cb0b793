/**
 * Reports learners that are not catching up, which would otherwise go unnoticed because no write
 * waits for a learner. A learner is lagging if it lacks entries that were committed a minute ago.
 */
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";

const LEARNER_LAG_MS = 60_000;

/** One per node. Only the leader knows the learners' progress. */
export class LaggingLearners implements PolledComponent {
  readonly #context: NodeContext;
  /** The last two samples of the learners and the commit index. */
  #previous: Sample | undefined;
  #latest: Sample | undefined;
  #nextSampleAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.learners.length === 0;
  }

  deadline(): number {
    return this.#nextSampleAt;
  }

  poll(raft: Raft, now: number): void {
    if (now < this.#nextSampleAt) return;
    this.#nextSampleAt = now + LEARNER_LAG_MS;
    const alreadyLagging = this.names();
    this.#previous = this.#latest;
    this.#latest = { term: raft.term, commitIndex: raft.commitIndex, learners: raft.configuration.learners };
    for (const learner of this.names().filter((name) => !alreadyLagging.includes(name)))
      this.#context.log("warn", "learner is not catching up", { learner });
  }

  /** Returns the names of the lagging learners. A member that has not started yet has no name. */
  names(): readonly string[] {
    const { raft } = this.#context;
    const sample = this.#previous;
    if (raft?.role !== "leader" || sample?.term !== raft.term) return [];
    const isLagging = (id: string): boolean =>
      sample.learners.includes(id) && (raft.progressOf(id)?.matchIndex ?? 0) < sample.commitIndex;
    return raft.configuration.members.flatMap(({ id, name }) => (name !== "" && isLagging(id) ? [name] : []));
  }
}

interface Sample {
  readonly term: number;
  readonly commitIndex: number;
  readonly learners: readonly string[];
}
