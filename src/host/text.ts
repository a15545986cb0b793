/** Encodes and decodes text and JSON. Invalid UTF-8 is rejected, never decoded lossily. */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function encodeText(text: string): Uint8Array<ArrayBuffer> {
  return encoder.encode(text);
}

/** Returns undefined for invalid UTF-8. */
export function decodeText(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}

export function encodeJson(value: object): Uint8Array<ArrayBuffer> {
  return encoder.encode(JSON.stringify(value));
}

/** Returns undefined unless the bytes are a JSON object or array. */
export function decodeJson(bytes: Uint8Array): object | undefined {
  try {
    const value: unknown = JSON.parse(decoder.decode(bytes));
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Decodes text that a person has saved, without its byte order mark. Throws a TypeError that names the encoding. UTF-16
 * without a mark is valid UTF-8, but is full of NUL characters.
 */
export function decodeTypedText(bytes: Uint8Array): string {
  const text = bytes.includes(0) ? undefined : decodeText(bytes);
  if (text === undefined) throw new TypeError("it is not UTF-8 text; save it as UTF-8, not as UTF-16 or Latin-1");
  return text.replace(/^\uFEFF/, "");
}
