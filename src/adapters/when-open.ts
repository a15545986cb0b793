/** Lets an adapter be created from the promise of a client, because a CommonJS module cannot await one while it loads. */
import type { Client } from "../client/client.ts";
import { PENDING_CALLS_DEFAULT } from "../client/limits.ts";
import { messageOf, overLimitError } from "../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../host/limits.ts";
import { emitProcessWarning } from "../host/process/node-process.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { checkClient } from "./client-argument.ts";

/** Calls `create` as soon as the client is open. If it already is, this throws what `create` throws. */
export function whenOpen<T extends object>(client: Client | PromiseLike<Client>, create: (client: Client) => T): WhenOpen<T> {
  const accept = (opened: Client): T => {
    checkClient(opened);
    return create(opened);
  };
  const isPending = typeof (client as Partial<PromiseLike<Client>> | undefined)?.then === "function";
  if (!isPending) return new WhenOpen(accept(client as Client));
  const created = Promise.resolve(client as PromiseLike<Client>).then(accept);
  // The rejection now counts as handled, and some libraries take a failed call for a miss.
  created.catch((cause: unknown) => {
    /**
     * @message an adapter of d-engine could not be opened
     * @message can never run a job, because d-engine failed to open
     * `Engine.open` has rejected. The adapter's calls fail, and a BullMQ worker ends its process. Fix the error at the end
     * of the message, and restart.
     */
    const message = `an adapter of d-engine could not be opened, so all of its calls fail: ${messageOf(cause)}`;
    emitProcessWarning(new Error(message, { cause }));
  });
  return new WhenOpen(created);
}

/** An object that exists once its client is open. */
export class WhenOpen<T extends object> {
  /** Undefined while calls have to wait. */
  value: T | undefined;
  readonly #created: Promise<T>;
  readonly #waiting: (() => void)[] = [];
  #hasFailed = false;

  constructor(source: T | Promise<T>) {
    this.#created = Promise.resolve(source);
    if (source instanceof Promise) void this.#open();
    else this.value = source;
  }

  async #open(): Promise<void> {
    const value = await this.#created.catch(() => undefined);
    // All adapters are created before any makes a call, as they are with an open client. Unnamed rate limits depend on that.
    await new Promise<void>((resolve) => createNodeClock().defer(resolve));
    this.value = value;
    this.#hasFailed = value === undefined;
    for (const resume of this.#waiting.splice(0)) resume();
  }

  map<U extends object>(create: (value: T) => U): WhenOpen<U> {
    return new WhenOpen(this.value === undefined ? this.#created.then(create) : create(this.value));
  }

  /** Calls are made in order, and reject if opening has failed. */
  use<R>(call: (value: T) => Promise<R>): Promise<R> {
    if (this.value !== undefined) return call(this.value);
    if (this.#hasFailed) return this.#created.then(call);
    const max = PENDING_CALLS_DEFAULT;
    if (this.#waiting.length === max) {
      const message = `${max} calls already wait for the client to open; await it first`;
      return Promise.reject(overLimitError(message, "maxPendingCalls", max, RETRY_AFTER_RESOURCE_MS));
    }
    const retry = async (): Promise<R> => await this.use(call);
    return new Promise((resolve) => void this.#waiting.push(() => resolve(retry())));
  }
}
