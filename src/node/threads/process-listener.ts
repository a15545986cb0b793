/**
 * Attaches other processes to the node, through a socket in the data directory. Each connection is
 * an attachment like that of a thread (attachments.ts). It is served on the node's thread, so a
 * blocked application in the host process does not affect the others.
 */
import type { Socket } from "node:net";
import { EngineError, messageOf, toWire } from "../../errors.ts";
import { PrivateListener } from "../../host/ipc/node-private-socket.ts";
import { threadOfCall } from "../../protocol/call-ids.ts";
import { getUnreadBytes } from "../../protocol/call-table.ts";
import { PROCESS_ATTACHMENTS_MAX, PROCESS_CALL_BYTES_MAX } from "../../protocol/limits.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { digestOption } from "../../protocol/processes/option-digest.ts";
import {
  encodeProcessFrame,
  ProcessFrameReader,
  writeProcessFrames,
  type ProcessFrame,
} from "../../protocol/processes/process-frames.ts";
import {
  isSharedCall,
  NODE_SOCKET,
  PROCESS_PROTOCOL,
  type HostDescription,
  type ProcessHello,
  type StandbyNotice,
  type ToProcess,
} from "../../protocol/processes/process-messages.ts";
import { Succession } from "../../protocol/succession.ts";
import type { Attachment, AttachmentPort, Attachments } from "./attachments.ts";
import type { Clock } from "../../host/time/clock.ts";

/**
 * A process that leaves this much unread is disconnected, and resumes when it runs again. Responses
 * and watches have much lower limits of their own, so this only catches notifications.
 */
const PROCESS_UNSENT_BYTES_MAX = 1 << 30;
/** Sent responses are reported to the node in units of this size, because each report costs an iteration. */
const CONSUMED_REPORT_BYTES = 256 << 10;

/** Plain data, passed to the node's thread. */
export interface ProcessListenerOptions {
  /** The directory of the socket. The host holds its lock. */
  readonly directory: string;
  readonly description: HostDescription;
  /** The memory of the host's Succession. */
  readonly succession: SharedArrayBuffer;
  /**
   * Whether discovery may still replace this node. Processes then wait for accept(). They already
   * count as successors, so that a host that closes right after opening does not leave the cluster.
   */
  readonly isProvisional: boolean;
}

export interface ListenerNode {
  readonly attachments: Attachments;
  revision(): number;
  /** Sends a message to the thread that opened the node. */
  notifyHost(message: FromNode): void;
}

/** The simulator has its own sockets. */
type Listen = (...args: ConstructorParameters<typeof PrivateListener>) => Pick<PrivateListener, "close">;

export class ProcessListener {
  readonly #listener: Pick<PrivateListener, "close">;
  readonly #connections = new Map<Socket, AttachedProcess>();
  readonly #succession: Succession;
  #isAccepting: boolean;

  /** Starts listening. A failure is logged, and leaves the node to this process alone. */
  constructor(options: ProcessListenerOptions, node: ListenerNode, listen: Listen = (...args) => new PrivateListener(...args)) {
    const { directory } = options;
    const succession = (this.#succession = new Succession(options.succession));
    const candidates = new StandbyCandidates();
    const message = "failed to accept other processes on the data directory";
    const warn = (error: unknown): void =>
      node.notifyHost({ kind: "log", level: "warn", message, fields: { reason: messageOf(error) } });
    this.#isAccepting = !options.isProvisional;
    const onConnection = (socket: Socket): void => {
      // Leave capacity to respond to those that exceed the limit.
      if (this.#connections.size >= 2 * PROCESS_ATTACHMENTS_MAX) {
        socket.destroy();
        return;
      }
      const connection = new AttachedProcess(socket, options.description, succession, { ...node, candidates });
      this.#connections.set(socket, connection);
      socket.once("close", () => this.#connections.delete(socket));
      if (this.#isAccepting) connection.accept();
    };
    this.#listener = listen(`${directory}/${NODE_SOCKET}`, onConnection, warn);
  }

  accept(): void {
    this.#isAccepting = true;
    for (const connection of this.#connections.values()) connection.accept();
  }

  /** A write to a connection that its process has closed fails by the next iteration of the event loop (succession.ts). */
  async callRoll(clock: Clock): Promise<void> {
    this.#listener.close();
    for (const connection of this.#connections.values()) connection.pong();
    await new Promise<void>((resolve) => clock.defer(() => clock.defer(resolve)));
    for (const [socket, connection] of this.#connections) if (!socket.writable) connection.leaveSuccession();
    this.#succession.markCounted();
  }

  /**
   * Disconnects all processes. Call it before the node starts closing, so that they retry their
   * calls on the next node instead of seeing them rejected.
   */
  close(): void {
    this.#listener.close();
    for (const [socket, connection] of this.#connections) {
      // The pong tells the process the last revision, so that it can check that the next node has lost no writes.
      connection.pong();
      socket.destroy();
    }
  }
}

/** The attached processes that can be the standby. Only one is, because a standby costs memory. */
class StandbyCandidates {
  readonly #processes = new Set<AttachedProcess>();
  #standby: AttachedProcess | undefined;

  add(candidate: AttachedProcess): void {
    this.#processes.add(candidate);
    this.choose();
    if (candidate !== this.#standby) candidate.notifyStandby("other");
  }

  remove(candidate: AttachedProcess): void {
    if (this.#processes.delete(candidate)) this.choose();
  }

  /** Prefers the oldest process that has not been told to stop. */
  choose(): void {
    const processes = [...this.#processes];
    const best = processes.find(({ isStopping }) => !isStopping) ?? processes[0];
    if (best === this.#standby) return;
    this.#standby?.notifyStandby("other");
    this.#standby = best;
    best?.notifyStandby("self");
  }
}

type ConnectionNode = ListenerNode & { readonly candidates: StandbyCandidates };

class AttachedProcess implements AttachmentPort {
  isStopping = false;
  readonly #socket: Socket;
  readonly #description: HostDescription;
  readonly #succession: Succession;
  readonly #node: ConnectionNode;
  #attachment: Attachment | undefined;
  #isSuccessor = false;
  #isElsewhere = false;
  #isWelcomed = false;
  #isAccepted = false;
  #unreportedBytes = 0;

  constructor(socket: Socket, description: HostDescription, succession: Succession, node: ConnectionNode) {
    this.#socket = socket;
    this.#description = description;
    this.#succession = succession;
    this.#node = node;
    const reader = new ProcessFrameReader(PROCESS_CALL_BYTES_MAX);
    socket.on("data", (chunk: Buffer) => {
      try {
        this.#onFrames(reader.push(chunk));
      } catch {
        socket.destroy();
      }
    });
    socket.on("drain", () => socket.resume());
    socket.on("error", () => socket.destroy());
    socket.once("close", () => {
      this.leaveSuccession();
      node.candidates.remove(this);
      this.#attachment?.detach();
      node.notifyHost({ kind: "processDetached" });
    });
  }

  accept(): void {
    this.#isAccepted = true;
    this.#attachIfDue();
  }

  notifyStandby(standby: StandbyNotice["standby"]): void {
    this.#send([{ kind: "standby", standby }]);
  }

  pong(): void {
    this.#send([{ kind: "pong" }]);
  }

  #attachIfDue(): void {
    if (this.#isWelcomed && this.#isAccepted && this.#socket.writable)
      this.#attachment ??= this.#node.attachments.attach(this, "process");
  }

  #onFrames(frames: readonly ProcessFrame[]): void {
    const calls: ToNode[] = [];
    for (const { message } of frames) {
      if (!this.#socket.writable) return;
      if (this.#attachment === undefined) this.#onHello(message as ProcessHello);
      else if (message.kind === "ping") this.pong();
      else if (message.kind === "stopping") this.#onStopping();
      else if (!isSharedCall(message)) this.#rejectCall(message);
      else if ("call" in message && threadOfCall(message.call) !== this.#attachment.thread) this.#socket.destroy();
      else if (message.kind === "close" && !this.leaveSuccession()) this.#socket.destroy();
      else calls.push(message);
    }
    this.#attachment?.receive(calls);
    // Backpressure: take no more calls from a process that is not reading its responses.
    if (this.#socket.writableNeedDrain) this.#socket.pause();
  }

  #onHello({ kind, protocol, isSuccessor, canStandBy, processKey }: ProcessHello): void {
    if (kind !== "hello" || this.#isWelcomed) {
      this.#socket.destroy();
      return;
    }
    const options = Object.fromEntries(
      Object.entries(this.#description.options).map(([name, text]) => [name, digestOption(text)]),
    );
    this.#send([{ kind: "welcome", protocol: PROCESS_PROTOCOL, ...this.#description, options }]);
    if (protocol !== PROCESS_PROTOCOL) return this.close();
    if (isSuccessor && !this.#succession.add()) {
      this.#socket.destroy();
      return;
    }
    this.#isSuccessor = isSuccessor;
    this.#isElsewhere = isSuccessor && processKey !== this.#description.processKey;
    if (this.#isElsewhere) this.#succession.countElsewhere(1);
    this.#isWelcomed = true;
    // An engine in the host's own process cannot be the standby, because it would die with the host.
    if (canStandBy && this.#isElsewhere) this.#node.candidates.add(this);
    this.#attachIfDue();
  }

  #onStopping(): void {
    if (!this.#isSuccessor || this.isStopping) return;
    this.isStopping = true;
    this.#succession.countStopping(1);
    this.#node.candidates.choose();
  }

  /** Returns false if the host already relies on this process to take over. */
  leaveSuccession(): boolean {
    if (!this.#isSuccessor) return true;
    this.#isSuccessor = false;
    if (this.#isElsewhere) this.#succession.countElsewhere(-1);
    // In this order, the host never sees this process as a successor that stays.
    const isReleased = this.#succession.remove();
    if (this.isStopping) this.#succession.countStopping(-1);
    return isReleased;
  }

  #rejectCall({ kind, call }: { readonly kind: string; readonly call?: unknown }): void {
    if (typeof call !== "number") return;
    const { pid, version } = this.#description;
    const message = `process ${pid} runs the node with d-engine ${version}, which does not support this "${kind}" call`;
    this.#send([
      { kind: "failed", call, error: toWire(new EngineError("UNSUPPORTED", message, { feature: kind, server: "engine" })) },
    ]);
  }

  post(messages: readonly FromNode[]): void {
    const sent: FromNode[] = [];
    let reader = 0;
    let bytes = this.#unreportedBytes;
    for (const message of messages) {
      if (message.kind === "shared" || message.kind === "sharedGrowth") continue;
      sent.push(message.kind === "opened" ? { ...message, shared: undefined } : message);
      if ("call" in message) {
        reader = message.call;
        bytes += getUnreadBytes(message);
      }
    }
    this.#unreportedBytes = bytes < CONSUMED_REPORT_BYTES ? bytes : 0;
    // A response that the kernel has accepted no longer takes this process's memory.
    this.#send(
      sent,
      bytes < CONSUMED_REPORT_BYTES ? undefined : () => this.#attachment?.receive([{ kind: "consumed", reader, bytes }]),
    );
  }

  #send(messages: readonly ToProcess[], onWritten?: () => void): void {
    const socket = this.#socket;
    if (!socket.writable || messages.length === 0) return;
    if (socket.writableLength > PROCESS_UNSENT_BYTES_MAX) {
      socket.destroy();
      return;
    }
    const revision = this.#node.revision();
    const frames = messages.map((message) => encodeProcessFrame(message, revision));
    writeProcessFrames(socket, frames, onWritten);
  }

  close(): void {
    this.#socket.destroySoon();
  }
}
