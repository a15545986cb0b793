/**
 * Base class for clients of an in-process node, exposing its identity, state and leader. The
 * embedded engine and the custom state machine client add their own calls.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { NodePort } from "../../node/context/boundary.ts";
import { followSignal } from "../checks.ts";
import type { Members } from "../cluster.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";
import type { EngineState, LeaderInfo } from "../engine.ts";
import type { CallOptions, ClusterId } from "../kv.ts";

/** See the Engine and RaftNode interfaces for method documentation. */
export abstract class NodeClient {
  readonly name: string;
  readonly #port: NodePort;
  readonly #status: EngineStatus;

  constructor(port: NodePort, status: EngineStatus) {
    this.name = status.node.name;
    this.#port = port;
    this.#status = status;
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

  stateChanges(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<EngineState> {
    return this.#status.state.follow(followSignal(options));
  }

  waitReady(options?: CallOptions): Promise<LeaderInfo> {
    return this.#status.waitReady(options);
  }

  isLeader(): boolean {
    return this.#status.isLeader();
  }

  leader(): LeaderInfo | undefined {
    return this.#status.leader.value;
  }

  leaderChanges(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<LeaderInfo | undefined> {
    return this.#status.leader.follow(followSignal(options));
  }

  members(options?: CallOptions): Promise<Members> {
    return this.#status.readMembers(options);
  }

  health(): { readonly live: boolean; readonly ready: boolean; readonly reasons: readonly string[] } {
    return this.#status.health();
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
