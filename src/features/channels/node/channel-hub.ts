/**
 * Routes the messages of channels between this member's callers and its peers, without Raft.
 *
 * Each subscription is announced to every peer. The peer confirms it in its stream, and from then on sends the matching
 * messages. A subscriber is notified of a gap twice for one outage:
 *
 *   1. When a stream resets, because the peer may never return.
 *   2. When a peer confirms a subscription that is already in use, because only then does the loss end. This also covers
 *      a member that joins or restarts, and one that a new subscription did not wait for.
 *
 * Subscribers fetch their messages with long polls, so nothing is pushed to one that is not reading.
 *
 * Announcing only distinct names would save traffic, but a client that fails over could then receive a message twice.
 */
import { singleKeyInterval, EMPTY_BYTES, type KeyInterval } from "../../../core/bytes.ts";
import type { Configuration, MemberId } from "../../../core/raft/configuration.ts";
import { EngineError, invalidArgument, overLimitError, toWire } from "../../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { getUnreadBytes, type Call } from "../../../protocol/call-table.ts";
import type { CallId, ChannelStats } from "../../../protocol/messages.ts";
import { subscriptionLostError } from "../../../protocol/subscription-lost-error.ts";
import type { NodeContext } from "../../../node/context/node-context.ts";
import {
  decodeInterval,
  encodeInterval,
  RECORD_CONFIRM,
  RECORD_MESSAGES,
  RECORD_SUBSCRIBE,
  RECORD_UNSUBSCRIBE,
  FRAME_CHANNELS,
  type StreamRecord,
} from "./channel-frames.ts";
import { Backlogs, type Backlog } from "./backlogs.ts";
import { FanOutQueue } from "./fan-out-queue.ts";
import { PeerStream } from "./peer-stream.ts";
import { CHANNEL_POLL_MS, CHANNEL_BATCH_OVERHEAD_BYTES, CHANNEL_WAIT_TICKS, CHANNEL_TICK_MS } from "../limits.ts";
import type { FeatureService } from "../../../node/feature-hooks.ts";
import { assert } from "../../../core/assert.ts";
import { IntervalIndex } from "../../../core/kv/table/interval-index.ts";
import {
  CHANNEL_LARGE_BATCH_BYTES_MAX,
  CHANNEL_MESSAGE_BYTES_MAX,
  channelKeyOf,
  countMessages,
  fieldEnd,
  readMessagePart,
} from "../../../protocol/channel-batch.ts";
import { MessageAssembler, type MessagePart } from "../../../core/message-parts.ts";

/** Maximum number of subscriptions on one member. Their announcements together fit into CHANNEL_BACKLOG_BYTES_MAX. */
export const CHANNEL_SUBSCRIPTIONS_MAX = 16_384;
/** Limit on the responses to subscribers in one iteration, which then takes milliseconds. */
const CHANNEL_FLUSH_BYTES_MAX = 16 << 20;
/** Number of remote publishers whose last batch is remembered, to keep their messages in order across a failover. */
const CHANNEL_PUBLISHERS_MAX = 16_384;
/** Limit on the messages whose parts are arriving. It holds three of the largest. */
const CHANNEL_INCOMPLETE_BYTES_MAX = 50 << 20;
/** A message is dropped if no part of it arrives for this many ticks, or at most twice as many. */
const CHANNEL_INCOMPLETE_TICKS = 60;

interface LocalSubscription extends Backlog {
  /** Increases with each subscription, so peers confirm them in this order. */
  readonly id: number;
  readonly call: CallId;
  readonly interval: KeyInterval;
  /** The pending "receive" call. */
  poll: { readonly call: CallId; readonly maxBytes: number; readonly until: number } | undefined;
}

interface Peer {
  readonly stream: PeerStream;
  subscriptions: SubscriptionIndex<{ readonly interval: KeyInterval }>;
  /** The last of this member's subscriptions that the peer has confirmed since the stream opened. */
  confirmedId: number;
}

export class ChannelHub implements FeatureService {
  readonly frameType: number = FRAME_CHANNELS;
  readonly directCalls = ["publish", "receive"] as const;
  readonly handlers: FeatureService["handlers"] = {
    publish: (call) => this.publish(call),
    subscribe: (call) => this.subscribe(call),
    receive: (call, now) => this.receive(call, now),
  };
  readonly #context: NodeContext;
  readonly #subscriptions = new SubscriptionIndex<LocalSubscription>();
  readonly #byCall = new Map<CallId, LocalSubscription>();
  /** The subscriptions that wait for confirmations, each with the tick at which it stops waiting. */
  readonly #starting = new Map<LocalSubscription, number>();
  /** The subscriptions that may have both a poll and a backlog. */
  readonly #due = new Set<LocalSubscription>();
  readonly #backlogs = new Backlogs();
  readonly #assembler = new MessageAssembler(CHANNEL_INCOMPLETE_BYTES_MAX, CHANNEL_MESSAGE_BYTES_MAX);
  /** Gaps pass through it too, so that they keep their position among the messages. */
  readonly #fanOut = new FanOutQueue(() => this.#addGaps(this.#lastSubscriptionId));
  readonly #peers = new Map<MemberId, Peer>();
  /** The sequence of each remote publisher's last batch, least recently active first. */
  readonly #sequences = new Map<number, number>();
  readonly #disconnected: MemberId[] = [];
  #configuration: Configuration | undefined;
  #lastSubscriptionId = 0;
  #streamIds = 0;
  #ticks = 0;
  #publishedMessages = 0;
  /** The time of the next tick, which is Infinity while channels are unused. */
  flushAt: number = Number.POSITIVE_INFINITY;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  inspect(): { readonly channels: ChannelStats } {
    const { bytes: backlogBytes, deliveredMessages, gaps } = this.#backlogs;
    const publishedMessages = this.#publishedMessages;
    return { channels: { subscriptions: this.#byCall.size, publishedMessages, deliveredMessages, gaps, backlogBytes } };
  }

  get isSending(): boolean {
    return [...this.#peers.values()].some(({ stream }) => stream.isSending && !stream.isSilent);
  }

  publish(call: Call<"publish">): void {
    const part = readMessagePart(call.batch);
    if (part === undefined) this.#publishBatch(call, countMessages(call.batch));
    else this.#addPart(call, part);
  }

  /** Peers and subscribers get a message only when it is complete, so a lost part fails its publisher and nobody else. */
  #addPart(request: Call<"publish">, part: MessagePart): void {
    const { call, batch } = request;
    const parts = this.#assembler.add(part);
    // The publisher of a message that has been dropped finds out with its next part.
    if (parts === "incomplete" || parts === "full") return this.#context.post({ kind: "publish", call, subscribers: 0 });
    if (parts === "missing" && this.#assembler.wasEvicted(part.id)) {
      const message =
        "too many large messages are arriving at this member, so this one was not published; publish it again later";
      return this.#fail(call, overLimitError(message, "incompleteBytes", CHANNEL_INCOMPLETE_BYTES_MAX, RETRY_AFTER_RESOURCE_MS));
    }
    if (parts === "missing") {
      const message = "this member has missed or dropped a part of the message, so nothing was published; publish it again";
      return this.#fail(call, new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" }));
    }
    if (parts === "tooLarge")
      return this.#fail(call, invalidArgument("message", `must be at most ${CHANNEL_MESSAGE_BYTES_MAX} bytes`));
    const messageBytes = parts.reduce((sum, { length }) => sum + length, 0);
    const keyEnd = fieldEnd(batch, 0);
    // Not from Node's pool, all of which a response would copy.
    const joined = Buffer.allocUnsafeSlow(keyEnd + 4 + messageBytes);
    joined.set(batch.subarray(0, keyEnd));
    let at = joined.writeUInt32LE(messageBytes, keyEnd);
    for (const bytes of parts) {
      joined.set(bytes, at);
      at += bytes.length;
    }
    this.#publishBatch({ ...request, batch: joined }, 1);
  }

  #publishBatch({ call, batch, publisher = 0, sequence = 0 }: Call<"publish">, messages: number): void {
    if (messages === 0) return this.#fail(call, invalidArgument("request", "malformed batch of messages"));
    const record = { type: RECORD_MESSAGES, id: publisher, sequence, body: batch };
    const key = channelKeyOf(batch);
    for (const { stream, subscriptions } of this.#peers.values()) if (subscriptions.find(key).length > 0) stream.write(record);
    this.#deliver(record, messages, this.#lastSubscriptionId);
    this.#publishedMessages += messages;
    this.#context.post({ kind: "publish", call, subscribers: this.#countSubscribers(singleKeyInterval(key)) });
  }

  /** Counts one more for each member whose subscriptions are unknown, so that nobody mistakes a part of them for all. */
  #countSubscribers(channel: KeyInterval): number {
    let count = this.#subscriptions.count(channel) + Number(this.#configuration === undefined);
    // A peer announces its own subscriptions before it confirms any.
    for (const { stream, subscriptions, confirmedId } of this.#peers.values())
      count += subscriptions.count(channel) + Number(confirmedId === 0 && !stream.isGone);
    return count;
  }

  subscribe({ call, interval }: Call<"subscribe">): void {
    const max = CHANNEL_SUBSCRIPTIONS_MAX;
    if (this.#byCall.size >= max) {
      const message = `too many subscriptions on this member (limit ${max}); subscribe to a prefix instead`;
      return this.#fail(call, overLimitError(message, "subscriptions", max, RETRY_AFTER_RESOURCE_MS));
    }
    const backlog: Backlog = { batches: [], bytes: 0, offset: 0, hasLargeMessage: false };
    const subscription = { id: ++this.#lastSubscriptionId, call, interval, poll: undefined, ...backlog };
    this.#subscriptions.add(subscription.id, subscription);
    this.#byCall.set(call, subscription);
    this.#starting.set(subscription, this.#ticks + CHANNEL_WAIT_TICKS);
    for (const { stream } of this.#peers.values()) {
      if (stream.isOpen) announce(stream, subscription);
      else if (!stream.isSilent) stream.probe();
    }
  }

  receive({ call, subscription: subscribeCall, maxBytes }: Call<"receive">, now: number): void {
    const subscription = this.#byCall.get(subscribeCall);
    if (subscription === undefined || subscription.poll !== undefined) return this.#fail(call, subscriptionLostError());
    subscription.poll = { call, maxBytes, until: now + CHANNEL_POLL_MS };
    this.#due.add(subscription);
  }

  /** Ends a subscription. Its pending call fails, because it may have been the authorizer that canceled it. */
  cancel(call: CallId): void {
    const subscription = this.#byCall.get(call);
    if (subscription === undefined) return;
    this.#remove(subscription, subscriptionLostError());
    for (const { stream } of this.#peers.values())
      stream.write({ type: RECORD_UNSUBSCRIBE, id: subscription.id, sequence: 0, body: EMPTY_BYTES });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const subscription of this.#byCall.values()) this.#remove(subscription, createError(false));
    this.#assembler.clear();
    this.flushAt = Number.POSITIVE_INFINITY;
  }

  #remove(subscription: LocalSubscription, error: EngineError): void {
    if (this.#starting.delete(subscription)) this.#fail(subscription.call, error);
    if (subscription.poll !== undefined) this.#fail(subscription.poll.call, error);
    this.#subscriptions.delete(subscription.id);
    this.#byCall.delete(subscription.call);
    this.#due.delete(subscription);
    this.#backlogs.remove(subscription);
  }

  onConnected(member: MemberId): void {
    const peer = this.#peers.get(member);
    if (peer !== undefined && this.#isInUse(peer)) peer.stream.probe();
  }

  /** The stream resets after this iteration's frames, which may be the last that a closing peer has sent. */
  onDisconnected(member: MemberId): void {
    if (this.#peers.get(member)?.stream.isOpen === true) this.#disconnected.push(member);
  }

  onFrame(from: MemberId, bytes: Uint8Array, now: number): void {
    this.#updatePeers();
    this.#peers.get(from)?.stream.onFrame(bytes, now);
  }

  flush(now: number): void {
    if (this.#byCall.size === 0 && this.#peers.size === 0 && this.#assembler.isEmpty) {
      this.flushAt = Number.POSITIVE_INFINITY;
      return;
    }
    this.#updatePeers();
    if (this.#disconnected.length > 0)
      for (const member of this.#disconnected.splice(0)) this.#peers.get(member)?.stream.onDisconnected();
    if (now >= this.flushAt) this.#tick(now);
    if (this.#fanOut.flush()) this.#context.wake();
    let isInUse = this.#byCall.size > 0 || !this.#assembler.isEmpty;
    let confirmedId = this.#configuration === undefined ? 0 : this.#lastSubscriptionId;
    for (const peer of this.#peers.values()) {
      peer.stream.flush(now, this.#context.phase === "closing");
      isInUse ||= this.#isInUse(peer);
      if (!peer.stream.isSilent) confirmedId = Math.min(confirmedId, peer.confirmedId);
    }
    this.flushAt = isInUse ? Math.min(this.flushAt, now + CHANNEL_TICK_MS) : Number.POSITIVE_INFINITY;
    for (const [subscription, lastTick] of this.#starting) {
      if (subscription.id > confirmedId && lastTick > this.#ticks) break;
      this.#starting.delete(subscription);
      this.#context.post({ kind: "subscribe", call: subscription.call });
    }
    if (this.#due.size > 0) this.#respondToDue();
  }

  /** A response may be a copy, so like a read, it waits until its thread has consumed earlier ones. */
  #respondToDue(): void {
    const { unread } = this.#context.state;
    let bytes = 0;
    for (const subscription of this.#due) {
      if (bytes >= CHANNEL_FLUSH_BYTES_MAX) return this.#context.wake();
      if (subscription.poll !== undefined && subscription.batches.length > 0) {
        if (unread !== undefined && unread.freeBytes(subscription.call) <= 0) continue;
        bytes += this.#respond(subscription);
      }
      this.#due.delete(subscription);
    }
  }

  #tick(now: number): void {
    if (++this.#ticks % CHANNEL_INCOMPLETE_TICKS === 0) this.#assembler.dropIdle();
    this.flushAt = now + CHANNEL_TICK_MS;
    for (const peer of this.#peers.values()) if (this.#isInUse(peer)) peer.stream.tick();
    for (const subscription of this.#byCall.values())
      if (subscription.batches.length === 0 && now >= (subscription.poll?.until ?? now + 1)) this.#respond(subscription);
  }

  #isInUse({ stream, subscriptions }: Peer): boolean {
    return this.#byCall.size > 0 || subscriptions.byId.size > 0 || stream.isSending;
  }

  /** Completes the pending poll, and returns the cost of the response in bytes. */
  #respond(subscription: LocalSubscription): number {
    assert(subscription.poll !== undefined, "nothing is pushed to a subscriber that is not polling");
    const { call, maxBytes } = subscription.poll;
    subscription.poll = undefined;
    const response = { kind: "receive", call, ...this.#backlogs.take(subscription, maxBytes) } as const;
    const bytes = getUnreadBytes(response);
    this.#context.state.unread.onSent(call, bytes);
    this.#context.post(response);
    return bytes + response.batches.length * CHANNEL_BATCH_OVERHEAD_BYTES;
  }

  #updatePeers(): void {
    const { raft, identity } = this.#context;
    if (raft === undefined || raft.configuration === this.#configuration) return;
    const { members } = (this.#configuration = raft.configuration);
    for (const member of this.#peers.keys()) {
      if (members.some(({ id }) => id === member)) continue;
      this.#peers.delete(member);
      this.#addGaps(this.#lastSubscriptionId);
    }
    for (const { id } of members) if (id !== identity.memberId && !this.#peers.has(id)) this.#addPeer(id);
  }

  #addPeer(member: MemberId): void {
    const stream: PeerStream = new PeerStream({
      newId: () => this.#context.bootId * 2 ** 20 + (this.#streamIds++ % 2 ** 20) + 1,
      send: (frame) => this.#context.send(member, "bulk", frame),
      onOpen: () => {
        for (const subscription of this.#byCall.values()) announce(stream, subscription);
      },
      onRecord: (record) => this.#onRecord(peer, record),
      onReset: () => {
        this.#addGaps(peer.confirmedId);
        peer.confirmedId = 0;
        peer.subscriptions = new SubscriptionIndex();
      },
    });
    const peer: Peer = { stream, subscriptions: new SubscriptionIndex(), confirmedId: 0 };
    this.#peers.set(member, peer);
    if (this.#isInUse(peer)) stream.probe();
  }

  /** A malformed record resets the stream. One of an unknown type is ignored, because a newer member may send it. */
  #onRecord(peer: Peer, record: StreamRecord): void {
    const { type, id, body } = record;
    if (type === RECORD_MESSAGES) {
      const messages = countMessages(body, CHANNEL_LARGE_BATCH_BYTES_MAX);
      if (messages === 0) peer.stream.reset();
      else this.#deliver(record, messages, peer.confirmedId);
    } else if (type === RECORD_SUBSCRIBE) {
      const interval = decodeInterval(body);
      if (interval === undefined || peer.subscriptions.byId.size >= CHANNEL_SUBSCRIPTIONS_MAX) return peer.stream.reset();
      peer.subscriptions.add(id, { interval });
      peer.stream.write({ type: RECORD_CONFIRM, id, sequence: 0, body: EMPTY_BYTES });
    } else if (type === RECORD_UNSUBSCRIBE) peer.subscriptions.delete(id);
    else if (type === RECORD_CONFIRM) {
      peer.confirmedId = id;
      const subscription = this.#subscriptions.byId.get(id);
      if (subscription !== undefined && !this.#starting.has(subscription))
        this.#fanOut.add(0, () => {
          if (this.#byCall.has(subscription.call)) this.#addGap(subscription);
          return 1;
        });
    }
  }

  /**
   * Delivers to the subscriptions up to `lastId`. A later one must not get a message that was published before it, which
   * its client may already have received from another member.
   */
  #deliver({ id: publisher, sequence, body }: StreamRecord, messages: number, lastId: number): void {
    const batch = { bytes: body, messages, references: 0 };
    const isOvertaken = publisher !== 0 && !this.#advance(publisher, sequence);
    this.#fanOut.add(body.length, () => {
      let visited = 0;
      for (const matching of this.#subscriptions.find(channelKeyOf(body))) {
        visited += matching.size;
        for (const subscription of matching) {
          if (subscription.id > lastId) continue;
          if (isOvertaken) this.#backlogs.addGap(subscription);
          else this.#backlogs.add(subscription, batch);
          this.#due.add(subscription);
        }
      }
      return visited;
    });
  }

  /** Returns false if a later batch has arrived first, through the member that the publisher has failed over to. */
  #advance(publisher: number, sequence: number): boolean {
    if (sequence <= (this.#sequences.get(publisher) ?? 0)) return false;
    this.#sequences.delete(publisher);
    this.#sequences.set(publisher, sequence);
    if (this.#sequences.size > CHANNEL_PUBLISHERS_MAX) this.#sequences.delete(this.#sequences.keys().next().value!);
    return true;
  }

  #addGaps(lastId: number): void {
    this.#fanOut.add(0, () => {
      for (const subscription of this.#byCall.values()) if (subscription.id <= lastId) this.#addGap(subscription);
      return this.#byCall.size;
    });
  }

  #addGap(subscription: LocalSubscription): void {
    this.#backlogs.addGap(subscription);
    this.#due.add(subscription);
  }

  #fail(call: CallId, error: EngineError): void {
    this.#context.post({ kind: "failed", call, error: toWire(error) });
  }
}

function announce(stream: PeerStream, { id, interval }: LocalSubscription): void {
  stream.write({ type: RECORD_SUBSCRIBE, id, sequence: 0, body: encodeInterval(interval) });
}

/** The subscriptions of one member, by ID and by the channels that they cover. */
class SubscriptionIndex<T extends { readonly interval: KeyInterval }> {
  readonly #byId = new Map<number, T>();
  readonly #byInterval = new IntervalIndex<Set<T>>();

  /** In the order in which they were added. */
  get byId(): ReadonlyMap<number, T> {
    return this.#byId;
  }

  add(id: number, subscription: T): void {
    this.delete(id);
    this.#byId.set(id, subscription);
    const sameInterval = this.#byInterval.get(subscription.interval);
    if (sameInterval === undefined) this.#byInterval.add(subscription.interval, new Set([subscription]));
    else sameInterval.add(subscription);
  }

  delete(id: number): void {
    const subscription = this.#byId.get(id);
    if (subscription === undefined) return;
    this.#byId.delete(id);
    const sameInterval = this.#byInterval.get(subscription.interval)!;
    sameInterval.delete(subscription);
    if (sameInterval.size === 0) this.#byInterval.remove(subscription.interval);
  }

  /** Returns the number of subscriptions to exactly this interval. */
  count(interval: KeyInterval): number {
    return this.#byInterval.get(interval)?.size ?? 0;
  }

  /** Returns the subscriptions that cover the key, in one set per interval. */
  find(key: Uint8Array): readonly ReadonlySet<T>[] {
    const matches: Set<T>[] = [];
    this.#byInterval.collect(key, matches);
    return matches;
  }
}
