/**
 * Base class for clients of an in-process node, exposing its identity, state and leader. The
 * embedded engine and the custom state machine client add their own calls.
 */
import type { MemberId } from "../core/raft/configuration.ts";
import type { NodePort } from "../protocol/messages.ts";
import type { EngineState, LeaderInfo } from "../client/cluster.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import type { CallOptions, ClusterId } from "../client/kv.ts";
import { type ClientContext, throwIfCallAborted } from "../client/calls/client-context.ts";
import { EngineError } from "../errors.ts";
import { withPeerProblems } from "../protocol/peer-problems.ts";
import { onAbort } from "../host/cancellation.ts";

const STALLED = "stalled: writes have not been applied for several seconds; check the disks and the network";

/** See the Engine and RaftNode interfaces for method documentation. */
export abstract class NodeClient {
  readonly #port: NodePort;
  readonly #context: ClientContext;
  readonly #status: StatusTracker;

  constructor(port: NodePort, context: ClientContext, status: StatusTracker) {
    this.#context = context;
    this.#port = port;
    this.#status = status;
  }

  get name(): string {
    return this.#status.node.name;
  }

  get memberId(): MemberId {
    return this.#status.node.memberId;
  }

  get clusterId(): ClusterId {
    return this.#status.node.clusterId;
  }

  get state(): EngineState {
    return this.#status.state.value;
  }

  watchState(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<EngineState> {
    return this.#status.state.watch(options);
  }

  leader(): LeaderInfo | undefined {
    return this.#status.leader.value;
  }

  watchLeader(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<LeaderInfo | undefined> {
    return this.#status.leader.watch(options);
  }

  isLeader(): boolean {
    const { kind } = this.#status.state.value;
    return this.#status.node.role === "leader" && (kind === "ready" || kind === "full");
  }

  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] } {
    const state = this.#status.state.value;
    const { peerProblems, isStalled } = this.#status.node;
    const isServing = state.kind === "ready" || (state.kind === "full" && !this.#fallsBehind(state.error));
    const stalls = isServing && (isStalled === true || this.#context.calls.isNodeHung);
    const ready = isServing && !stalls;
    const live = state.kind !== "failed" && state.kind !== "closed";
    const reasons = [...(state.kind === "ready" ? [] : [describeState(state)]), ...(stalls ? [STALLED] : [])];
    return { live, ready, reasons: live ? [...reasons, ...peerProblems] : reasons };
  }

  /** A full member still serves reads and deletes, unless its disk cannot take the writes that the others accept. */
  #fallsBehind({ details }: EngineError<"NO_SPACE">): boolean {
    const { memberId, role, members, spaceAlarms, hasCaughtUp, ready } = this.#status.node;
    if (hasCaughtUp !== true || !ready) return true;
    if (details.resource !== "disk" || role === "leader") return false;
    const voters = members.members.filter((member) => member.role === "voter");
    const withSpace = voters.filter(({ id }) => id !== memberId && !spaceAlarms.includes(id));
    return withSpace.length > voters.length / 2 && withSpace.some(({ id }) => id === members.leader);
  }

  async waitReady(options: CallOptions = {}): Promise<LeaderInfo> {
    const { signal, timeoutMs } = this.#context.checkCall(options);
    const waitController = new AbortController();
    const { clock } = this.#context;
    const timer =
      timeoutMs === Number.MAX_SAFE_INTEGER ? undefined : clock.setTimer(timeoutMs, () => waitController.abort("timeout"));
    const undo = onAbort(signal, () => waitController.abort("signal"));
    try {
      for await (const state of this.#status.state.subscribe(waitController.signal)) {
        const leader = this.leader();
        if ((state.kind === "ready" || state.kind === "full") && leader !== undefined) return leader;
        if (state.kind === "failed")
          throw new EngineError(
            "UNAVAILABLE",
            `node has failed: ${state.error.message}`,
            { reason: "failed" },
            { cause: state.error },
          );
        if (state.kind === "removed")
          throw new EngineError("UNAVAILABLE", "node was removed from the cluster", { reason: "removed" });
        if (state.kind === "closed") break;
      }
      throwIfCallAborted(signal);
      if (waitController.signal.aborted)
        throw new EngineError(
          "TIMEOUT",
          withPeerProblems(`timed out after ${timeoutMs} ms waiting for a leader`, this.#status.node.peerProblems),
          {
            timeoutMs,
            waitedFor: "leader",
          },
        );
      throw new EngineError("CLOSED", "the engine is closed", {});
    } finally {
      timer?.cancel();
      undo();
    }
  }

  ref(): this {
    this.#port.ref();
    return this;
  }

  unref(): this {
    this.#port.unref();
    return this;
  }

  abstract close(): Promise<void>;

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function describeState(state: EngineState): string {
  if (state.kind === "failed") return `failed: ${state.error.code} ${state.error.message}`;
  if (state.kind === "full") return `full: ${state.error.message}`;
  if (state.kind === "starting") return `starting: ${state.phase}`;
  return state.kind === "corrupt" ? "corrupt: this member's data has diverged from the majority" : state.kind;
}
