/**
 * Lets several threads of a process share one node. Each thread has its own boundary, with its own
 * calls, watches, kept-alive leases, pins and credit. Thread 0 opened the node and owns it. The
 * others come and go, and whatever one leaves behind when it exits is canceled.
 *
 * Each thread allocates call IDs from its own range, so this file routes responses by ID and the
 * node need not know about threads. It only relays messages, and has no sockets, clock or data.
 */
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";
import { isHeldCall } from "../context/call-table.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { ATTACHMENT_IDS, ATTACHMENTS_MAX, ownerOf } from "../context/call-ids.ts";
import { EngineError, toWire } from "../../errors.ts";

/** The port through which the node sends messages to one thread. */
export interface AttachmentPort {
  /**
   * Sends messages to thread `own`. For a buffer that goes to several threads, `taker` gives the
   * thread that it may be transferred to. The others get copies.
   */
  post(messages: readonly FromNode[], own: number, taker: ReadonlyMap<ArrayBufferLike, number>): void;
  /** Closes the port. Nothing is sent afterward. */
  close(): void;
}

const NO_TAKERS: ReadonlyMap<ArrayBufferLike, number> = new Map();

/** All the threads that use one node. */
export class Attachments {
  readonly #first: AttachmentPort;
  readonly #receive: (messages: readonly ToNode[]) => void;
  readonly #attached = new Map<number, Attachment>();
  /** The last ID used under each thread number. The next thread with that number continues from there. */
  readonly #lastIds = new Map<number, CallId>();

  /** `first` is the port to the thread that opened the node, and `receive` delivers to the node. */
  constructor(options: { readonly first: AttachmentPort; readonly receive: (messages: readonly ToNode[]) => void }) {
    this.#first = options.first;
    this.#receive = options.receive;
  }

  get count(): number {
    return this.#attached.size;
  }

  /** Attaches another thread, which receives either "opened", with its first ID, or "openFailed". */
  attach(port: AttachmentPort): Attachment | undefined {
    let own = 1;
    while (this.#attached.has(own)) own++;
    if (own > ATTACHMENTS_MAX) {
      const limit = { limit: "attachments", max: ATTACHMENTS_MAX, retryAfterMs: RETRY_AFTER_RESOURCE_MS };
      const error = toWire(
        new EngineError("OVERLOADED", `too many threads attached to this engine (limit ${ATTACHMENTS_MAX})`, limit),
      );
      port.post([{ kind: "openFailed", error }, { kind: "closed" }], own, NO_TAKERS);
      port.close();
      return undefined;
    }
    const firstCall = Math.max(own * ATTACHMENT_IDS, this.#lastIds.get(own) ?? 0) + 1;
    const attachment = new Attachment({
      own,
      firstCall,
      port,
      receive: this.#receive,
      onEnd: (lastId) => {
        this.#attached.delete(own);
        this.#lastIds.set(own, lastId);
      },
    });
    this.#attached.set(own, attachment);
    this.#receive([{ kind: "attach", call: firstCall }]);
    return attachment;
  }

  /** Routes the node's messages to their threads. */
  deliver(messages: readonly FromNode[]): void {
    if (this.#attached.size === 0) return this.#first.post(messages, 0, NO_TAKERS);
    const lists = new Map<number, FromNode[]>();
    const takers = new Map<ArrayBufferLike, number>();
    for (const message of messages) this.#sort(message, lists, takers);
    // Deliver in thread order, so that a buffer is transferred only to its last recipient.
    for (const own of [...lists.keys()].sort((one, other) => one - other)) {
      const list = lists.get(own)!;
      if (own === 0) this.#first.post(list, 0, takers);
      else this.#attached.get(own)?.deliver(list, takers);
    }
    if (messages.some(({ kind }) => kind === "closed")) for (const attachment of this.#attached.values()) attachment.end();
  }

  #sort(message: FromNode, lists: Map<number, FromNode[]>, takers: Map<ArrayBufferLike, number>): void {
    if (message.kind === "opened") {
      const own = message.firstCall === undefined ? 0 : ownerOf(message.firstCall);
      const attachment = this.#attached.get(own);
      if (attachment !== undefined) attachment.isOpen = true;
      return add(lists, own, message);
    }
    if ("call" in message) {
      const own = ownerOf(message.call);
      // Watches on several threads may share the same bytes.
      if (message.kind === "watched") takers.set(message.bytes.buffer, Math.max(own, takers.get(message.bytes.buffer) ?? 0));
      const isEnd =
        message.kind === "lost" || message.kind === "failed" || (message.kind === "watched" && message.what === "ended");
      if (isEnd) this.#ended(message.call);
      else this.#attached.get(own)?.onAnswer(message.call);
      return add(lists, own, message);
    }
    add(lists, 0, message);
    if (message.kind === "log" || message.kind === "openFailed") return;
    for (const [own, { isOpen }] of this.#attached) if (isOpen) add(lists, own, message);
  }

  #ended(id: CallId): void {
    this.#attached.get(ownerOf(id))?.onEnded(id);
  }
}

/** One thread's attachment to the node. */
export class Attachment {
  /** Set once the node's first message to the thread is sent. From then on it also receives broadcasts. */
  isOpen = false;
  readonly #own: number;
  readonly #port: AttachmentPort;
  readonly #receive: (messages: readonly ToNode[]) => void;
  readonly #onEnd: (lastId: CallId) => void;
  readonly #firstCall: CallId;
  /**
   * Calls to cancel when the thread exits, mapped to whether the node keeps state for them after
   * responding.
   */
  readonly #calls = new Map<CallId, boolean>();
  #lastId: CallId;
  #isEnded = false;

  constructor(options: {
    readonly own: number;
    readonly firstCall: CallId;
    readonly port: AttachmentPort;
    readonly receive: (messages: readonly ToNode[]) => void;
    readonly onEnd: (lastId: CallId) => void;
  }) {
    this.#own = options.own;
    this.#firstCall = options.firstCall;
    this.#lastId = options.firstCall;
    this.#port = options.port;
    this.#receive = options.receive;
    this.#onEnd = options.onEnd;
  }

  /** Handles the thread's messages. "close" ends the attachment, never the node. */
  receive(messages: readonly ToNode[]): void {
    if (this.#isEnded) return;
    let count = 0;
    for (const message of messages) {
      if (message.kind === "close") break;
      this.#note(message);
      count++;
    }
    if (count > 0) this.#receive(count === messages.length ? messages : messages.slice(0, count));
    if (count < messages.length) this.detach();
  }

  #note(message: ToNode): void {
    if (message.kind === "cancel") this.#calls.delete(message.call);
    if (message.kind === "cancel" || !("call" in message)) return;
    const { call } = message;
    if (call > this.#lastId) this.#lastId = call;
    this.#calls.set(call, isHeldCall(message));
  }

  /** Called when the node has responded to a call. */
  onAnswer(id: CallId): void {
    if (this.#calls.get(id) === false) this.#calls.delete(id);
  }

  /** Forgets a call for which the node no longer keeps state, such as a watch that has ended. */
  onEnded(id: CallId): void {
    this.#calls.delete(id);
  }

  deliver(messages: readonly FromNode[], takers: ReadonlyMap<ArrayBufferLike, number>): void {
    const refused = this.isOpen
      ? undefined
      : messages.find((message) => message.kind === "failed" && message.call === this.#firstCall);
    if (refused?.kind === "failed") {
      this.#port.post([{ kind: "openFailed", error: refused.error }], this.#own, takers);
      this.end();
    } else this.#port.post(messages, this.#own, takers);
  }

  /** Cancels everything that the thread holds on the node, after it has closed its end or exited. */
  detach(): void {
    if (this.#isEnded) return;
    const ends = [...this.#calls.keys()].map((call): ToNode => ({ kind: "cancel", call }));
    this.#calls.clear();
    ends.push({ kind: "taken", reader: this.#firstCall, bytes: Number.POSITIVE_INFINITY });
    this.#receive(ends);
    this.#port.post([{ kind: "closed" }], this.#own, NO_TAKERS);
    this.end();
  }

  /** Called when the node has stopped or has rejected the thread. */
  end(): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    this.#port.close();
    this.#onEnd(this.#lastId);
  }
}

function add(lists: Map<number, FromNode[]>, own: number, message: FromNode): void {
  const list = lists.get(own);
  if (list === undefined) lists.set(own, [message]);
  else list.push(message);
}
