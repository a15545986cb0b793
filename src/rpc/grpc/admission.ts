/**
 * Admission control for requests whose client is not known to be authenticated. The server's user
 * inspects the headers and may issue a ticket. Nothing of such a request is decoded before the ticket's
 * verdict, and its memory is charged to the ticket instead of the budgets of authenticated clients.
 */
import type { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { Stream, StreamListener, StreamReset } from "../http2/stream.ts";
import type { CallPeer } from "./peer.ts";
import type { RpcError } from "./status.ts";
import { TICKET_ITEM_BYTES } from "../limits.ts";

/** "limited": the request is served within its limits. "rejected": it fails with deny(). */
export type Verdict = "authenticated" | "limited" | "rejected";

export interface Ticket {
  /** The largest message or HTTP body. */
  readonly maxBytes: number;
  /** Resolves when the request has been scheduled, even if it was aborted before. The verdict may take longer. */
  readonly started: Promise<void>;
  /** Never rejects. After "authenticated", the ticket is released. */
  readonly verdict: Promise<Verdict>;
  /** May evict the request before it returns. */
  charge(bytes: number): void;
  /** Must be called when the response has been sent or dropped. */
  release(): void;
  /** Returns the error for a request that is rejected, or that exceeds a limit of unauthenticated clients. */
  deny(): RpcError;
}

/** Where a request's memory is charged. */
export interface RequestBudget {
  readonly memory: ByteBudget;
  /** Bytes already reserved in `memory`, which the request releases when it ends. */
  readonly reservedBytes: number;
  readonly ticket: Ticket | undefined;
}

/** The parts of a request that are available before its body. */
export interface RequestHeaders {
  readonly isGrpc: boolean;
  readonly path: string;
  readonly host: string;
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  header(name: string): string | undefined;
}

export interface AdmissionControl {
  /** While false, every request is trusted. */
  readonly isActive: boolean;
  /** Returns undefined for an authenticated request. `evict` aborts the request. */
  admit(headers: RequestHeaders, evict: () => void): Ticket | undefined;
}

/** Buffers a request until its verdict. The stream's window is not replenished meanwhile. */
export class PendingRequest implements StreamListener {
  readonly #stream: Stream;
  readonly #ticket: Ticket;
  #frames: Buffer[] = [];

  constructor(stream: Stream, ticket: Ticket) {
    this.#stream = stream;
    this.#ticket = ticket;
  }

  onHeaders(): void {}

  onData(source: Buffer, start: number, end: number): void {
    if (start === end) return;
    // A view would keep the socket's whole read buffer in memory.
    this.#frames.push(Buffer.from(new Uint8Array(source.subarray(start, end)).buffer));
    this.#ticket.charge(TICKET_ITEM_BYTES + end - start);
  }

  onWritable(): void {}

  onReset(_reset: StreamReset): void {
    this.#frames = [];
  }

  /** Passes everything that has arrived to the listener that `open` returns. */
  resume(open: (end: boolean) => StreamListener): void {
    const stream = this.#stream;
    const frames = this.#frames.splice(0);
    const { remoteEnded } = stream;
    const listener = open(remoteEnded && frames.length === 0);
    stream.listener = listener;
    for (const [index, frame] of frames.entries())
      if (!stream.isClosed) listener.onData(frame, 0, frame.length, remoteEnded && index === frames.length - 1);
  }
}
