/** A simulated cluster whose test decides which frames arrive, and when. */
import assert from "node:assert/strict";
import { InternalCalls } from "../../src/client/internal-calls.ts";
import type { Client } from "../../src/client/client.ts";
import { scopeOf, type Scope } from "../../src/client/scope/scope.ts";
import type { Raft } from "../../src/core/raft/raft.ts";
import { WebSessionStore } from "../../src/features/web-sessions/client/web-session-store.ts";
import type { Environment } from "../../src/node/context/environment.ts";
import { decodeReadLeaseFrame, FRAME_READ_LEASE } from "../../src/node/frames/read-lease-frames.ts";
import { decodeRaftMessage } from "../../src/transport/message-codec.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { type FaultyClusterOptions, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import type { FaultyProcess } from "../../src/testing/test/faulty-process.ts";

const WAIT_MS_MAX = 20_000;

export interface ScriptedFrame {
  readonly from: FaultyNode | undefined;
  readonly to: FaultyNode;
  /** That of a Raft message, the step of a read lease, or "other". */
  readonly kind: string;
  /** Delivers it to the process that is running by then. */
  deliver(): void;
}

export class ScriptedCluster extends ObservedCluster {
  /** Selects the frames that go to `withheld` instead of their receiver. */
  withholds: (frame: ScriptedFrame) => boolean = () => false;
  readonly withheld: ScriptedFrame[] = [];
  readonly #receivers = new Map<FaultyNode, (from: string, bytes: Uint8Array) => void>();

  /** Resolves once the first leader no longer waits for earlier read leases. */
  static async open(options: FaultyClusterOptions): Promise<ScriptedCluster> {
    const cluster = new ScriptedCluster(options);
    cluster.network.resetOnExitRate = 1;
    for (const node of cluster.nodes) cluster.start(node);
    await cluster.until(() => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
    await cluster.scheduler.advance(600);
    return cluster;
  }

  /** The leader, and then the others. */
  get members(): readonly [FaultyNode, FaultyNode, FaultyNode, ...FaultyNode[]] {
    const rank = (node: FaultyNode): number => (this.inspect(node)?.raft?.role === "leader" ? 0 : 1);
    return this.nodes.toSorted((a, b) => rank(a) - rank(b)) as [FaultyNode, FaultyNode, FaultyNode];
  }

  raft(node: FaultyNode): Raft {
    return this.inspect(node)!.raft!;
  }

  /** Withholds every frame from or to the node. */
  isolate(node: FaultyNode): void {
    this.withholds = ({ from, to }) => from === node || to === node;
  }

  /** Makes a follower a learner for good. */
  async demote({ memberId }: FaultyNode): Promise<void> {
    const raft = this.raft(this.members[0]);
    const voters = raft.configuration.incoming.filter((id) => id !== memberId);
    const members = raft.configuration.members.map((member) => ({ ...member, promotable: member.id !== memberId }));
    assert.equal(raft.proposeConfiguration({ voters, learners: [memberId], members }), undefined);
    await this.scheduler.advance(300);
    assert.deepEqual(raft.configuration.learners, [memberId]);
  }

  async until(condition: () => boolean): Promise<void> {
    const deadline = this.scheduler.now + WAIT_MS_MAX;
    await this.scheduler.run(() => condition() || this.scheduler.now > deadline);
    assert.ok(condition(), `timed out waiting for ${String(condition)}`);
  }

  /** Lets time pass until the promise has settled. */
  async wait<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => void (isSettled = true);
    promise.then(onSettled, onSettled);
    await this.until(() => isSettled);
    return promise;
  }

  /** Resolves with the virtual time that a call takes. */
  async time(call: Promise<unknown>): Promise<number> {
    const startedAt = this.scheduler.now;
    await this.wait(call);
    return this.scheduler.now - startedAt;
  }

  /** Resolves with the results of those calls that succeed within this time. */
  async resultsWithin<T>(durationMs: number, calls: readonly Promise<T>[]): Promise<T[]> {
    const results: T[] = [];
    void Promise.allSettled(calls.map(async (call) => results.push(await call)));
    await this.scheduler.advance(durationMs);
    return [...results];
  }

  protected override createEnvironment(node: FaultyNode, process: FaultyProcess): Environment {
    const environment = super.createEnvironment(node, process);
    const createTransport: Environment["createTransport"] = (hello, events) => {
      this.#receivers.set(node, (from, bytes) => process.deliverAfter(0, () => events.onFrame(from, "urgent", bytes)));
      return environment.createTransport!(hello, {
        ...events,
        onFrame: (from, lane, bytes) => {
          const kind =
            bytes[0] === FRAME_READ_LEASE
              ? decodeReadLeaseFrame(bytes)!.step
              : (decodeRaftMessage(bytes, { from, to: node.memberId })?.kind ?? "other");
          const deliver = (): void => this.#receivers.get(node)!(from, bytes);
          const frame = { from: this.nodes.find(({ memberId }) => memberId === from), to: node, kind, deliver };
          if (this.withholds(frame)) this.withheld.push(frame);
          else events.onFrame(from, lane, bytes);
        },
      });
    };
    return { ...environment, createTransport };
  }
}

/** Returns a session store with the default consistency. With "node", it cannot read shared memory, like that of a user. */
export function openSessions(client: Client, path: "shared" | "node" = "shared", timeoutMs = 5_000): WebSessionStore {
  return new WebSessionStore(scopeOnPath(client, path), "default", { timeoutMs }, { consistency: "lease" });
}

export function scopeOnPath(client: Client, path: "shared" | "node"): Scope {
  const { host, namespace, internalCalls } = scopeOf(client);
  return {
    host,
    namespace,
    internalCalls: path === "node" ? new InternalCalls(internalCalls.context, internalCalls.watchSource) : internalCalls,
  } as Scope;
}

export function saveSession(store: WebSessionStore, id: string, version = 1, ttlMs = 3_600_000): Promise<boolean> {
  return store.save(id, store.encode({ version } as object), ttlMs);
}
