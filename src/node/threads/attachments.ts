/**
 * Lets several threads of a process share one node. Each thread has its own boundary, with its own
 * calls, watches, kept-alive leases, pins and credit. Thread 0, the host, opened the node. The
 * others come and go, and whatever one leaves behind when it exits is canceled.
 *
 * Each thread allocates call IDs from its own range, so this file routes responses by ID and the
 * node need not know about threads. It only relays messages, and has no sockets, clock or data.
 */
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { isLongLivedCall } from "../../protocol/call-table.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import { CALL_IDS_PER_THREAD, threadOfCall } from "../../protocol/call-ids.ts";
import { ATTACHMENTS_MAX, PROCESS_ATTACHMENTS_MAX } from "../../protocol/limits.ts";
import { toWire, overLimitError } from "../../errors.ts";

/** The port through which the node sends messages to one thread. */
export interface AttachmentPort {
  /**
   * Sends messages to thread `thread`. For a buffer that goes to several threads, `transferTo` gives the
   * thread that it may be transferred to. The others get copies.
   */
  post(messages: readonly FromNode[], thread: number, transferTo: ReadonlyMap<ArrayBufferLike, number>): void;
  /** Closes the port. Nothing is sent afterward. */
  close(): void;
}

/** Delivers calls to the node. */
type Receive = (messages: readonly ToNode[]) => void;

const NO_TRANSFERS: ReadonlyMap<ArrayBufferLike, number> = new Map();

/** All the threads that use one node. */
export class Attachments {
  readonly #hostPort: AttachmentPort;
  readonly #receive: Receive;
  readonly #attached = new Map<number, Attachment>();
  /** The last ID used under each thread number. The next thread with that number continues from there. */
  readonly #lastIds = new Map<number, CallId>();

  constructor(options: { readonly hostPort: AttachmentPort; readonly receive: Receive }) {
    this.#hostPort = options.hostPort;
    this.#receive = options.receive;
  }

  get count(): number {
    return this.#attached.size;
  }

  /**
   * Attaches another thread, which receives either "opened", with its first ID, or "openFailed". Those of
   * other processes have their own numbers and limit.
   */
  attach(port: AttachmentPort, kind: "thread" | "process" = "thread"): Attachment | undefined {
    const [first, max] = kind === "thread" ? [1, ATTACHMENTS_MAX] : [ATTACHMENTS_MAX + 1, PROCESS_ATTACHMENTS_MAX];
    let thread = first;
    while (this.#attached.has(thread)) thread++;
    if (thread >= first + max) {
      const what = kind === "thread" ? "threads" : "connections of other processes";
      const message = `too many ${what} attached to this engine (limit ${max})`;
      const error = toWire(overLimitError(message, "attachments", max, RETRY_AFTER_RESOURCE_MS));
      port.post([{ kind: "openFailed", error }, { kind: "closed" }], thread, NO_TRANSFERS);
      port.close();
      return undefined;
    }
    const firstCall = Math.max(thread * CALL_IDS_PER_THREAD, this.#lastIds.get(thread) ?? 0) + 1;
    const attachment = new Attachment(firstCall, port, this.#receive, (lastId) => {
      this.#attached.delete(thread);
      this.#lastIds.set(thread, lastId);
    });
    this.#attached.set(thread, attachment);
    this.#receive([{ kind: "attach", call: firstCall }]);
    return attachment;
  }

  /** Routes the node's messages to their threads. */
  deliver(messages: readonly FromNode[]): void {
    if (this.#attached.size === 0) return this.#hostPort.post(messages, 0, NO_TRANSFERS);
    const messagesByThread = new Map<number, FromNode[]>();
    const transferTo = new Map<ArrayBufferLike, number>();
    for (const message of messages) this.#route(message, messagesByThread, transferTo);
    // Deliver in thread order, so that a buffer is transferred only to its last recipient.
    for (const thread of [...messagesByThread.keys()].sort((a, b) => a - b)) {
      const list = messagesByThread.get(thread)!;
      if (thread === 0) this.#hostPort.post(list, 0, transferTo);
      else this.#attached.get(thread)?.deliver(list, transferTo);
    }
    if (messages.some(({ kind }) => kind === "closed")) for (const attachment of this.#attached.values()) attachment.close();
  }

  #route(message: FromNode, messagesByThread: Map<number, FromNode[]>, transferTo: Map<ArrayBufferLike, number>): void {
    if (message.kind === "opened") {
      const thread = message.firstCall === undefined ? 0 : threadOfCall(message.firstCall);
      const attachment = this.#attached.get(thread);
      if (attachment !== undefined) attachment.isOpen = true;
      return append(messagesByThread, thread, message);
    }
    if ("call" in message) {
      const thread = threadOfCall(message.call);
      // Watches on several threads may share the same bytes.
      if (message.kind === "watchUpdate")
        transferTo.set(message.bytes.buffer, Math.max(thread, transferTo.get(message.bytes.buffer) ?? 0));
      const isFinal =
        message.kind === "lost" || message.kind === "failed" || (message.kind === "watchUpdate" && message.type === "ended");
      this.#attached.get(thread)?.onResponse(message.call, isFinal);
      return append(messagesByThread, thread, message);
    }
    append(messagesByThread, 0, message);
    if (message.kind === "log" || message.kind === "openFailed") return;
    for (const [thread, { isOpen }] of this.#attached) if (isOpen) append(messagesByThread, thread, message);
  }
}

/** One thread's attachment to the node. */
export class Attachment {
  /** Set once the node's first message to the thread is sent. From then on it also receives broadcasts. */
  isOpen = false;
  readonly thread: number;
  readonly #port: AttachmentPort;
  readonly #receive: Receive;
  readonly #onClose: (lastId: CallId) => void;
  readonly #firstCall: CallId;
  /**
   * Calls to cancel when the thread exits, mapped to whether the node keeps state for them after
   * responding.
   */
  readonly #calls = new Map<CallId, boolean>();
  #lastId: CallId;
  #isClosed = false;

  constructor(firstCall: CallId, port: AttachmentPort, receive: Receive, onClose: (lastId: CallId) => void) {
    this.thread = threadOfCall(firstCall);
    this.#firstCall = firstCall;
    this.#lastId = firstCall;
    this.#port = port;
    this.#receive = receive;
    this.#onClose = onClose;
  }

  /** Handles the thread's messages. "close" ends the attachment, never the node. */
  receive(messages: readonly ToNode[]): void {
    if (this.#isClosed) return;
    let count = 0;
    for (const message of messages) {
      if (message.kind === "close") break;
      this.#track(message);
      count++;
    }
    if (count > 0) this.#receive(count === messages.length ? messages : messages.slice(0, count));
    if (count < messages.length) this.detach();
  }

  #track(message: ToNode): void {
    if (message.kind === "cancel") this.#calls.delete(message.call);
    if (message.kind === "cancel" || !("call" in message)) return;
    const { call } = message;
    if (call > this.#lastId) this.#lastId = call;
    this.#calls.set(call, isLongLivedCall(message));
  }

  /** Forgets a call once the node keeps no more state for it. A final response ends even a long-lived one, such as a watch. */
  onResponse(id: CallId, isFinal: boolean): void {
    if (isFinal || this.#calls.get(id) === false) this.#calls.delete(id);
  }

  deliver(messages: readonly FromNode[], transferTo: ReadonlyMap<ArrayBufferLike, number>): void {
    const rejection = this.isOpen
      ? undefined
      : messages.find((message) => message.kind === "failed" && message.call === this.#firstCall);
    if (rejection?.kind === "failed") {
      this.#port.post([{ kind: "openFailed", error: rejection.error }], this.thread, transferTo);
      this.close();
    } else this.#port.post(messages, this.thread, transferTo);
  }

  /** Cancels everything that the thread holds on the node, after it has closed its end or exited. */
  detach(): void {
    if (this.#isClosed) return;
    const cancellations = [...this.#calls.keys()].map((call): ToNode => ({ kind: "cancel", call }));
    this.#calls.clear();
    cancellations.push({ kind: "consumed", reader: this.#firstCall, bytes: Number.POSITIVE_INFINITY });
    this.#receive(cancellations);
    this.#port.post([{ kind: "closed" }], this.thread, NO_TRANSFERS);
    this.close();
  }

  /** Called when the node has stopped or has rejected the thread. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#port.close();
    this.#onClose(this.#lastId);
  }
}

function append(messagesByThread: Map<number, FromNode[]>, thread: number, message: FromNode): void {
  messagesByThread.getOrInsert(thread, []).push(message);
}
