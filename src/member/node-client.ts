/** Reports a node's state, leader and health. An engine and a RunningNode both extend it. */
import type { MemberId } from "../core/raft/configuration.ts";
import type { NodePort, FromNode, Opened } from "../protocol/messages.ts";
import type { EngineState, LeaderInfo } from "../client/cluster.ts";
import type { CallOptions, ClusterId } from "../client/kv.ts";
import type { ClientCore } from "../client/client-core.ts";
import { nodeStoppedError, removedError } from "../node/call-errors.ts";
import { EngineError, fromWire } from "../errors.ts";
import { withPeerProblems } from "../protocol/peer-problems.ts";
import { Cancellation } from "../host/async/cancellation.ts";
import type { ClientSettings } from "../client/settings.ts";
import { logOrWarn } from "../client/urgent-log.ts";
import { WARNING_PREFIXES } from "../protocol/warning-codes.ts";

const STALLED = "stalled: writes have not been applied for several seconds; check the disks, the network and the store";

/** See the Engine interface for method documentation. */
export abstract class NodeClient {
  readonly #core: ClientCore;

  constructor(core: ClientCore) {
    this.#core = core;
  }

  get name(): string {
    return this.#core.status.node.name;
  }

  get memberId(): MemberId {
    return this.#core.status.node.memberId;
  }

  get clusterId(): ClusterId {
    return this.#core.status.node.clusterId;
  }

  get state(): EngineState {
    return this.#core.status.state.value;
  }

  watchState(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<EngineState> {
    return this.#core.status.state.watch(options, this.#core.context.processRef);
  }

  leader(): LeaderInfo | undefined {
    return this.#core.status.leader.value;
  }

  watchLeader(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<LeaderInfo | undefined> {
    return this.#core.status.leader.watch(options, this.#core.context.processRef);
  }

  isLeader(): boolean {
    return this.leader()?.id === this.memberId;
  }

  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] } {
    // A brief change counts as ready. Otherwise no process would be ready for a moment in every deployment and crash.
    const isChanging = this.#core.status.isChangingLeader || this.#core.status.isChangingHost;
    const state: EngineState = isChanging ? { kind: "ready" } : this.#core.status.state.value;
    const { peerProblems, isStalled, awaitsVote = false, ledgerProblem, reopenReason } = this.#core.status.node;
    const isServing = state.kind === "ready" || (state.kind === "full" && !this.#fallsBehind(state.error));
    const stalls = isServing && (isStalled === true || this.#core.context.calls.isNodeHung);
    const ready = isServing && !stalls && !awaitsVote;
    const live = state.kind !== "failed" && state.kind !== "closed";
    const reasons = [...(state.kind === "ready" ? [] : [describeState(state)]), ...(stalls ? [STALLED] : [])];
    if (isServing && awaitsVote) reasons.push("waiting for its vote");
    if (state.kind === "starting" && reopenReason !== undefined) reasons.push(`reopening, because ${reopenReason}`);
    const storeProblems = ledgerProblem === undefined ? [] : [`${WARNING_PREFIXES.bucketFailing}: ${ledgerProblem}`];
    return { live, ready, reasons: live ? [...reasons, ...peerProblems, ...storeProblems] : reasons };
  }

  /**
   * Returns whether a member that is out of space lags behind its cluster, for example because its disk cannot take the writes
   * that the others accept. If not, it still serves reads and deletes.
   */
  #fallsBehind({ details }: EngineError<"NO_SPACE">): boolean {
    const { memberId, role, members, spaceAlarms, hasCaughtUp, ready } = this.#core.status.node;
    if (hasCaughtUp !== true || !ready) return true;
    if (details.resource !== "disk" || role === "leader") return false;
    const voters = members.members.filter((member) => member.role === "voter");
    const withSpace = voters.filter(({ id }) => id !== memberId && !spaceAlarms.includes(id));
    return withSpace.length > voters.length / 2 && withSpace.some(({ id }) => id === members.leader);
  }

  async waitReady(options: CallOptions = {}): Promise<LeaderInfo> {
    const { context, status } = this.#core;
    const { signal } = context.checkCall(options);
    const { timeoutMs = Number.POSITIVE_INFINITY } = options;
    const waiting = new Cancellation();
    const undoAbort = waiting.cancelOnAbort(signal);
    const undoTimeout = waiting.cancelAfter(context.clock, timeoutMs, () => {
      const message = withPeerProblems(`timed out after ${timeoutMs} ms waiting for a leader`, status.node.peerProblems);
      return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "leader" });
    });
    return await context.processRef.retainUntil(this.#waitForLeader(waiting)).finally(undoTimeout).finally(undoAbort);
  }

  async #waitForLeader(waiting: Cancellation): Promise<LeaderInfo> {
    for await (const state of this.#core.status.state.subscribe(waiting.signal)) {
      const leader = this.leader();
      if ((state.kind === "ready" || state.kind === "full") && leader !== undefined) return leader;
      if (state.kind === "failed") throw nodeStoppedError(state.error, false);
      if (state.kind === "removed") throw removedError();
      if (state.kind === "closed") break;
    }
    throw waiting.reason ?? nodeStoppedError(undefined, false);
  }

  ref(): this {
    this.#core.context.processRef.setMode("always");
    return this;
  }

  unref(): this {
    this.#core.context.processRef.setMode("whileAwaited");
    return this;
  }

  onExit(reason: string | undefined): void {
    this.#core.lifecycle.onExit(reason);
  }

  abstract receive(message: FromNode): void;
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
