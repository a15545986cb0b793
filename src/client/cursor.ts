/**
 * The cursors of paged calls. A cursor holds only a position, which narrows what the call's own arguments select.
 * A forged one therefore reaches nothing outside the caller's namespace or permissions.
 */
import { KEY_BYTES_MAX } from "../core/limits.ts";
import { invalidArgument, type EngineError } from "../errors.ts";
import { describeValue } from "./validation.ts";

/** `kind` names the order that the position belongs to. The result is safe in a URL and on a command line. */
export function encodeCursor(kind: string, position: Uint8Array): string {
  return `${kind}.${position.toHex()}`;
}

export function decodeCursor(kind: string, cursor: string): Uint8Array {
  const hex = typeof cursor === "string" && cursor.startsWith(`${kind}.`) ? cursor.slice(kind.length + 1) : "";
  if (hex.length > 2 * KEY_BYTES_MAX || hex.length % 2 !== 0 || !/^[\da-f]+$/.test(hex)) throw invalidCursor(cursor);
  return Uint8Array.fromHex(hex);
}

export function invalidCursor(cursor: string): EngineError {
  const reason = "must come from the previous page of the same call, or be undefined for the first page";
  return invalidArgument("cursor", `${reason}, got ${describeValue(cursor)}`);
}
