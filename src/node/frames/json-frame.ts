/** The layout of all infrequent node frames: one byte for the type, followed by a JSON object. */
import { decodeJson, encodeJson } from "../../host/text.ts";

export function encodeJsonFrame(type: number, fields: object): readonly Uint8Array[] {
  return [Uint8Array.of(type), encodeJson(fields)];
}

/** Returns no fields if the frame is malformed. */
export function decodeJsonFrame(frame: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...decodeJson(frame.subarray(1)) };
}
