/**
 * A connection to another member, dialed by either side. It sends and receives frames, and detects
 * a dead peer.
 *
 * TCP notices a vanished peer only when data is unacknowledged, and then only after many minutes.
 * Each side therefore expects to hear from the other at regular keepalive intervals, called beats.
 * outbound-connection.ts and listener.ts decide who may be at the other end.
 */
import type { Socket } from "node:net";
import type { MemberId } from "../core/raft/configuration.ts";
import { encodeFrame, PeerFrameReader, type FrameLane } from "./frame.ts";
import { encodeHello, encodeRejection, PING_BODY, PONG_BODY, type ConnectionPurpose } from "./control-frames.ts";
import { type TransportLimits, PEER_TCP_KEEP_ALIVE_MS } from "./limits.ts";
import { PeerSendQueue } from "./send-queue.ts";
import { CLOSED_BY_PEER, describeSocketError } from "./socket-errors.ts";
import type { TrafficMeter } from "./traffic-meter.ts";
import type { Hello } from "./transport.ts";

export interface PeerConnectionEvents {
  /** Called for each frame, including control frames, until the connection is closed. */
  onFrame(lane: FrameLane, body: Uint8Array): void;
  /** Called exactly once, whatever the cause, including close(). */
  onClosed(reason: string): void;
}

/** A connection that this member has dialed or accepted. */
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
  #error: string | undefined;
  #beatsSilent = 0;
  #beatsStalled = 0;
  #lastWritesCompleted = 0;

  constructor(socket: Socket, limits: TransportLimits, events: PeerConnectionEvents) {
    this.#socket = socket;
    this.#limits = limits;
    this.#events = events;
    this.#reader = new PeerFrameReader(limits.maxHandshakeFrameBytes, (lane, body) => {
      events.onFrame(lane, body);
    });
    this.queue = new PeerSendQueue(socket, limits);
    socket.setNoDelay(true);
    socket.setKeepAlive(true, PEER_TCP_KEEP_ALIVE_MS);
    socket.on("data", this.#onData);
    socket.on("error", (error: NodeJS.ErrnoException) => {
      this.#error = describeSocketError(error);
    });
    socket.on("end", () => this.close(CLOSED_BY_PEER));
    socket.on("close", () => this.close("connection lost"));
  }

  get isClosed(): boolean {
    return this.#closed;
  }

  /** Starts metering this connection's traffic, now that the peer is known. */
  setMeter(meter: TrafficMeter | undefined): void {
    this.#meter = meter;
    meter?.add(this.#socket);
  }

  /** Sends the handshake. Must be called before open(). `target` is the member that was dialed. */
  sendHello(hello: Hello, purpose: ConnectionPurpose, target?: MemberId): void {
    this.sendControl(encodeHello(hello, purpose, target));
  }

  /** Sends a control frame before open(). */
  sendControl(body: Uint8Array): void {
    this.#socket.write(encodeFrame("control", [body]));
  }

  /** Completes the handshake: accepts full-size frames from now on, and sends the queued ones. */
  open(): void {
    this.#reader.maxBodyBytes = this.#limits.maxFrameBytes;
    this.queue.open();
  }

  /**
   * Sends the reason for a rejection. The connection closes once the peer closes it, so the caller
   * must bound that wait.
   */
  reject(reason: string): void {
    this.finish(encodeRejection(reason));
  }

  /** Sends a final control frame, and closes in the same way as reject(). */
  finish(body: Uint8Array): void {
    if (this.#closed || this.#isFinished) return;
    this.#isFinished = true;
    this.#reader.stop();
    this.#socket.end(encodeFrame("control", [body]));
  }

  /** Closes the connection, and calls `onWritten` for every queued frame. */
  close(reason: string): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#reader.stop();
    // Destroy the socket before closing the queue. The queue calls `onWritten`, after which the
    // bytes may change, so the socket must no longer read them.
    this.#socket.destroy();
    this.#meter?.remove(this.#socket);
    this.queue.close();
    this.#events.onClosed(this.#error ?? reason);
  }

  /**
   * Checks that the connection is alive. `sendsPings` is true on the dialing side, which sends the pings.
   *
   * This counts beats rather than time, so a process that was paused for a minute counts one missed
   * beat instead of thirty, and first reads the bytes that have arrived.
   */
  beat(sendsPings: boolean, maxBeatsSilent: number): void {
    this.#beatsSilent += 1;
    const writesCompleted = this.queue.completedWrites;
    this.#beatsStalled = this.queue.isWriting && writesCompleted === this.#lastWritesCompleted ? this.#beatsStalled + 1 : 0;
    this.#lastWritesCompleted = writesCompleted;
    if (this.#beatsSilent > maxBeatsSilent) {
      this.close("keepalive timed out");
    } else if (this.#beatsStalled > this.#limits.maxSilentIntervals) {
      this.close("peer is not reading");
    } else if (sendsPings) {
      this.sendPing();
    }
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
