/**
 * Wire format of the floor benchmark. A frame consists of a length, a kind and a body. The body of
 * an acknowledgment is a count.
 */
import type { Socket } from "node:net";

export const APPEND = 1;
export const ROUND = 2;

/** Splits a stream into frames and calls `handle` for each. The body aliases the received bytes. */
export function onFrames(socket: Socket, handle: (kind: number, body: Buffer) => void): void {
  let rest: Buffer | undefined;
  socket.on("data", (chunk: Buffer) => {
    const data = rest === undefined ? chunk : Buffer.concat([rest, chunk]);
    let offset = 0;
    while (offset + 4 <= data.length) {
      const end = offset + 4 + data.readUInt32LE(offset);
      if (end > data.length) break;
      handle(data.readUInt8(offset + 4), data.subarray(offset + 5, end));
      offset = end;
    }
    rest = offset < data.length ? Buffer.from(data.subarray(offset)) : undefined;
  });
}

export function countFrame(kind: number, count: number): Buffer {
  const bytes = Buffer.alloc(9);
  bytes.writeUInt32LE(5, 0);
  bytes.writeUInt8(kind, 4);
  bytes.writeUInt32LE(count, 5);
  return bytes;
}
