/**
 * Lets a leader confirm that voters are alive before making the cluster depend on them. Having
 * heard from them recently is not enough:
 *
 *   1. C dies. Leader A still considers it active for one election timeout.
 *   2. A is asked to remove B, and proposes A and C as the voters.
 *   3. Nothing can commit without C anymore, not even a rollback.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";

export class LivenessCheck {
  readonly #context: NodeContext;
  /** The heartbeat round after which each check started. A check lasts two election timeouts. */
  readonly #checks = new Map<string, { readonly round: number; readonly expiresAt: number }>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Returns whether a majority of these voters has acknowledged a heartbeat since the first such query. */
  isQuorumAlive(raft: Raft, voters: readonly MemberId[]): boolean {
    const { environment, options } = this.#context;
    const now = environment.clock.now();
    for (const [key, { expiresAt }] of this.#checks) if (now > expiresAt) this.#checks.delete(key);
    const key = [raft.term, raft.configurationIndex, ...voters].join();
    const check = this.#checks.get(key) ?? { round: raft.round, expiresAt: now + 2 * options.electionTimeoutMs };
    this.#checks.set(key, check);
    return 2 * voters.filter((id) => raft.hasRespondedAfter(id, check.round)).length > voters.length;
  }
}
