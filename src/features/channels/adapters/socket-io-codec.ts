/**
 * Serializes the messages between Socket.IO servers. They are JSON, as for Socket.IO's clients, but keep binary data and dates.
 * Those are listed by path, because a placeholder within the data could be forged by a client whose payload is relayed.
 *
 *   u32 length | JSON of [message, extras] | the binary data, in the order of the extras
 */
import { types } from "node:util";
import { invalidArgument } from "../../../errors.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { SOCKET_IO_MESSAGE_BYTES_MAX } from "../limits.ts";

type Path = readonly string[];
/** A date, or with a length, binary data. */
type Extra = readonly [path: Path, length?: number];
type Container = Record<string, unknown>;

/** Throws INVALID_ARGUMENT if the message is too large, before it has allocated much more than the limit. */
export function encodeClusterMessage(message: object): Buffer {
  const extras: Extra[] = [];
  const binaries: Uint8Array[] = [];
  const path: string[] = [];
  // A payload can refer to one buffer or string many times, and a long key is repeated in the path of each extra below it.
  let minBytes = 0;
  const addExtra = (length?: number): void => {
    minBytes += path.reduce((sum, key) => sum + key.length + 3, length ?? 0);
    checkSize(minBytes);
    extras.push(length === undefined ? [[...path]] : [[...path], length]);
  };
  /** Copies only the containers that it changes. */
  const extract = (original: object): unknown => {
    if (ArrayBuffer.isView(original) || original instanceof ArrayBuffer) {
      const view = ArrayBuffer.isView(original) ? original : new Uint8Array(original);
      binaries.push(new Uint8Array(view.buffer, view.byteOffset, view.byteLength));
      addExtra(view.byteLength);
      return null;
    }
    const hasToJson = "toJSON" in original && typeof original.toJSON === "function";
    const value: unknown = hasToJson ? (original.toJSON as () => unknown)() : original;
    if (typeof value === "string" && types.isDate(original)) addExtra();
    if (typeof value !== "object" || value === null) return value;
    let result = value as Container;
    const isArray = Array.isArray(value);
    for (const key of Object.keys(value)) {
      const child = (value as Container)[key];
      if (child !== undefined) minBytes += (isArray ? 0 : key.length) + (typeof child === "string" ? child.length : 0) + 2;
      checkSize(minBytes);
      if (typeof child !== "object" || child === null) continue;
      path.push(key);
      const extracted = extract(child);
      path.pop();
      if (extracted === child) continue;
      if (result === value) result = (isArray ? [...(value as unknown[])] : { ...value }) as Container;
      result[key] = extracted;
    }
    return result;
  };
  const json = JSON.stringify([extract(message), extras]);
  const headBytes = 4 + Buffer.byteLength(json);
  checkSize(binaries.reduce((sum, { length }) => sum + length, headBytes));
  const head = Buffer.allocUnsafe(headBytes);
  head.writeUInt32LE(head.write(json, 4));
  return binaries.length === 0 ? head : Buffer.concat([head, ...binaries]);
}

function checkSize(bytes: number): void {
  if (bytes > SOCKET_IO_MESSAGE_BYTES_MAX) throw invalidArgument("event", `must be at most ${SOCKET_IO_MESSAGE_BYTES_MAX} bytes`);
}

/** Throws if the bytes are malformed. Binary data becomes a Buffer that is a view of them. */
export function decodeClusterMessage(bytes: Buffer): unknown {
  let at = 4 + bytes.readUInt32LE(0);
  const [message, extras] = JSON.parse(bytes.toString("utf8", 4, at)) as [Container, readonly Extra[]];
  for (const [path, length] of extras) {
    let parent = message;
    for (const [depth, key] of path.entries()) {
      if (!Object.hasOwn(parent, key)) throw new TypeError("malformed Socket.IO message");
      if (depth < path.length - 1) parent = parent[key] as Container;
      else parent[key] = length === undefined ? dateOf(parent[key] as string) : bytes.subarray(at, (at += length));
    }
  }
  return message;
}
