/**
 * Keeps an application's engine open while its cluster is replaced (docs/decisions/155-rejoin-behind-the-port.md).
 * Discovery runs each member in a hidden engine, which closes when its cluster ends. The application's engine shares the node
 * of the current member, and sees a recovery as connect() sees a restore.
 */
import { asEngineError, EngineError, toWire } from "../../errors.ts";
import { TIMER_MS_MAX, type Clock, type Timer } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import { CALL_IDS_PER_THREAD } from "../../protocol/call-ids.ts";
import { getResponseId } from "../../protocol/call-table.ts";
import type { CallId, FromNode, NodePort, NodeState, NodeStatus, Opened, ToNode } from "../../protocol/messages.ts";
import { scopeOf } from "../../client/scope/scope.ts";
import { EmbeddedEngine, openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import type { EngineCloseOptions } from "../../engine/engine.ts";
import type { EngineSettings } from "../../engine/options/resolve-options.ts";
import { logOrWarn } from "../../engine/urgent-log.ts";
import type { Replica } from "./replica.ts";
import { assert } from "../../core/assert.ts";

export interface MemberOpening {
  readonly settings: EngineSettings;
  readonly signal: AbortSignal | undefined;
  readonly isRejoining?: boolean;
  /** Must be applied to the port of each node that discovery starts. */
  share(port: NodePort): NodePort;
}

export interface RejoiningOptions extends Omit<MemberOpening, "share"> {
  readonly clock: Clock;
  readonly random: Random;
  /** Runs discovery. Rejects like Engine.open. */
  discover(opening: MemberOpening): Promise<Replica>;
}

/** The hidden engines use the upper half of this thread's call IDs. */
const MEMBER_CALL_FIRST = CALL_IDS_PER_THREAD / 2;

/** Rejects like Engine.open. */
export async function openRejoiningEngine(options: RejoiningOptions): Promise<EmbeddedEngine> {
  const { clock, random, settings } = options;
  const port = new RejoiningPort(options);
  await port.join(options.signal);
  const handOver = (closeOptions: EngineCloseOptions | undefined): boolean => {
    port.closeOptions = closeOptions;
    return true;
  };
  const sharing = { ...settings.sharing, member: () => port.member, handOver };
  const engine = await openEmbeddedEngine(port, clock, { ...settings, logsStatus: false, sharing }, random);
  const onClosing = (): void => port.onClosing(scopeOf(engine).deadline!.start());
  EmbeddedEngine.addCloseHooks(engine, { onClosing, onClosed: () => port.closeMember() });
  return engine;
}

/** A node, and the messages that bring another client up to date with it. */
interface SharedNode {
  readonly port: NodePort;
  status: NodeStatus | undefined;
  shared: Opened["shared"];
  growth: FromNode[];
}

class RejoiningPort implements NodePort {
  closeOptions: EngineCloseOptions | undefined;
  attach?: NonNullable<NodePort["attach"]>;
  readonly #options: RejoiningOptions;
  readonly #closing = new AbortController();
  #receive: (messages: readonly FromNode[]) => void = () => {};
  #onExit: (reason: string | undefined) => void = () => {};
  /** The node that discovery has started last, and the one whose responses the application gets. */
  #latest: SharedNode | undefined;
  #node: SharedNode | undefined;
  #replica: Replica | undefined;
  /** Set from the end of a cluster until this replica is ready in its successor. Never rejects. */
  #rejoining: Promise<void> | undefined;
  #failure: EngineError | undefined;
  #isReferenced = true;
  /** Stands in for the node's thread while there is none to keep the process alive. */
  #keepAliveTimer: Timer | undefined;
  #isBetweenNodes = false;
  /** State that each new node must be given again. */
  readonly #replayed = new Map<ToNode["kind"], ToNode>();
  /** The application's watches and kept-alive leases. */
  readonly #streams = new Map<CallId, "watch" | "keepAlive">();

  constructor(options: RejoiningOptions) {
    this.#options = options;
  }

  async join(signal: AbortSignal | undefined): Promise<void> {
    const settings = { ...this.#options.settings, audit: undefined };
    const isRejoining = this.#replica !== undefined;
    const replica = await this.#options.discover({ settings, signal, isRejoining, share: (port) => this.#share(port) });
    assert(this.#latest?.status !== undefined, "the node of a ready replica has opened behind a shared port");
    this.#node = this.#latest;
    const { port } = this.#node;
    this.#replica = replica;
    if (port.attach !== undefined) this.attach = () => this.#attach();
    if (!this.#isReferenced) port.unref();
    replica.onSucceeded = () => void (this.#rejoining = this.#rejoin(replica));
  }

  get member(): EmbeddedEngine {
    return this.#replica!.engine;
  }

  get canRevokeAtExit(): boolean {
    return this.#node!.port.canRevokeAtExit === true;
  }

  onMessages(receive: (messages: readonly FromNode[]) => void): void {
    this.#receive = receive;
    const { status, shared, growth } = this.#node!;
    receive([{ kind: "opened", status: status!, shared }, ...growth]);
  }

  onExit(listener: (reason: string | undefined) => void): void {
    this.#onExit = listener;
  }

  post(messages: readonly ToNode[]): void {
    for (const message of messages) {
      const { kind } = message;
      if (kind === "watch" || kind === "keepAlive") this.#streams.set(message.call, kind);
      else if (kind === "cancel") this.#forget(message.call);
      else if (kind === "announce" || kind === "subscribeAuth" || kind === "certificates") this.#replayed.set(kind, message);
    }
    const isClosing = messages.at(-1)?.kind === "close";
    const calls = isClosing ? messages.slice(0, -1) : messages;
    if (this.#rejoining !== undefined) this.#options.clock.defer(() => this.#reject(calls));
    else if (calls.length > 0) this.#node!.port.post(calls);
    if (isClosing) void this.terminate().then(() => this.#receive([{ kind: "closed" }]));
  }

  ref(): void {
    this.#isReferenced = true;
    this.#node!.port.ref();
    this.#updateKeepAlive();
  }

  unref(): void {
    this.#isReferenced = false;
    this.#node!.port.unref();
    this.#updateKeepAlive();
  }

  #updateKeepAlive(): void {
    this.#keepAliveTimer?.cancel();
    const isNeeded = this.#isReferenced && this.#isBetweenNodes;
    this.#keepAliveTimer = isNeeded ? this.#options.clock.setTimer(TIMER_MS_MAX, () => this.#updateKeepAlive()) : undefined;
  }

  terminate(): Promise<void> {
    return this.closeMember().catch(() => {}); // The engine's close hook reports a failed seal.
  }

  /** The member closes within the same deadline. */
  onClosing(startedAt: number): void {
    scopeOf(this.#replica!.engine).deadline!.start(startedAt);
    this.#replica!.onClosing();
  }

  /** Idempotent. Rejects like Engine.close. */
  async closeMember(): Promise<void> {
    this.#closing.abort();
    await this.#rejoining;
    await this.#replica!.engine.close(this.closeOptions);
  }

  #attach(): ReturnType<NonNullable<NodePort["attach"]>> {
    if (this.#rejoining !== undefined) throw this.#error({ mayHaveApplied: false });
    return this.#node!.port.attach!();
  }

  #forget(call: CallId): void {
    const subscription = this.#replayed.get("subscribeAuth");
    if (subscription?.kind === "subscribeAuth" && subscription.call === call) this.#replayed.delete("subscribeAuth");
    this.#streams.delete(call);
  }

  /** Returns the port for the node's hidden engine. */
  #share(port: NodePort): NodePort {
    const node: SharedNode = (this.#latest = { port, status: undefined, shared: undefined, growth: [] });
    return {
      ...port,
      // The application's report also has the certificates of its servers.
      post: (messages) => port.post(messages.filter(({ kind }) => kind !== "certificates")),
      onMessages: (receive) => port.onMessages((messages) => this.#dispatch(node, messages, receive)),
      onExit: (listener) =>
        port.onExit((reason) => {
          listener(reason);
          if (node === this.#node && this.#rejoining === undefined) this.#onExit(reason);
        }),
    };
  }

  /** Each response goes to the engine that made the call. Both get the node's other messages, but only one logs. */
  #dispatch(node: SharedNode, messages: readonly FromNode[], toHiddenEngine: (messages: readonly FromNode[]) => void): void {
    // A learner that rejoins must begin to do so before the application hears of its removal.
    if (node === this.#node && messages.some(reportsRemoval)) this.#replica!.onRemoved();
    for (const message of messages) {
      const isResponse = "call" in message;
      const isForApplication = isResponse && message.call < MEMBER_CALL_FIRST;
      if (!isForApplication) toHiddenEngine([message.kind === "opened" ? { ...message, firstCall: MEMBER_CALL_FIRST } : message]);
      if (message.kind === "opened" || message.kind === "status") node.status = message.status;
      if (message.kind === "opened" || message.kind === "shared") {
        node.shared = message.shared;
        node.growth = [];
      } else if (message.kind === "sharedGrowth" && node !== this.#node) node.growth.push(message);
      if (node === this.#node && message.kind !== "log" && (isForApplication || !isResponse)) this.#forward(message);
    }
  }

  /** The end of a node that is being replaced is not the end of the application's engine, nor of its watches. */
  #forward(message: FromNode): void {
    if (this.#rejoining === undefined) return this.#receive([message]);
    if (!("call" in message) || this.#streams.get(message.call) === "watch") return;
    const isClosed = message.kind === "failed" && ["CLOSED", "UNAVAILABLE"].includes(message.error.code);
    this.#receive([isClosed ? { ...message, error: toWire(this.#error(message.error)) } : message]);
  }

  #reject(messages: readonly ToNode[]): void {
    for (const message of messages) {
      const call = getResponseId(message);
      if (message.kind === "keepAlive") this.#receive([{ kind: "lost", call: message.call }]);
      // The watch starts on the next node.
      else if (call !== undefined && (message.kind !== "watch" || this.#failure !== undefined))
        this.#receive([{ kind: "failed", call, error: toWire(this.#error({ mayHaveApplied: false })) }]);
    }
  }

  #error({ mayHaveApplied }: { readonly mayHaveApplied: boolean }): EngineError {
    const cause = this.#failure;
    if (cause !== undefined)
      return new EngineError("UNAVAILABLE", `failed to rejoin: ${cause.message}`, { reason: "failed" }, { cause });
    const message = "this replica's cluster has ended, and it is waiting to join the next";
    return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" }, { mayHaveApplied });
  }

  /** Called just before the replica's engine closes. */
  async #rejoin({ engine }: Replica): Promise<void> {
    const status = this.#node!.status!;
    const report = (state: NodeState): void =>
      this.#receive([{ kind: "status", status: { ...status, state, role: "follower", leader: undefined, ready: false } }]);
    const run = async (): Promise<void> => {
      await Promise.resolve();
      report({ kind: "noQuorum" });
      for (const [call, kind] of this.#streams) if (kind === "keepAlive") this.#receive([{ kind: "lost", call }]);
      await engine.close({ leave: false });
      await this.join(this.#closing.signal);
    };
    this.#isBetweenNodes = true;
    this.#updateKeepAlive();
    const joined = run();
    const { settings } = this.#options;
    settings.sharing?.onRejoining?.(joined);
    try {
      await joined;
    } catch (error) {
      this.#failure = asEngineError(error);
      if (this.#closing.signal.aborted) return;
      const message = "failed to rejoin; restart this replica";
      const reason = this.#failure.message;
      logOrWarn(settings.log, { level: "error", message, fields: { reason } }, `${message}: ${reason}`);
      return report({ kind: "failed", error: toWire(this.#failure) });
    } finally {
      this.#isBetweenNodes = false;
      this.#updateKeepAlive();
    }
    this.#rejoining = undefined;
    const { port, shared, growth, status: current } = this.#node!;
    for (const [call, kind] of this.#streams) if (kind === "keepAlive") this.#streams.delete(call);
    port.post([...this.#replayed.values()]);
    const table: FromNode[] = shared === undefined ? [] : [{ kind: "shared", shared }, ...growth];
    this.#receive([...table, { kind: "status", status: current! }, { kind: "restored" }]);
  }
}

function reportsRemoval(message: FromNode): boolean {
  return message.kind === "status" && message.status.state.kind === "removed";
}
