/** Types for channels. See docs/channels.md. */
import type { ValueIssue } from "../../errors.ts";
import type { CollectionOptions } from "../collections/api.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { DocumentSchema } from "../../client/schema.ts";

export interface ChannelOptions<In = unknown, Out = In> {
  /** Validates messages when they are published and when they are received. Any Standard Schema. */
  readonly schema?: DocumentSchema<In, Out> | undefined;
  /** Serializes messages to and from bytes. Defaults to JSON. */
  readonly codec?: CollectionOptions["codec"];
}

export interface SubscribeOptions {
  /** Also receives from every channel whose name starts with this channel's name. */
  readonly asPrefix?: boolean | undefined;
  /** Aborting it ends the subscription with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

export type ChannelEvent<T = unknown> =
  /** `channel` is the name under which it was published. */
  | { readonly kind: "message"; readonly channel: string; readonly data: T }
  /** Messages may have been lost here. Reload or discard whatever you derive from them. */
  | { readonly kind: "gap" }
  /** A message that this subscriber's codec or schema has rejected. */
  | { readonly kind: "invalid"; readonly channel: string; readonly issues: readonly ValueIssue[] };

/**
 * A subscription, which starts as soon as it is created and survives failovers. It ends on close(), or throws when its
 * signal aborts, its client closes or its permission is revoked. It can be iterated once, and breaking out of the loop
 * closes it.
 */
export interface Subscription<T = unknown> extends AsyncIterable<ChannelEvent<T>>, AsyncDisposable {
  /** Resolves once every message that is published from then on is either delivered or reported as a gap. No default timeout. */
  ready(options?: CallOptions): Promise<void>;
  close(): Promise<void>;
}

/**
 * Broadcasts messages to the current subscribers on all replicas, at most once and in order per publishing client.
 * Two subscriptions are read independently, so to keep the order across channels, subscribe once to a common prefix.
 * Nothing is stored, and no leader is needed.
 *
 * @example
 * const news = client.channel<string>("news");
 * const subscription = news.subscribe();
 * await subscription.ready();
 * await news.publish("hello");
 * for await (const event of subscription) {
 *   console.log(event.kind === "message" ? event.data : "reload");
 *   break;
 * }
 */
export interface Channel<In = unknown, Out = In> {
  readonly name: string;
  /**
   * Resolves once this client's member has accepted the message, whether or not anyone receives it. Rejects with
   * INVALID_ARGUMENT above 16 MiB, with INVALID_VALUE if the codec or schema rejects it, and with OVERLOADED while 8 MiB of this
   * client's messages are pending, or 24 MiB if one of them exceeds 1 MiB. Such a message arrives whole or not at all.
   */
  publish(message: In, options?: CallOptions): Promise<void>;
  /** The publisher's own subscriptions receive its messages too. */
  subscribe(options?: SubscribeOptions): Subscription<Out>;
}
