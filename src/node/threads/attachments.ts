/**
 * Lets several threads of the process use one node. Each thread has a boundary of its own, with its
 * calls, watches, kept leases, pins and credit. Number 0 is the thread that opened the node, and
 * owns it. The others come and go. If one ends, everything that it has left behind is cancelled.
 *
 * Each thread takes the ids of its calls from a range of its own. So the node need not know the
 * threads: this file finds the thread of an answer by its id. It only moves messages, and has no
 * sockets, no clock and no data.
 */
import { isHeldCall } from "../context/call-table.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { ATTACHMENT_IDS, ATTACHMENTS_MAX, ownerOf } from "../context/call-ids.ts";
import { EngineError, toWire } from "../../errors.ts";

/** The port through which the node sends messages to one thread. */
export interface AttachmentPort {
  /**
   * Sends messages to thread `own`. Some buffers go to several threads. `taker` has the number of
   * the thread that may take such a buffer itself; the others get copies.
   */
  post(messages: readonly FromNode[], own: number, taker: ReadonlyMap<ArrayBufferLike, number>): void;
  /** Closes the port. Nothing is sent afterwards. */
  close(): void;
}

const NO_TAKERS: ReadonlyMap<ArrayBufferLike, number> = new Map();

/** All threads that use one node. */
export class Attachments {
  readonly #first: AttachmentPort;
  readonly #receive: (messages: readonly ToNode[]) => void;
  readonly #attached = new Map<number, Attachment>();
  /**
   * The last id that the threads of each number have used. The next thread of that number begins
   * behind it.
   */
  readonly #lastIds = new Map<number, CallId>();

  /** `first` leads to the thread that opened the node, and `receive` leads to the node. */
  constructor(options: { readonly first: AttachmentPort; readonly receive: (messages: readonly ToNode[]) => void }) {
    this.#first = options.first;
    this.#receive = options.receive;
  }

  get count(): number {
    return this.#attached.size;
  }

  /** Attaches one more thread. It hears "opened", with the first of its ids, or "openFailed". */
  attach(port: AttachmentPort): Attachment | undefined {
    let own = 1;
    while (this.#attached.has(own)) own++;
    if (own > ATTACHMENTS_MAX) {
      const limit = { limit: "attachments", max: ATTACHMENTS_MAX, retryAfterMs: 1_000 };
      const error = toWire(new EngineError("OVERLOADED", `${ATTACHMENTS_MAX} threads have this engine already`, limit));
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

  /** Passes messages of the node on to the threads that they are for. */
  deliver(messages: readonly FromNode[]): void {
    if (this.#attached.size === 0) return this.#first.post(messages, 0, NO_TAKERS);
    const lists = new Map<number, FromNode[]>();
    const takers = new Map<ArrayBufferLike, number>();
    for (const message of messages) this.#sort(message, lists, takers);
    // Threads are told in the order of their numbers. So the one that takes a buffer is the last
    // that is told of it.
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
      // Watches of several threads may be told the same bytes.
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

/** One thread at the node, from its attaching to its end. */
export class Attachment {
  /**
   * The node's first message to the thread is on its way. From now on the thread also gets the
   * messages that are for all.
   */
  isOpen = false;
  readonly #own: number;
  readonly #port: AttachmentPort;
  readonly #receive: (messages: readonly ToNode[]) => void;
  readonly #onEnd: (lastId: CallId) => void;
  readonly #firstCall: CallId;
  /**
   * Everything that must be cancelled when the thread is gone. The value tells whether the node
   * holds something for the call after its answer.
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

  /** Takes messages of the thread. "close" ends the attachment, never the node. */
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

  /** The node has answered a call. */
  onAnswer(id: CallId): void {
    if (this.#calls.get(id) === false) this.#calls.delete(id);
  }

  /** Forgets a call for which the node holds nothing any more, such as a watch that has ended. */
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

  /** The thread has closed its end, or is gone. Everything that it has at the node is cancelled. */
  detach(): void {
    if (this.#isEnded) return;
    const ends = [...this.#calls.keys()].map((call): ToNode => ({ kind: "cancel", call }));
    this.#calls.clear();
    ends.push({ kind: "taken", reader: this.#firstCall, bytes: Number.POSITIVE_INFINITY });
    this.#receive(ends);
    this.#port.post([{ kind: "closed" }], this.#own, NO_TAKERS);
    this.end();
  }

  /** The node has ended, or has refused the thread. */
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
