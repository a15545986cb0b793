/**
 * Defines what the interoperability tests need from a gRPC implementation, as client and as
 * server. Messages are google.protobuf.BytesValue.
 */
import type { MethodKind } from "../../../src/rpc/grpc/method.ts";

/** The methods of the test.Interop service. */
export const INTEROP_METHODS: Readonly<Record<string, MethodKind | "clientStream">> = {
  /** Echoes the request. Other implementations add metadata to the headers and trailers. */
  Unary: "unary",
  /** Returns the request's `x-text` metadata. Only our server implements it. */
  Header: "unary",
  /** Returns the requested number of bytes. */
  Sized: "unary",
  /** Fails with the code in the first byte and the message in the rest. */
  Fail: "unary",
  /** Never responds. Counts its cancellations. */
  Sleep: "unary",
  /** Echoes the request after 30 ms. */
  Slow: "unary",
  /** Returns the number of canceled calls. */
  Cancellations: "unary",
  /** Streams messages. The request gives their count, then their length. */
  ServerStream: "serverStream",
  /** Returns the total length of all requests. */
  ClientStream: "clientStream",
  /** Echoes each request. Counts its cancellations. */
  Bidi: "bidi",
};

/** Per-call options. */
export interface InteropOptions {
  readonly timeoutMs?: number;
  /** Our client sends none. */
  readonly metadata?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
}

/** A call with a response stream and, optionally, a request stream. */
export interface InteropDuplex {
  send(message: Uint8Array): void;
  end(): void;
  /** Returns the next response, or undefined at the end. Rejects with an InteropError. */
  next(): Promise<Uint8Array | undefined>;
  cancel(): void;
}

/** A client. Failed calls reject with an InteropError. */
export interface InteropClient {
  unary(method: string, request: Uint8Array, options?: InteropOptions): Promise<Uint8Array>;
  serverStream(method: string, request: Uint8Array, options?: InteropOptions): InteropDuplex;
  clientStream(method: string, requests: readonly Uint8Array[], options?: InteropOptions): Promise<Uint8Array>;
  bidi(method: string, options?: InteropOptions): InteropDuplex;
  close(): Promise<void>;
}

/** A test.Interop server on a free port. */
export interface InteropServer {
  readonly port: number;
  /** Stops accepting calls and lets open ones finish. */
  drain(): Promise<void>;
  close(): Promise<void>;
}

/** A gRPC implementation. */
export interface Implementation {
  readonly name: string;
  readonly startServer?: () => Promise<InteropServer>;
  /** Our client never compresses. */
  readonly startClient?: (port: number, options: { readonly compress: boolean }) => InteropClient;
}

/** The error of a failed call, in any implementation. */
export class InteropError extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

/** Encodes numbers as a request. */
export function encodeNumbers(...values: number[]): Uint8Array {
  const bytes = Buffer.alloc(values.length * 4);
  for (const [i, value] of values.entries()) bytes.writeUInt32BE(value, i * 4);
  return bytes;
}

/** Decodes the number at `index` from such a request. */
export function numberAt(bytes: Uint8Array, index: number): number {
  return Buffer.from(bytes).readUInt32BE(index * 4);
}

/** A queue from callbacks to an async reader. */
export class Mailbox {
  readonly #items: (Uint8Array | undefined | Error)[] = [];
  #wake: (() => void) | undefined;

  /** Adds an item. undefined marks the end. */
  put(item: Uint8Array | undefined | Error): void {
    this.#items.push(item);
    this.#wake?.();
  }

  async next(): Promise<Uint8Array | undefined> {
    while (this.#items.length === 0) await new Promise<void>((resolve) => (this.#wake = resolve));
    const item = this.#items[0];
    // The end marker stays queued so that every later call returns it too.
    if (item instanceof Uint8Array) this.#items.shift();
    if (item instanceof Error) throw item;
    return item;
  }
}
