/** Reports a node's state, leader and health. An engine and a RunningNode both extend it. */
import type { MemberId } from "../core/raft/configuration.ts";
import type { NodePort, FromNode, Opened } from "../protocol/messages.ts";
import type { EngineState, LeaderInfo } from "../client/cluster.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import type { CallOptions, ClusterId } from "../client/kv.ts";
import { type ClientContext, throwIfCallAborted } from "../client/calls/client-context.ts";
import { EngineError, fromWire } from "../errors.ts";
import { withPeerProblems } from "../protocol/peer-problems.ts";
import { onAbort } from "../host/async/cancellation.ts";
import type { ClientSettings } from "../client/settings.ts";
import { logOrWarn } from "../client/urgent-log.ts";
import { WARNING_PHRASES } from "../protocol/warning-kinds.ts";

const STALLED = "stalled: writes have not been applied for several seconds; check the disks, the network and the store";

/** See the Engine interface for method documentation. */
export abstract class NodeClient {
  readonly #context: ClientContext;
  readonly #status: StatusTracker;

  constructor(context: ClientContext, status: StatusTracker) {
    this.#context = context;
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
    return this.#status.state.watch(options, this.#context.processRef);
  }

  leader(): LeaderInfo | undefined {
    return this.#status.leader.value;
  }

  watchLeader(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<LeaderInfo | undefined> {
    return this.#status.leader.watch(options, this.#context.processRef);
  }

  isLeader(): boolean {
    return this.leader()?.id === this.memberId;
  }

  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] } {
    // A brief change counts as ready. Otherwise no process would be ready for a moment in every deployment and crash.
    const isChanging = this.#status.isChangingLeader || this.#status.isChangingHost;
    const state: EngineState = isChanging ? { kind: "ready" } : this.#status.state.value;
    const { peerProblems, isStalled, awaitsVote = false, ledgerProblem, reopenReason } = this.#status.node;
    const isServing = state.kind === "ready" || (state.kind === "full" && !this.#fallsBehind(state.error));
    const stalls = isServing && (isStalled === true || this.#context.calls.isNodeHung);
    const ready = isServing && !stalls && !awaitsVote;
    const live = state.kind !== "failed" && state.kind !== "closed";
    const reasons = [...(state.kind === "ready" ? [] : [describeState(state)]), ...(stalls ? [STALLED] : [])];
    if (isServing && awaitsVote) reasons.push("waiting for its vote");
    if (state.kind === "starting" && reopenReason !== undefined) reasons.push(`reopening, because ${reopenReason}`);
    const storeProblems = ledgerProblem === undefined ? [] : [`${WARNING_PHRASES.bucketFailing}: ${ledgerProblem}`];
    return { live, ready, reasons: live ? [...reasons, ...peerProblems, ...storeProblems] : reasons };
  }

  /**
   * Returns whether a member that is out of space lags behind its cluster, for example because its disk cannot take the writes
   * that the others accept. If not, it still serves reads and deletes.
   */
  #fallsBehind({ details }: EngineError<"NO_SPACE">): boolean {
    const { memberId, role, members, spaceAlarms, hasCaughtUp, ready } = this.#status.node;
    if (hasCaughtUp !== true || !ready) return true;
    if (details.resource !== "disk" || role === "leader") return false;
    const voters = members.members.filter((member) => member.role === "voter");
    const withSpace = voters.filter(({ id }) => id !== memberId && !spaceAlarms.includes(id));
    return withSpace.length > voters.length / 2 && withSpace.some(({ id }) => id === members.leader);
  }

  async waitReady(options: CallOptions = {}): Promise<LeaderInfo> {
    return await this.#context.processRef.retainUntil(this.#waitReady(options));
  }

  async #waitReady(options: CallOptions): Promise<LeaderInfo> {
    const { signal } = this.#context.checkCall(options);
    const { timeoutMs = Number.POSITIVE_INFINITY } = options;
    const waitController = new AbortController();
    const { clock } = this.#context;
    const timer =
      timeoutMs >= Number.MAX_SAFE_INTEGER ? undefined : clock.setTimer(timeoutMs, () => waitController.abort("timeout"));
    const undo = onAbort(signal, () => waitController.abort("signal"));
    try {
      for await (const state of this.#status.state.subscribe(waitController.signal)) {
        const leader = this.leader();
        if ((state.kind === "ready" || state.kind === "full") && leader !== undefined) return leader;
        if (state.kind === "failed") {
          const { error: cause } = state;
          throw new EngineError("UNAVAILABLE", `node has failed: ${cause.message}`, { reason: "failed" }, { cause });
        }
        if (state.kind === "removed")
          throw new EngineError("UNAVAILABLE", "node was removed from the cluster", { reason: "removed" });
        if (state.kind === "closed") break;
      }
      throwIfCallAborted(signal);
      if (!waitController.signal.aborted) throw new EngineError("CLOSED", "the engine is closed", {});
      const message = withPeerProblems(`timed out after ${timeoutMs} ms waiting for a leader`, this.#status.node.peerProblems);
      throw new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "leader" });
    } finally {
      timer?.cancel();
      undo();
    }
  }

  ref(): this {
    this.#context.processRef.setMode("always");
    return this;
  }

  unref(): this {
    this.#context.processRef.setMode("whileAwaited");
    return this;
  }

  abstract receive(message: FromNode): void;
  abstract onExit(reason: string | undefined): void;
  abstract close(): Promise<void>;

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Waits for the node to open, then creates its client. `log` receives the startup messages. Rejects like Engine.open. */
export function openNodeClient<T extends NodeClient>(
  port: NodePort,
  create: (opened: Opened) => T,
  log?: ClientSettings["log"],
): Promise<T> {
  return new Promise((resolve, reject) => {
    let client: T | undefined;
    let hasFailed = false;
    port.onMessages((messages) => {
      for (const message of messages) {
        if (client !== undefined) client.receive(message);
        else if (message.kind === "opened") {
          client = create(message);
          resolve(client);
        } else if (message.kind === "log") {
          const { level, message: text, fields } = message;
          logOrWarn(log, { level, message: text, fields }, message.isUrgent && text);
        } else if (message.kind === "openFailed") {
          hasFailed = true;
          const fail = (): void => reject(fromWire(message.error));
          port.terminate().then(fail, fail);
        }
      }
    });
    port.onExit((reason) => {
      if (client !== undefined) return client.onExit(reason);
      const message = `node thread exited during startup: ${reason ?? "unknown reason"}`;
      if (!hasFailed) reject(new EngineError("INTERNAL", message, { invariant: "node thread does not exit during startup" }));
    });
  });
}

function describeState(state: EngineState): string {
  if (state.kind === "failed") return `failed: ${state.error.code} ${state.error.message}`;
  if (state.kind === "full") return `full: ${state.error.message}`;
  if (state.kind === "starting") return `starting: ${state.phase}`;
  return state.kind === "corrupt" ? "corrupt: this member's data has diverged from the majority" : state.kind;
}
