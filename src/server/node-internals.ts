/**
 * Every use of an undocumented field of Node.js. None has a public equivalent, and each is harmless if its
 * field is gone. node-internals.test.ts fails on a version of Node.js where one has stopped working.
 */
import type { Server } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";

/** Returns a socket's file descriptor, or undefined if it is unavailable, as on Windows. */
export function getSocketDescriptor(socket: Socket): number | undefined {
  const { _handle: handle } = socket as { readonly _handle?: { readonly fd?: number } | null };
  const descriptor = handle?.fd ?? -1;
  return descriptor < 0 ? undefined : descriptor;
}

/**
 * Lets clients half-close after a request, as `nc -N` does, and still receive the response. The
 * connections must have `allowHalfOpen`. Without the field, a half-close aborts the request.
 */
export function allowHalfClose(server: Server): void {
  Object.assign(server, { httpAllowHalfOpen: true });
}

/**
 * Skips the rest of what was read from a destroyed connection, which can be 2,000 requests.
 * Without the field, node:http parses them, and the caller drops each one.
 */
export function stopParsing(socket: Duplex): void {
  const { parser } = socket as { readonly parser?: { onIncoming?: () => number } | null };
  // To llhttp, 2 means that the connection has switched to another protocol.
  if (parser?.onIncoming !== undefined) parser.onIncoming = () => 2;
}
