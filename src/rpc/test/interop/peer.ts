/**
 * Defines what the interoperability tests need from a gRPC implementation, as client and as
 * server. Messages are google.protobuf.BytesValue.
 */
import type { MethodKind } from "../../grpc/method.ts";

/** The methods of the service test.Interop, and what each of them does. */
export const METHODS: Readonly<Record<string, MethodKind | "clientStream">> = {
  /** Returns the request. Other implementations add metadata to the head and to the trailers. */
  Unary: "unary",
  /** Returns the metadata `x-text` of the request. Only our server has it. */
  Header: "unary",
  /** Returns as many bytes as the number in the request says. */
  Sized: "unary",
  /** Fails with the code in the first byte and the message in the others. */
  Fail: "unary",
  /** Never answers. Counts its cancellations. */
  Sleep: "unary",
  /** Returns the request after 30 ms. */
  Slow: "unary",
  /** Returns how many calls were cancelled. */
  Cancellations: "unary",
  /** Sends as many messages as the first number says. The second number is their length. */
  ServerStream: "serverStream",
  /** Returns the sum of the lengths of all requests. */
  ClientStream: "clientStream",
  /** Returns each request as a response. Counts its cancellations. */
  Bidi: "bidi",
};

/** The options of a call. */
export interface InteropOptions {
  readonly timeoutMs?: number;
  /** Our client sends none. */
  readonly metadata?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
}

/** A call with a stream of responses, and perhaps a stream of requests. */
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

/** A server of test.Interop on a free port. */
export interface InteropServer {
  readonly port: number;
  /** Accepts no further calls and lets the open ones finish. */
  drain(): Promise<void>;
  close(): Promise<void>;
}

/** An implementation of gRPC. */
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

/** Encodes numbers as the bytes of a request. */
export function numbers(...values: number[]): Uint8Array {
  const bytes = Buffer.alloc(values.length * 4);
  for (const [i, value] of values.entries()) bytes.writeUInt32BE(value, i * 4);
  return bytes;
}

/** Returns the number at this position of such bytes. */
export function numberAt(bytes: Uint8Array, index: number): number {
  return Buffer.from(bytes).readUInt32BE(index * 4);
}

/** A queue between callbacks and a reader that awaits. */
export class Mailbox {
  readonly #items: (Uint8Array | undefined | Error)[] = [];
  #wake: (() => void) | undefined;

  /** Adds an item. undefined stands for the end. */
  put(item: Uint8Array | undefined | Error): void {
    this.#items.push(item);
    this.#wake?.();
  }

  async next(): Promise<Uint8Array | undefined> {
    while (this.#items.length === 0) await new Promise<void>((resolve) => (this.#wake = resolve));
    const item = this.#items[0];
    // The end stays in the queue, so that every later call returns it again.
    if (item instanceof Uint8Array) this.#items.shift();
    if (item instanceof Error) throw item;
    return item;
  }
}
