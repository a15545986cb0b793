/** A peer that sends arbitrary bytes and reads frames. It does not follow any HTTP/2 rule automatically. */
import { connect, type Socket } from "node:net";
import { HpackDecoder } from "../hpack/decoder.ts";
import { createHeaderTemplate, HpackEncoder } from "../hpack/encoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import { CLIENT_PREFACE, FrameType } from "../http2/protocol.ts";

/** A received frame. */
export interface RawFrame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  readonly payload: Buffer;
}

/** Encodes a frame. */
export function frame(type: number, flags: number, streamId: number, payload: Uint8Array | readonly number[] = []): Buffer {
  const body = Buffer.from(payload);
  const header = Buffer.alloc(9);
  header.writeUIntBE(body.length, 0, 3);
  header[3] = type;
  header[4] = flags;
  header.writeUInt32BE(streamId, 5);
  return Buffer.concat([header, body]);
}

/** Encodes a 32-bit number as a payload. */
export function number32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}

/** Encodes a SETTINGS payload. `values` alternates IDs and values. */
export function settingsPayload(...values: number[]): Buffer {
  const bytes = Buffer.alloc((values.length / 2) * 6);
  for (let i = 0; i < values.length; i += 2) {
    bytes.writeUInt16BE(values[i]!, i * 3);
    bytes.writeUInt32BE(values[i + 1]!, i * 3 + 2);
  }
  return bytes;
}

/** Encodes a length-prefixed gRPC message. */
export function grpcMessage(bytes: Uint8Array, flag = 0): Buffer {
  return Buffer.concat([Buffer.from([flag]), number32(bytes.length), bytes]);
}

/** Encodes one connection's header blocks, which must be sent in the order they are created. */
export class HeaderBlocks {
  readonly encoder: HpackEncoder = new HpackEncoder();

  /** Encodes a header block. `fields` alternates names and values. */
  block(...fields: string[]): Buffer {
    const target = Buffer.alloc(fields.join("").length * 4 + 64);
    const offset = this.encoder.writeSizeUpdates(target, 0);
    return target.subarray(0, this.encoder.template(createHeaderTemplate(fields), target, offset));
  }

  /** Returns the header block of a gRPC request. */
  request(path: string, ...extraFields: string[]): Buffer {
    return this.block(
      ":method",
      "POST",
      ":scheme",
      "http",
      ":path",
      path,
      ":authority",
      "test",
      "content-type",
      "application/grpc",
      "te",
      "trailers",
      ...extraFields,
    );
  }
}

/** A connection that the test controls. */
export class RawPeer extends HeaderBlocks {
  readonly socket: Socket;
  readonly decoder: HpackDecoder = new HpackDecoder({ maxTableBytes: 4096, maxListBytes: 1 << 20 });
  /** Frames that have been received but not yet consumed. */
  readonly frames: RawFrame[] = [];
  isClosed = false;
  #buffered: Buffer = Buffer.alloc(0);
  #wake: (() => void) | undefined;

  constructor(socket: Socket) {
    super();
    this.socket = socket;
    socket.on("data", (chunk: Buffer) => this.#onData(chunk));
    socket.on("error", () => {});
    socket.on("close", () => {
      this.isClosed = true;
      this.#wake?.();
    });
  }

  /** Connects. With `handshake`, sends the preface and empty SETTINGS, and acknowledges the server's SETTINGS. */
  static async connect(port: number, handshake = true): Promise<RawPeer> {
    const socket = connect({ port, host: "127.0.0.1", noDelay: true });
    const peer = new RawPeer(socket);
    await new Promise<void>((resolve, reject) => {
      socket.once("connect", resolve);
      socket.once("error", reject);
    });
    if (handshake) {
      peer.send(CLIENT_PREFACE, frame(FrameType.settings, 0, 0));
      await peer.next((received) => received.type === FrameType.settings && received.flags === 0);
      peer.send(frame(FrameType.settings, 1, 0));
      await peer.next((received) => received.type === FrameType.settings && received.flags === 1);
      // Keep any GOAWAY that has already arrived, because some tests wait for it.
      peer.frames.splice(0, peer.frames.length, ...peer.frames.filter((received) => received.type === FrameType.goaway));
    }
    return peer;
  }

  send(...parts: Uint8Array[]): void {
    this.socket.write(Buffer.concat(parts));
  }

  /**
   * Returns the next frame that matches `predicate`, discarding earlier ones. Returns undefined if the
   * connection closes first.
   */
  async next(predicate: (received: RawFrame) => boolean = () => true): Promise<RawFrame | undefined> {
    for (;;) {
      while (this.frames.length > 0) {
        const received = this.frames.shift()!;
        if (predicate(received)) return received;
      }
      if (this.isClosed) return undefined;
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  /** Returns the error code of the next GOAWAY, or "closed" if the connection closes without one. */
  async goawayCode(): Promise<number | "closed"> {
    const received = await this.next((candidate) => candidate.type === FrameType.goaway);
    return received === undefined ? "closed" : received.payload.readUInt32BE(4);
  }

  /** Returns the stream's reset code, or undefined if the connection closes. */
  async resetCode(streamId: number): Promise<number | undefined> {
    const received = await this.next((candidate) => candidate.type === FrameType.rstStream && candidate.streamId === streamId);
    return received?.payload.readUInt32BE(0);
  }

  /** Returns the next header block on the stream. */
  async headers(streamId: number): Promise<HeaderBlock | undefined> {
    for (;;) {
      const received = await this.next((candidate) => candidate.type === FrameType.headers);
      if (received === undefined) return undefined;
      const block = this.decoder.decode(received.payload, 0, received.payload.length);
      if (received.streamId === streamId) return block;
    }
  }

  /**
   * Sends a PING and waits for its acknowledgment, which implies that everything sent earlier has
   * been processed. Returns false if the connection has closed.
   */
  async sync(): Promise<boolean> {
    this.send(frame(FrameType.ping, 0, 0, [9, 9, 9, 9, 9, 9, 9, 9]));
    const received = await this.next((candidate) => candidate.type === FrameType.ping && candidate.payload[0] === 9);
    return received !== undefined;
  }

  /** Resolves when the connection is closed. */
  async closed(): Promise<void> {
    while (!this.isClosed) await new Promise<void>((resolve) => (this.#wake = resolve));
  }

  destroy(): void {
    this.socket.destroy();
  }

  #onData(chunk: Buffer): void {
    let buffered = this.#buffered.length === 0 ? chunk : Buffer.concat([this.#buffered, chunk]);
    while (buffered.length >= 9) {
      const length = buffered.readUIntBE(0, 3);
      if (buffered.length < 9 + length) break;
      this.frames.push({
        type: buffered[3]!,
        flags: buffered[4]!,
        streamId: buffered.readUInt32BE(5) & 0x7fff_ffff,
        payload: Buffer.from(buffered.subarray(9, 9 + length)),
      });
      buffered = buffered.subarray(9 + length);
    }
    this.#buffered = buffered;
    this.#wake?.();
  }
}
