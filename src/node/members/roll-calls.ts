/**
 * Lets a leader confirm that voters are alive before making the cluster depend on them. Having
 * heard from them recently is not enough:
 *
 *   1. C dies. Leader A still considers it active for one election timeout.
 *   2. A is asked to remove B, and proposes A and C as the voters.
 *   3. Nothing can commit without C anymore, not even a rollback.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";

export class RollCalls {
  readonly #context: NodeContext;
  /** The heartbeat round after which each roll call started. A roll call lasts two election timeouts. */
  readonly #begun = new Map<string, { readonly round: number; readonly until: number }>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Returns whether a majority of these voters has acknowledged a heartbeat since the first such query. */
  isAnswered(raft: Raft, voters: readonly MemberId[]): boolean {
    const { environment, options } = this.#context;
    const now = environment.clock.now();
    for (const [key, { until }] of this.#begun) if (now > until) this.#begun.delete(key);
    const key = [raft.term, raft.configurationIndex, ...voters].join();
    const begun = this.#begun.get(key) ?? { round: raft.round, until: now + 2 * options.electionTimeoutMs };
    this.#begun.set(key, begun);
    return 2 * voters.filter((id) => raft.hasAnsweredAfter(id, begun.round)).length > voters.length;
  }
}
