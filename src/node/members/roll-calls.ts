/**
 * Lets a leader make sure that voters are there before it makes the cluster depend on them. It is
 * not enough that it has heard them lately:
 *
 *   1. C dies. For one election timeout, the leader A still takes it for active.
 *   2. A is asked to remove B, and proposes the voters A and C.
 *   3. Nothing can be committed without C any more, not even a change back.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";

export class RollCalls {
  readonly #context: NodeContext;
  /** The round of heartbeats after which each roll call began. It lasts two election timeouts. */
  readonly #begun = new Map<string, { readonly round: number; readonly until: number }>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Tells whether a majority of these voters has answered a heartbeat since this was first asked. */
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
