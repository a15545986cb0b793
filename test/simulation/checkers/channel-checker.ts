/** Checks what subscribers receive against what was published: at most once, in order per publisher, and no silent loss. */
import assert from "node:assert/strict";
import type { Client } from "../../../src/client/client.ts";

interface Published {
  readonly publisher: string;
  readonly number: number;
  readonly channel: string;
  readonly publishedAt: number;
}

interface Subscriber {
  readonly name: string;
  readonly channel: string;
  readonly isAlive: () => boolean;
  readyAt: number;
  lastGapAt: number;
  readonly received: Set<string>;
  readonly lastNumbers: Map<string, number>;
}

export class ChannelChecker {
  deliveries = 0;
  gaps = 0;
  readonly #now: () => number;
  readonly #subscribers: Subscriber[] = [];
  readonly #violations: string[] = [];
  #accepted: Published[] = [];
  #published = 0;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Never rejects. A message whose publish fails may or may not be delivered. */
  async publish(client: Client, publisher: string, channel: string, bytes: number): Promise<void> {
    const message = { publisher, number: ++this.#published, channel, publishedAt: this.#now() };
    try {
      await client.channel(channel).publish({ ...message, padding: "x".repeat(bytes) });
      this.#accepted.push(message);
    } catch {
      // The caller knows.
    }
  }

  /** A `channel` that ends with a slash is a prefix. `pause` is awaited after each event. */
  subscribe(client: Client, name: string, channel: string, isAlive: () => boolean, pause?: () => Promise<void>): void {
    const subscriber: Subscriber = {
      name: `${name} on ${channel}`,
      channel,
      isAlive,
      readyAt: Number.POSITIVE_INFINITY,
      lastGapAt: -1,
      received: new Set(),
      lastNumbers: new Map(),
    };
    this.#subscribers.push(subscriber);
    const follow = async (): Promise<void> => {
      const subscription = client.channel<Published>(channel).subscribe({ asPrefix: channel.endsWith("/") });
      await subscription.ready();
      subscriber.readyAt = this.#now();
      for await (const event of subscription) {
        assert.ok(event.kind !== "invalid", "a message was corrupted");
        if (event.kind === "message") this.#onMessage(subscriber, event.channel, event.data);
        else [subscriber.lastGapAt, this.gaps] = [this.#now(), this.gaps + 1];
        await pause?.();
      }
    };
    follow().catch((error: unknown) => isAlive() && this.#violations.push(`${subscriber.name}: ${String(error)}`));
  }

  #onMessage(subscriber: Subscriber, channel: string, message: Published): void {
    const { publisher, number } = message;
    assert.ok(channel === message.channel && covers(subscriber, channel), "a message of another channel");
    assert.ok(!subscriber.received.has(idOf(message)), "a message arrived twice");
    assert.ok(number > (subscriber.lastNumbers.get(publisher) ?? 0), "a message arrived out of order");
    subscriber.received.add(idOf(message));
    subscriber.lastNumbers.set(publisher, number);
    this.deliveries++;
  }

  /** Throws unless each message since the last check has been delivered, or followed by a gap. Returns the number of losses. */
  check(): number {
    assert.deepEqual(this.#violations, [], this.#violations.join("; "));
    let losses = 0;
    for (const subscriber of this.#subscribers.filter(({ isAlive }) => isAlive())) {
      assert.ok(subscriber.readyAt < Number.POSITIVE_INFINITY, `${subscriber.name} never became ready`);
      for (const message of this.#accepted) {
        if (message.publishedAt < subscriber.readyAt || !covers(subscriber, message.channel)) continue;
        if (subscriber.received.has(idOf(message))) continue;
        losses++;
        assert.ok(subscriber.lastGapAt >= message.publishedAt, `silent loss: ${subscriber.name} missed ${idOf(message)}`);
      }
    }
    this.#accepted = [];
    return losses;
  }
}

const idOf = ({ publisher, number }: Published): string => `${publisher}#${number}`;
const covers = ({ channel }: Subscriber, name: string): boolean =>
  channel.endsWith("/") ? name.startsWith(channel) : name === channel;
