/**
 * Lets a replica find out that its calls take too long to reach the leader. Heartbeats that are all equally late arrive as
 * regularly as ever, so it asks for a read index now and then, as a read would.
 */
import type { Raft } from "../../../core/raft/raft.ts";
import { PROBE_REQUEST_ID } from "../../consensus/reads.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";

/** Each takes an election timeout, unless the leader changes. An ordinary failover causes fewer. */
const PROBE_FAILURES_MAX = 3;

export class LeaderProbe implements PolledComponent {
  readonly #context: NodeContext;
  /** Infinity while a probe is in flight. */
  #dueAt = 0;
  #failures = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  get isFailing(): boolean {
    return this.#failures >= PROBE_FAILURES_MAX;
  }

  isIdle(raft: Raft): boolean {
    return this.#context.options.discovered === undefined || !raft.hasCaughtUp;
  }

  /** Needs no deadline, because each heartbeat causes an iteration. */
  poll(raft: Raft, now: number): void {
    if (raft.role === "leader") this.#failures = 0;
    if (raft.role === "leader" || now < this.#dueAt) return;
    this.#dueAt = Number.POSITIVE_INFINITY;
    raft.requestRead(PROBE_REQUEST_ID, true);
  }

  /** Called for every read index, since those of the application's reads prove as much as a probe. */
  onReadState({ requestId, index }: { readonly requestId: number; readonly index: number | undefined }, now: number): void {
    if (index !== undefined) this.#failures = 0;
    if (requestId !== PROBE_REQUEST_ID) return;
    if (index === undefined) this.#failures++;
    this.#dueAt = index === undefined ? now : now + this.#context.options.electionTimeoutMs;
  }
}
