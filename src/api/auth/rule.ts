/** A rule says what one method needs of its caller, and when that is judged. */
import type { Need } from "../../core/kv/accounts/judge.ts";

/**
 * When a call is judged. All but the first two are judged before their handler runs.
 *
 *   open     never. Not even its token is looked at
 *   inBand   for each request of the stream, by its handler. A refusal does not end the stream
 *   write    also where its command is applied
 *   read     also when its answer is there
 *   settled  by the leader's accounts, because nobody judges it again
 *   held     also whenever users or roles change, for as long as it lasts
 */
export type Judging = "open" | "inBand" | "write" | "read" | "settled" | "held";

export interface Rule<Request> {
  readonly judging: Judging;
  /**
   * Returns the needs of a request. It throws etcd's error for a request of a wrong form, which etcd
   * tells before it looks at the token. A stream of requests has needs as a whole, and gets none here.
   */
  readonly needs: (request: Request, txnOpsMax: number) => readonly Need[];
  /**
   * Tells whether the guard counts the request for limits of operations. It does not count deletions and
   * renewals, nor a call whose handler uses the caller's own client, because that counts by itself.
   */
  readonly isOperation?: (request: Request, txnOpsMax: number) => boolean;
  /** The guard counts this held call for limits of watches, because its handler watches as the application. */
  readonly isWatch?: boolean;
  /** Locks and elections tell a denial with the code UNKNOWN, as in etcd. */
  readonly isRecipe?: boolean;
  /** A held call whose token has become bad is ended this much later. Its handler must judge each request. */
  readonly graceMs?: number;
}
