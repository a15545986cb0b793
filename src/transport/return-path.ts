/** The way to a peer that only dials: its own consensus connection, on which this member sends all lanes. */
import type { MemberId } from "../core/raft/configuration.ts";
import type { PeerContext } from "./outbound-connection.ts";
import type { PeerConnection } from "./peer-connection.ts";
import type { Hello, Lane } from "./transport.ts";
import { assert } from "../core/assert.ts";
import type { PeerSendQueue } from "./send-queue.ts";

export class ReturnPath {
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  #connection: PeerConnection | undefined;
  #pingSentAt: number | undefined;
  /** The last two round-trip times, of which a pause may have inflated one. */
  #roundTripsMs: readonly number[] = [];

  constructor(context: PeerContext, peer: MemberId) {
    this.#context = context;
    this.#peer = peer;
  }

  get isUp(): boolean {
    return this.#connection !== undefined;
  }

  get queue(): PeerSendQueue | undefined {
    return this.#connection?.queue;
  }

  get roundTripMs(): number {
    return this.isUp && this.#roundTripsMs.length > 0 ? Math.min(...this.#roundTripsMs) : 0;
  }

  onAccepted(connection: PeerConnection, hello: Hello): void {
    assert(!this.isUp, "onUp and onDown alternate");
    this.#connection = connection;
    this.#pingSentAt = undefined;
    this.ping();
    this.#context.events.onUp(this.#peer, hello);
  }

  onClosed(connection: PeerConnection, reason: string): void {
    if (connection !== this.#connection) return;
    this.#connection = undefined;
    this.#context.events.onDown(this.#peer, reason);
  }

  onPong(): void {
    const { clock, meter, events } = this.#context;
    if (this.#pingSentAt !== undefined) {
      const roundTripMs = clock.now() - this.#pingSentAt;
      meter(this.#peer)?.roundTrips.add(roundTripMs);
      this.#roundTripsMs = [roundTripMs, ...this.#roundTripsMs.slice(0, 1)];
    }
    this.#pingSentAt = undefined;
    events.onPong?.(this.#peer);
  }

  /** Returns false if the frame was dropped. */
  send(lane: Lane, parts: readonly Uint8Array[]): boolean {
    return this.queue?.offer(lane, parts) ?? false;
  }

  ping(): void {
    this.#pingSentAt ??= this.#context.clock.now();
    this.#connection?.sendPing();
  }

  /** Closes the connection without reporting it. */
  close(reason: string): void {
    const connection = this.#connection;
    this.#connection = undefined;
    connection?.close(reason);
  }
}
