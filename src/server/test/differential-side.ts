/**
 * One side of a differential test: a server or a cluster. It executes steps and collects what its
 * watches receive.
 */
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
import { RpcError, type ClientCall } from "../../rpc/index.ts";
import type { Servers } from "./servers.ts";
import { STREAMS, type Step } from "./differential-steps.ts";
import { SENTINEL, Stream, type CreateRequest } from "./differential-watches.ts";
import { bytes, comparable, type WireClient } from "./wire.ts";
import { listenTo } from "../../rpc/test/streams.ts";
import { until } from "../../host/test/until.ts";

/** Allows for an election and the calls that fail during it. */
const READY_MS_MAX = 40_000;
const UNKNOWN_LEASE = "00000000000000bb";

export interface SideOptions {
  /** Whether all events of a revision must arrive in one response. */
  readonly isStrict: boolean;
  readonly members?: number;
  /** Controls for stopping and starting the servers, if possible. */
  readonly servers?: Pick<Servers, "start" | "stop">;
}

/** A connection to one member, and its lease keep-alive stream. */
interface Connection {
  readonly client: WireClient;
  readonly keepAlive: ClientCall<
    MessageInit<"etcdserverpb.LeaseKeepAliveRequest">,
    ProtoMessage<"etcdserverpb.LeaseKeepAliveResponse">
  >;
  readonly renewals: unknown[];
}

/** One server, or the members of one cluster. */
export class Side {
  readonly #connect: (member: number) => WireClient;
  readonly #options: SideOptions;
  readonly #connections: (Connection | undefined)[];
  readonly #streams: readonly Stream[];
  /** Whether a watch that starts in the past may still be catching up. */
  #isCatchingUp = false;
  /** Revision of the last put to the sentinel key, which shows how far the watches have progressed. */
  #sentinelRevision = 0;

  constructor(connect: (member: number) => WireClient, options: SideOptions) {
    const { members = 1, isStrict } = options;
    this.#connect = connect;
    this.#options = options;
    this.#connections = Array.from({ length: members }, () => undefined);
    this.#streams = Array.from({ length: STREAMS }, (_, i) => new Stream(i % members, isStrict));
  }

  /** Opens the streams, each with a watch on the sentinel key. */
  async start(): Promise<void> {
    this.#connections.forEach((_, member) => this.#open(member));
    await this.#waitReady();
    for (const stream of this.#streams) stream.open(this.#connections[stream.member]!.client, 0);
    await until(() => this.#streams.every(({ createdIds }) => createdIds.length === 1));
  }

  #open(member: number): void {
    const client = this.#connect(member);
    const renewals: unknown[] = [];
    const keepAlive = client.stream("etcdserverpb.Lease", "LeaseKeepAlive");
    listenTo(keepAlive, {
      onMessage: (response) => renewals.push(comparable(messageToJson("etcdserverpb.LeaseKeepAliveResponse", response))),
      onEnd: (error) => renewals.push(`ended: ${String(error)}`),
    });
    this.#connections[member] = { client, keepAlive, renewals };
  }

  close(): void {
    for (const stream of this.#streams) stream.close();
    for (const connection of this.#connections) connection?.keepAlive.cancel();
  }

  /** Returns the connection to the given member, or to the next running one. */
  #connection(member: number = 0): Connection {
    for (let i = 0; i < this.#connections.length; i++) {
      const connection = this.#connections[(member + i) % this.#connections.length];
      if (connection !== undefined) return connection;
    }
    throw new Error("no member is running");
  }

  /** Returns whether an Unlock's key exists with a lease that does not match its name. */
  async isOtherKey(unlock: Step & { readonly kind: "call" | "concurrency" }): Promise<boolean> {
    const { key } = unlock.request as { readonly key: Uint8Array };
    const [kv] = (await this.#connection(unlock.member).client.call("etcdserverpb.KV", "Range", { key })).kvs;
    const leaseInName = Buffer.from(key).toString().split("/").at(-1);
    return kv !== undefined && BigInt.asIntN(64, BigInt(`0x${kv.lease}`)).toString(16) !== leaseInName;
  }

  /** Executes a step and returns its outcome. The step's revisions must be resolved to numbers. */
  async runStep(step: Step): Promise<unknown> {
    switch (step.kind) {
      case "call":
      case "concurrency":
        if (isLocal(step)) await this.#syncMembers();
        return this.#connection(step.member).client.outcome(step.service, step.method, step.request);
      case "keepAlive": {
        await this.#syncMembers();
        const { keepAlive, renewals } = this.#connection(step.member);
        const before = renewals.length;
        keepAlive.send({ ID: step.ID });
        await until(() => renewals.length > before);
        return renewals.at(-1);
      }
      case "watch":
        return this.#watch(this.#streams[step.stream]!, step.creates as readonly CreateRequest[], step.settled);
      case "cancel": {
        const stream = this.#streams[step.stream]!;
        const before = stream.cancels;
        const expectsResponse = stream.live.has(step.watchId);
        stream.cancel(step.watchId);
        // Canceling an unknown watch gets no response, so there is nothing to wait for.
        if (expectsResponse) await until(() => stream.cancels > before);
        return undefined;
      }
      case "progress": {
        const stream = this.#streams[step.stream]!;
        const before = stream.progresses;
        stream.requestProgress();
        await until(() => stream.progresses > before);
        return undefined;
      }
      case "stop":
        await this.#stop(step.member, step.signal);
        return undefined;
      case "start":
        await this.#start(step.member);
        return undefined;
      default:
        await this.#moveLeader(step.member);
        return undefined;
    }
  }

  async #watch(stream: Stream, creates: readonly CreateRequest[], settled: boolean): Promise<unknown> {
    const before = stream.createdIds.length;
    for (const create of creates) {
      if ((create.start_revision ?? 0) > 0) this.#isCatchingUp = true;
      stream.create(create, settled);
    }
    await until(() => stream.createdIds.length === before + creates.length);
    const ids = stream.createdIds.slice(before);
    ids.forEach((id, i) => {
      // The watch may already be canceled.
      const isCanceled =
        (stream.received.get(id)?.at(-1) as { response?: { canceled?: boolean } } | undefined)?.response?.canceled === true;
      if (!isCanceled) stream.onCreated(id, creates[i]!);
    });
    return ids;
  }

  /** Returns whether the step is inapplicable right now because a member is stopped or already running. */
  isInapplicable(step: Step): boolean {
    switch (step.kind) {
      case "watch":
      case "cancel":
      case "progress":
        return !this.#streams[step.stream]!.isOpen;
      case "stop":
        // The remaining members must form a quorum.
        return this.#connections.length > 1 && this.#connections.some((connection) => connection === undefined);
      case "start":
        return this.#connections[step.member] !== undefined;
      case "moveLeader":
        return this.#connections[step.member] === undefined;
      default:
        return false;
    }
  }

  async #stop(member: number, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    for (const stream of this.#streams) if (stream.member === member) stream.close();
    this.#connections[member]!.keepAlive.cancel();
    await this.#options.servers!.stop(member, signal);
    await this.#connections[member]!.client.rpc.close();
    this.#connections[member] = undefined;
    // A single server is restarted immediately.
    if (this.#connections.length === 1) await this.#start(member);
    else await this.#waitReady();
  }

  async #start(member: number): Promise<void> {
    await this.#options.servers!.start(member);
    this.#open(member);
    await this.#waitReady();
    const reopened = this.#streams.filter((stream) => stream.member === member);
    const expectedCounts = reopened.map((stream) => stream.createdIds.length + stream.live.size + 1);
    this.#isCatchingUp = true;
    for (const stream of reopened) stream.open(this.#connections[member]!.client, this.#sentinelRevision);
    await until(() => reopened.every(({ createdIds }, i) => createdIds.length === expectedCounts[i]));
  }

  async #moveLeader(member: number): Promise<void> {
    const { members } = await this.#connection().client.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
    const target = members.find(({ name }) => name === `n${member + 1}`)!.ID;
    const deadlineMs = performance.now() + READY_MS_MAX;
    for (;;) {
      const outcomes: string[] = [];
      // Non-leaders reject the call.
      for (const connection of this.#connections) {
        if (connection === undefined) continue;
        const outcome = await connection.client.outcome("etcdserverpb.Maintenance", "MoveLeader", { targetID: target });
        outcomes.push(typeof outcome === "string" ? outcome : "");
        if (typeof outcome !== "object") continue;
        await this.#waitReady();
        return;
      }
      if (performance.now() > deadlineMs) throw new Error(`failed to transfer leadership: ${outcomes.join("; ")}`);
    }
  }

  /** Waits until every running member can serve reads and lease lookups. Does not change the data. */
  async #waitReady(): Promise<void> {
    const deadlineMs = performance.now() + READY_MS_MAX;
    for (const connection of this.#connections) {
      if (connection === undefined) continue;
      for (;;) {
        const problem = await checkReadiness(connection.client);
        if (problem === "") break;
        if (performance.now() > deadlineMs) throw new Error(`timed out waiting for a member to become ready: ${problem}`);
      }
    }
  }

  /** Waits until all members have applied everything acknowledged, so that they all read the same data. */
  async #syncMembers(): Promise<void> {
    if (this.#connections.length === 1) return;
    const request = { key: SENTINEL, count_only: true };
    await Promise.all(this.#connections.map((connection) => connection?.client.call("etcdserverpb.KV", "Range", request)));
  }

  hasFutureWatch(stream: number, revision: number): boolean {
    return this.#streams[stream]!.hasFutureWatch(revision);
  }

  hasCompactedWatch(stream: number): boolean {
    return this.#streams[stream]!.compactions > 0;
  }

  /**
   * Resolves when every stream has received the sentinel event at this revision, and watches that
   * started in the past have caught up.
   */
  async waitForRevision(revision: number): Promise<void> {
    const open = this.#streams.filter(({ isOpen }) => isOpen);
    await until(() => open.every(({ sentinel }) => sentinel >= revision));
    if (!this.#isCatchingUp) return;
    this.#isCatchingUp = false;
    // etcd periodically sends old events to all such watches together, so once a new historical
    // watch has its event, the earlier ones do too.
    const members = new Set(open.map(({ member }) => member));
    await Promise.all(Array.from(members, (member) => this.#barrier(this.#connections[member]!.client, revision)));
  }

  async #barrier(client: WireClient, revision: number): Promise<void> {
    const barrier = client.stream("etcdserverpb.Watch", "Watch");
    let hasEvent = false;
    listenTo(barrier, {
      onMessage: ({ events }) => {
        if (events.length > 0) hasEvent = true;
      },
    });
    barrier.send({ create_request: { key: SENTINEL, start_revision: revision } });
    await until(() => hasEvent);
    barrier.cancel();
  }

  /**
   * Returns what the watches received. Deletions at compaction revisions are omitted, because etcd
   * 3.4 loses them when it compacts there. So are the previous values at those revisions: this
   * server sends them with the first retained revision, but etcd only if it sends them before
   * compacting.
   */
  received(compacted: ReadonlySet<number>): ReadonlyMap<string, readonly unknown[]> {
    const byWatch = new Map<string, readonly unknown[]>();
    this.#streams.forEach((stream, i) => {
      for (const [id, items] of stream.received) {
        const comparableItems = items.flatMap((item): unknown[] => {
          if (item.kind === "control" || !compacted.has(item.revision)) return [item];
          const puts = item.events.filter((event) => (event as { type?: string }).type !== "DELETE");
          const events = puts.map((event) => ({ ...(event as object), prev_kv: undefined }));
          return events.length === 0 ? [] : [{ ...item, events }];
        });
        byWatch.set(`stream ${i}, watch ${id}`, comparableItems);
      }
    });
    return byWatch;
  }

  /** Returns violations that are not allowed on any server. */
  faults(): readonly string[] {
    return this.#streams.flatMap(({ faults }) => faults);
  }

  /** Puts the sentinel key and returns the revision. Its event is the last on every stream. */
  async putSentinel(): Promise<number> {
    const { header } = await this.#connection().client.call("etcdserverpb.KV", "Put", { key: SENTINEL, value: bytes("x") });
    this.#sentinelRevision = header!.revision;
    return this.#sentinelRevision;
  }

  /** Returns the hashes of all running members at this revision. */
  async hashes(revision: number): Promise<readonly string[]> {
    await this.#syncMembers();
    const running = this.#connections.filter((connection) => connection !== undefined);
    const calls = running.map(({ client }) => client.call("etcdserverpb.Maintenance", "HashKV", { revision }));
    return (await Promise.all(calls)).map(({ hash, compact_revision }) => `${hash} from ${compact_revision} on`);
  }
}

/** Returns whether a member may serve the call without consulting the others. */
function isLocal(step: Step & { readonly kind: "call" | "concurrency" }): boolean {
  return step.service === "etcdserverpb.Lease" || JSON.stringify(step.request).includes('"serializable":true');
}

/** Returns why a member is not ready, or "" if it is. */
async function checkReadiness(client: WireClient): Promise<string> {
  try {
    await client.call("etcdserverpb.KV", "Range", { key: SENTINEL, count_only: true }, { timeoutMs: 5_000 });
    const lease = await client.outcome("etcdserverpb.Lease", "LeaseTimeToLive", { ID: UNKNOWN_LEASE });
    return typeof lease === "object" || String(lease).startsWith("5 ") ? "" : String(lease);
  } catch (error) {
    if (!RpcError.is(error)) throw error;
    return error.message;
  }
}
