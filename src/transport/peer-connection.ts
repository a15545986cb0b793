/**
 * A connection to another member, dialed by either side. It sends and receives frames, and detects
 * a dead peer.
 *
 * TCP notices a vanished peer only when data is unacknowledged, and then only after many minutes.
 * Each side therefore expects to hear from the other at regular keepalive intervals, called beats.
 * outbound-connection.ts and listener.ts decide who may be at the other end.
 */
import type { Socket } from "node:net";
import { encodeFrame, PeerFrameReader, type FrameLane } from "./frame.ts";
import { PING_BODY, PONG_BODY } from "./control-frames.ts";
import { type TransportLimits, PEER_TCP_KEEP_ALIVE_MS } from "./limits.ts";
import { PeerSendQueue } from "./send-queue.ts";
import { CLOSED_BY_PEER, describeSocketError, type CloseCause } from "./socket-errors.ts";
import type { TrafficMeter } from "./traffic-meter.ts";
import { assert } from "../core/assert.ts";

export interface PeerConnectionEvents {
  /** Called for each frame, including control frames, until the connection is closed. */
  onFrame(lane: FrameLane, body: Uint8Array): void;
  /** Called exactly once, whatever the cause, including close(). */
  onClosed(reason: string, cause: CloseCause): void;
}

export class PeerConnection {
  readonly queue: PeerSendQueue;
  readonly #socket: Socket;
  readonly #limits: TransportLimits;
  readonly #events: PeerConnectionEvents;
  readonly #reader: PeerFrameReader;
  readonly #queuedControls = new Set<Uint8Array>();
  #meter: TrafficMeter | undefined;
  #closed = false;
  #isFinished = false;
  #error: NodeJS.ErrnoException | undefined;
  #beatsSilent = 0;
  #beatsStalled = 0;
  #lastWritesCompleted = 0;

  constructor(socket: Socket, limits: TransportLimits, events: PeerConnectionEvents) {
    this.#socket = socket;
    this.#limits = limits;
    this.#events = events;
    this.#reader = new PeerFrameReader(limits.maxHandshakeFrameBytes, (lane, body) => events.onFrame(lane, body));
    this.queue = new PeerSendQueue(socket, limits);
    socket.setNoDelay(true);
    socket.setKeepAlive(true, PEER_TCP_KEEP_ALIVE_MS);
    socket.on("data", this.#onData);
    socket.on("error", (error: NodeJS.ErrnoException) => {
      this.#error = error;
    });
    socket.on("end", () => this.close(CLOSED_BY_PEER, "end"));
    socket.on("close", () => this.close("connection lost"));
  }

  get isClosed(): boolean {
    return this.#closed;
  }

  /** Sends a control frame before open(). */
  sendControl(body: Uint8Array): void {
    this.#socket.write(encodeFrame("control", [body]));
  }

  /** Completes the handshake: from now on, meters the traffic, accepts full-size frames, and sends the queued ones. */
  open(meter?: TrafficMeter): void {
    assert(!this.#isFinished, "a rejected connection is never opened");
    this.#meter = meter;
    meter?.add(this.#socket);
    this.#reader.maxBodyBytes = this.#limits.maxFrameBytes;
    this.queue.open();
  }

  /** Sends a final control frame instead of open(). It then waits for the peer to close, which the caller must bound. */
  finish(body: Uint8Array): void {
    if (this.#closed || this.#isFinished) return;
    assert(!this.queue.isWriting, "a final frame does not interrupt a queued one");
    this.#isFinished = true;
    this.#reader.stop();
    this.#socket.end(encodeFrame("control", [body]));
  }

  /** Closes the connection, and calls `onWritten` for every queued frame. */
  close(reason: string, cause?: CloseCause): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#reader.stop();
    // Destroy the socket before closing the queue. The queue calls `onWritten`, after which the
    // bytes may change, so the socket must no longer read them.
    this.#socket.destroy();
    this.#meter?.remove(this.#socket);
    this.queue.close();
    this.#events.onClosed(this.#error === undefined ? reason : describeSocketError(this.#error), this.#error ?? cause);
  }

  /**
   * Checks that the connection is alive. `sendsPings` is true on the dialing side.
   *
   * This counts beats rather than time, so a process that was paused for a minute counts one missed
   * beat instead of thirty, and first reads the bytes that have arrived.
   */
  beat(maxBeatsSilent: number, { sendsPings }: { readonly sendsPings: boolean }): void {
    this.#beatsSilent += 1;
    const writesCompleted = this.queue.completedWrites;
    this.#beatsStalled = this.queue.isWriting && writesCompleted === this.#lastWritesCompleted ? this.#beatsStalled + 1 : 0;
    this.#lastWritesCompleted = writesCompleted;
    if (this.#beatsSilent > maxBeatsSilent) this.close("keepalive timed out");
    else if (this.#beatsStalled > this.#limits.maxSilentIntervals) this.close("peer is not reading");
    else if (sendsPings) this.sendPing();
  }

  sendPing(): void {
    this.#queueControl(PING_BODY);
  }

  sendPong(): void {
    this.#queueControl(PONG_BODY);
  }

  #queueControl(body: Uint8Array): void {
    // Queue at most one ping and one pong, so that a peer that pings without reading cannot exhaust memory.
    if (this.#queuedControls.has(body)) return;
    if (this.queue.offer("control", [body], () => this.#queuedControls.delete(body))) this.#queuedControls.add(body);
  }

  readonly #onData = (chunk: Uint8Array): void => {
    this.#beatsSilent = 0;
    const problem = this.#reader.read(chunk);
    if (problem !== undefined) this.close(problem);
  };
}
