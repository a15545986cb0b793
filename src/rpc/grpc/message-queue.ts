/**
 * A queue of received messages with a single reader, either an async iterator or a callback. Queued
 * messages do not replenish the stream's flow-control window, so a stalled reader applies
 * backpressure to the peer and the window bounds the queue's size.
 */

export interface MessageListener<Message> {
  onMessage(message: Message): void;
  /** Called when no more messages will arrive. `error` is an RpcError if the call has failed. */
  onEnd(error: Error | undefined): void;
}

export class MessageQueue<Message> implements AsyncIterator<Message, undefined> {
  readonly #onConsumed: (windowBytes: number, messageBytes: number) => void;
  readonly #onAbandoned: (() => void) | undefined;
  /** `windowBytes` have not been returned to the window yet. */
  #messages: { readonly message: Message; readonly windowBytes: number; readonly messageBytes: number }[] = [];
  #head = 0;
  #waiters: { resolve(result: IteratorResult<Message, undefined>): void; reject(error: Error): void }[] | undefined;
  #listener: MessageListener<Message> | undefined;
  #isEnded = false;
  #error: Error | undefined;

  /**
   * `onConsumed` is called after messages are read, with the bytes to return to the window and the
   * messages' size. `onAbandoned` is called if the reader stops iterating early.
   */
  constructor(onConsumed: (windowBytes: number, messageBytes: number) => void, onAbandoned?: () => void) {
    this.#onConsumed = onConsumed;
    this.#onAbandoned = onAbandoned;
  }

  /**
   * Adds a message. Returns true if the reader took it immediately, in which case the caller
   * returns its bytes to the window. Otherwise `onConsumed` is called when it is read.
   */
  add(message: Message, windowBytes: number, messageBytes: number): boolean {
    if (this.#isEnded) return true;
    if (this.#listener !== undefined) {
      this.#listener.onMessage(message);
      return true;
    }
    const waiter = this.#waiters?.shift();
    if (waiter !== undefined) {
      waiter.resolve({ value: message, done: false });
      return true;
    }
    this.#messages.push({ message, windowBytes, messageBytes });
    return false;
  }

  /** Marks the end of the stream. On an error, queued messages are dropped. */
  end(error: Error | undefined): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    this.#error = error;
    if (error !== undefined) this.drop();
    this.#listener?.onEnd(error);
    for (const waiter of this.#waiters ?? []) {
      if (error === undefined) waiter.resolve({ value: undefined, done: true });
      else waiter.reject(error);
    }
    this.#waiters = undefined;
  }

  /** Drops the queued messages, which will never be read. */
  drop(): void {
    if (this.#head === this.#messages.length) return;
    let windowBytes = 0;
    let messageBytes = 0;
    for (const queued of this.#messages.slice(this.#head)) {
      windowBytes += queued.windowBytes;
      messageBytes += queued.messageBytes;
    }
    this.#messages = [];
    this.#head = 0;
    this.#onConsumed(windowBytes, messageBytes);
  }

  /** Delivers all messages to a listener, starting with the queued ones. */
  listen(listener: MessageListener<Message>): void {
    while (this.#head < this.#messages.length) listener.onMessage(this.#shift());
    if (this.#isEnded) listener.onEnd(this.#error);
    else this.#listener = listener;
  }

  next(): Promise<IteratorResult<Message, undefined>> {
    if (this.#head < this.#messages.length) return Promise.resolve({ value: this.#shift(), done: false });
    if (this.#isEnded) {
      return this.#error === undefined ? Promise.resolve({ value: undefined, done: true }) : Promise.reject(this.#error);
    }
    return new Promise((resolve, reject) => (this.#waiters ??= []).push({ resolve, reject }));
  }

  return(): Promise<IteratorResult<Message, undefined>> {
    if (!this.#isEnded) {
      // Resolve pending reads now, since nothing else will once the queue has ended.
      this.end(undefined);
      this.#onAbandoned?.();
    }
    this.drop();
    return Promise.resolve({ value: undefined, done: true });
  }

  #shift(): Message {
    const { message, windowBytes, messageBytes } = this.#messages[this.#head++]!;
    if (this.#head === this.#messages.length || this.#head >= 1024) {
      this.#messages.splice(0, this.#head);
      this.#head = 0;
    }
    this.#onConsumed(windowBytes, messageBytes);
    return message;
  }
}
