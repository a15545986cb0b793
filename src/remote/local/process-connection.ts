/** A connection to the node that another process, or another engine of this one, runs on the same data directory. */
import type { Socket } from "node:net";
import { readBatchSession } from "../../core/batch.ts";
import { EngineError, fromWire, invalidArgument, messageOf, toWire } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { connectPrivately } from "../../host/ipc/node-private-socket.ts";
import { ownProcessKey } from "../../host/process/node-process-identity.ts";
import { RUNTIME } from "../../host/node-runtime.ts";
import { PROCESS_CALL_BYTES_MAX } from "../../protocol/limits.ts";
import type { CallId, FromNode, NodeStatus, ToNode } from "../../protocol/messages.ts";
import {
  encodeProcessFrame,
  ProcessFrameReader,
  writeProcessFrames,
  type ProcessFrame,
} from "../../protocol/processes/process-frames.ts";
import {
  NODE_SOCKET,
  PROCESS_PROTOCOL,
  type FromProcess,
  type ProcessWelcome,
  type StandbyNotice,
  type ToProcess,
} from "../../protocol/processes/process-messages.ts";
import { VERSION } from "../../version.ts";
import type { MemberLimits } from "../../wire/remote-protocol.ts";
import { ConnectionEmitter, noEndpointError, type MemberConnection } from "../routing/member-connection.ts";
import { INTERNAL_CALL_ID_FIRST } from "../routing/router.ts";
import { LOCAL_PING_MS } from "../limits.ts";
import { realTime } from "../../host/time/node-timers.ts";

/** After this many silent intervals, it stops being ready. The node's thread normally responds within milliseconds. */
const LOCAL_SILENT_INTERVALS_MAX = 3;

export interface ProcessConnectionOptions {
  /** The directory of the node's socket. */
  readonly directory: string;
  readonly isSuccessor: boolean;
  /** Ends the attempt, and later the connection. */
  readonly signal: AbortSignal;
  /** Called if the listener belongs to another user. */
  readonly onDenied?: (() => void) | undefined;
  /** The simulator has its own sockets and processes. */
  readonly connect?: typeof connectPrivately | undefined;
  readonly processKey?: string | undefined;
}

/**
 * Resolves with undefined if no node accepts the connection. Rejects with INCOMPATIBLE, OVERLOADED or
 * CLOSED, or with the error that the node has failed with.
 */
export function openProcessConnection(options: ProcessConnectionOptions): Promise<ProcessConnection | undefined> {
  return new Promise((resolve, reject) => {
    const { directory, signal, onDenied, connect = connectPrivately } = options;
    if (signal.aborted) return resolve(undefined);
    let socket: Socket;
    try {
      socket = connect(`${directory}/${NODE_SOCKET}`, () => {
        const connection: ProcessConnection = new ProcessConnection(socket, options, (error) =>
          error === undefined ? resolve(connection) : reject(error),
        );
      });
    } catch {
      return resolve(undefined);
    }
    const destroy = (): void => void socket.destroy();
    signal.addEventListener("abort", destroy);
    socket.on("error", ({ code }: NodeJS.ErrnoException) => {
      if (code === "EACCES" || code === "EPERM") onDenied?.();
      destroy();
    });
    socket.once("close", () => {
      signal.removeEventListener("abort", destroy);
      resolve(undefined);
    });
  });
}

export class ProcessConnection extends ConnectionEmitter implements MemberConnection {
  readonly protocol = "local";
  /** Both are set by the handshake, before the connection is handed out. */
  host!: ProcessWelcome;
  status!: NodeStatus;
  revision = 0;
  readonly bytesReceived = 0;
  /** Resolves when the socket has closed, with whether the node had acknowledged close(). */
  readonly ended: Promise<boolean>;
  /** Receives the messages that respond to no routed call, whether or not there is a listener. */
  onNotice: ((message: FromNode & { readonly kind: "status" | "authUpdate" }) => void) | undefined;
  /** Which successor the node has chosen as its standby, if any. */
  standby: StandbyNotice["standby"] | undefined;
  onStandby: (() => void) | undefined;
  /** Whether the node has acknowledged close(). */
  isReleased = false;
  readonly #socket: Socket;
  readonly #processKey: string;
  readonly #onHandshake: (error?: EngineError) => void;
  #firstCall = 0;
  /** The frames that wait for flush(). */
  #corked: Uint8Array[] | undefined;
  #silentIntervals = 0;
  /** The node's own status, while `status` reports its silence. */
  #statusBeforeSilence: NodeStatus | undefined;

  constructor(socket: Socket, options: ProcessConnectionOptions, onHandshake: (error?: EngineError) => void) {
    super();
    const { isSuccessor, processKey = ownProcessKey() } = options;
    this.#processKey = processKey;
    this.#socket = socket;
    this.#onHandshake = onHandshake;
    const reader = new ProcessFrameReader(Number.POSITIVE_INFINITY);
    let reason = "the process that ran the node has stopped";
    socket.on("data", (chunk: Buffer) => {
      try {
        this.#onHeard();
        for (const frame of reader.push(chunk)) this.#onFrame(frame);
      } catch (error) {
        reason = `invalid response from the node: ${messageOf(error)}`;
        socket.destroy();
      }
    });
    this.ended = new Promise((resolve) =>
      socket.once("close", () => {
        this.end(noEndpointError(reason));
        resolve(this.isReleased);
      }),
    );
    // A standby thread relies on Node.js to queue messages while it has no listener.
    const canStandBy = isSuccessor && RUNTIME === "Node.js";
    this.#write({ kind: "hello", protocol: PROCESS_PROTOCOL, isSuccessor, canStandBy, processKey });
  }

  get isInHostProcess(): boolean {
    return this.host.processKey === this.#processKey;
  }

  /** Unlike `isEnded`, this is not true yet while the node acknowledges close(). */
  get isLost(): boolean {
    return this.#socket.destroyed;
  }

  get limits(): MemberLimits {
    return { ...this.host.limits, maxMessageBytes: PROCESS_CALL_BYTES_MAX };
  }

  send(call: ToNode): void {
    if (this.isEnded || this.#write(this.#toNodeCall(call)) || !("call" in call)) return;
    const error = toWire(invalidArgument("request", `exceeds ${PROCESS_CALL_BYTES_MAX} bytes`));
    realTime.queueMicrotask(() => this.emit({ kind: "failed", call: call.call, error }));
  }

  announceStop(): void {
    this.#write({ kind: "stopping" });
  }

  /** Does nothing. The router's pings serve to switch to another member, but there is no other node here. See monitor(). */
  ping(): void {}

  /**
   * Reports the node as unavailable while it is silent, as when its process is suspended. Silence is
   * counted in timer ticks, so that time during which this thread was blocked does not count.
   */
  monitor(clock: Clock, onSilent: (problem: string) => void): void {
    clock.setTimer(LOCAL_PING_MS, () => {
      if (this.isEnded) return;
      if (this.#silentIntervals === 0) this.#write({ kind: "ping" });
      if (this.#silentIntervals++ === LOCAL_SILENT_INTERVALS_MAX) {
        const problem = `process ${this.host.pid}, which runs the node, does not respond; is it paused, or its disk stalled?`;
        const status = this.status;
        this.#statusBeforeSilence = status;
        onSilent(problem);
        this.#setStatus({ ...leaderlessStatus(status, { kind: "noQuorum" }), peerProblems: [problem] });
      }
      this.monitor(clock, onSilent);
    });
  }

  #onHeard(): void {
    const status = this.#statusBeforeSilence;
    this.#silentIntervals = 0;
    this.#statusBeforeSilence = undefined;
    if (status !== undefined) this.#setStatus(status);
  }

  #setStatus(status: NodeStatus): void {
    this.status = status;
    this.onNotice?.({ kind: "status", status });
    this.emit({ kind: "status", status });
  }

  protected override release(): void {
    this.#write({ kind: "close", timeoutMs: 0 });
  }

  /** Returns false if the message is too large. */
  #write(message: FromProcess): boolean {
    const frame = encodeProcessFrame(message);
    if (frame.length > PROCESS_CALL_BYTES_MAX) return false;
    if (this.#corked !== undefined) this.#corked.push(frame);
    else if (this.#socket.writable) {
      // A lone call goes out at once, in case the caller blocks next. Those that follow it share one system call.
      this.#socket.write(frame);
      this.cork();
    }
    return true;
  }

  /** Holds frames back until flush(), or at most until the next microtask. */
  cork(): void {
    if (this.#corked !== undefined) return;
    this.#corked = [];
    void Promise.resolve().then(() => this.flush());
  }

  flush(): void {
    const frames = this.#corked ?? [];
    this.#corked = undefined;
    if (frames.length > 0 && this.#socket.writable) writeProcessFrames(this.#socket, frames);
  }

  #onFrame(frame: ProcessFrame): void {
    const message = frame.message as ToProcess;
    this.revision = Math.max(this.revision, frame.revision);
    if (message.kind === "welcome") {
      this.host = message;
      this.#socket.unref();
      if (message.protocol !== PROCESS_PROTOCOL) this.#onHandshake(incompatibleError(message));
    } else if (message.kind === "opened") {
      this.status = message.status;
      this.#firstCall = message.firstCall!;
      this.#onHandshake();
    } else if (message.kind === "standby") {
      if (this.standby === message.standby) return;
      this.standby = message.standby;
      this.onStandby?.();
    } else if (message.kind === "openFailed") this.#onHandshake(fromWire(message.error));
    else if (message.kind === "closed") this.isReleased = true;
    else if (message.kind === "status") this.#setStatus(message.status);
    else if (message.kind === "authUpdate") this.onNotice?.({ ...message, call: this.#fromNodeId(message.call) });
    else if ("call" in message) {
      (message as { call: CallId }).call = this.#fromNodeId(message.call);
      this.emit(message);
    }
  }

  #toNodeCall(call: ToNode): ToNode {
    if (call.kind === "watchCredit") return { ...call, watches: Array.from(call.watches, (id) => this.#toNodeId(id)) };
    if (call.kind === "watchProgress") return { ...call, watch: this.#toNodeId(call.watch) };
    if (call.kind === "threadReport") return { ...call, sender: this.#toNodeId(call.sender) };
    if (!("call" in call)) return call;
    const id = this.#toNodeId(call.call);
    if (call.kind === "write") return { ...call, call: id, inSessions: readBatchSession(call.record) !== undefined };
    if (call.kind === "range") return { ...call, call: id, pinned: call.pinned && this.#toNodeId(call.pinned) };
    if (call.kind === "receive") return { ...call, call: id, subscription: this.#toNodeId(call.subscription) };
    if (call.kind === "snapshot") return { ...call, call: id, snapshot: call.snapshot && this.#toNodeId(call.snapshot) };
    return { ...call, call: id };
  }

  /**
   * Maps a call's ID, which stays the same across takeovers, into the range that the current node has assigned. The caller's IDs
   * take the even offsets, and the router's own the odd ones.
   */
  #toNodeId(id: CallId): CallId {
    return this.#firstCall + (id < INTERNAL_CALL_ID_FIRST ? 2 * id : 2 * (id - INTERNAL_CALL_ID_FIRST) + 1);
  }

  #fromNodeId(id: CallId): CallId {
    const offset = id - this.#firstCall;
    return offset % 2 === 0 ? offset / 2 : INTERNAL_CALL_ID_FIRST + (offset - 1) / 2;
  }
}

function incompatibleError({ pid, version, protocol }: ProcessWelcome): EngineError {
  const message =
    `process ${pid} runs the node with d-engine ${version}, ` +
    `which cannot share a data directory with ${VERSION}; stop it first`;
  const details = { resource: "process protocol", found: String(protocol), supported: String(PROCESS_PROTOCOL) };
  return new EngineError("INCOMPATIBLE", message, details);
}

/** Returns the status to report for a node that cannot be reached. */
export function leaderlessStatus(status: NodeStatus, state: NodeStatus["state"]): NodeStatus {
  return { ...status, state, role: "follower", leader: undefined, ready: false };
}
