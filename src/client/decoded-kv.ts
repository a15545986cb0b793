/**
 * Key-values as returned to callers. Bytes are copied to their own buffer on first access, and text
 * is decoded lazily.
 */
import { decodeText, encodeText } from "../host/text.ts";
import { inspect, type InspectContext } from "node:util";
import { invalidArgument } from "../errors.ts";
import type { Bytes, KeyMeta, KeyValue } from "./kv.ts";
import type { WatchEvent } from "./watch.ts";
import type { DeletionCause } from "../core/kv/table/table.ts";

/** Throws INVALID_ARGUMENT if the bytes are not UTF-8. */
export function decodeUtf8OrThrow(bytes: Uint8Array, argument: string): string {
  const text = decodeText(bytes);
  if (text === undefined) throw invalidArgument(argument, "not valid UTF-8; read it as bytes");
  return text;
}

/** Returns a key's bytes in a new buffer. */
function copyKeyBytes(key: Uint8Array | string): Bytes {
  return new Uint8Array(typeof key === "string" ? encodeText(key) : key);
}

function toOwnedBytes(bytes: Uint8Array): Bytes {
  // A view would retain the whole response, and the caller could not transfer its buffer.
  return bytes.byteLength === bytes.buffer.byteLength && bytes.buffer instanceof ArrayBuffer
    ? (bytes as Bytes)
    : new Uint8Array(bytes);
}

/**
 * The fields of a key-value. `key` may be the string that the caller passed, since most callers
 * never read its bytes.
 */
export interface KeyValueParts extends Omit<KeyMeta, "key" | "keyBytes"> {
  readonly key: Uint8Array | string;
  readonly value: Uint8Array;
}

/**
 * Formats bytes for JSON and the console. Text appears under `name`; anything else appears as
 * base64 under a different name, so the two cannot be confused.
 */
export function formatBytesField(name: "key" | "value", bytes: Uint8Array | string): Record<string, string> {
  const text = typeof bytes === "string" ? bytes : decodeText(bytes);
  if (text !== undefined) return { [name]: text };
  return { [`${name}Base64`]: (bytes as Uint8Array).toBase64() };
}

function formatWithMeta(kv: Omit<KeyMeta, "key" | "keyBytes">, bytes: Record<string, string>): Record<string, unknown> {
  const { createRevision, modRevision, version, lease } = kv;
  return { ...bytes, createRevision, modRevision, version, ...(lease === undefined ? {} : { lease }) };
}

export function formatKeyValueFields(
  kv: KeyValueParts,
  valueField: Record<string, string> = formatBytesField("value", kv.value),
): Record<string, unknown> {
  return formatWithMeta(kv, { ...formatBytesField("key", kv.key), ...valueField });
}

class StoredKeyValue implements KeyValue {
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  #storedKey: Uint8Array | string;
  #storedValue: Uint8Array;

  constructor(key: Uint8Array | string, kv: Omit<KeyValueParts, "key">) {
    this.createRevision = kv.createRevision;
    this.modRevision = kv.modRevision;
    this.version = kv.version;
    this.lease = kv.lease;
    this.#storedKey = key;
    this.#storedValue = kv.value;
  }

  get keyBytes(): Bytes {
    return copyKeyBytes(this.#storedKey);
  }

  get key(): string {
    if (typeof this.#storedKey !== "string") this.#storedKey = decodeUtf8OrThrow(this.#storedKey, "key");
    return this.#storedKey;
  }

  get value(): Bytes {
    const value = toOwnedBytes(this.#storedValue);
    this.#storedValue = value;
    return value;
  }

  text(): string {
    return decodeUtf8OrThrow(this.#storedValue, "value");
  }

  json(): unknown {
    const text = this.text();
    try {
      return JSON.parse(text);
    } catch (cause) {
      const key = JSON.stringify(Buffer.from(this.keyBytes).toString());
      throw invalidArgument("value", `not valid JSON in key ${key}: ${String(cause)}`);
    }
  }

  /** For JSON.stringify. Non-UTF-8 bytes appear as `keyBase64` and `valueBase64`. */
  toJSON(): Record<string, unknown> {
    return formatKeyValueFields({ ...this, key: this.#storedKey, value: this.#storedValue });
  }

  [inspect.custom](_depth: number, options: InspectContext): string {
    return `KeyValue ${inspect(this.toJSON(), options)}`;
  }
}

class FrozenKeyValue extends StoredKeyValue {
  constructor(kv: KeyValue) {
    // Copy the bytes, because the original key-value would retain the whole message that it arrived in.
    const { keyBytes } = kv;
    super(decodeText(keyBytes) ?? keyBytes, kv);
    Object.freeze(this);
  }

  override get value(): Bytes {
    return new Uint8Array(super.value);
  }
}

class StoredKeyMeta implements KeyMeta {
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  #storedKey: Uint8Array | string;

  constructor(kv: KeyValueParts) {
    this.createRevision = kv.createRevision;
    this.modRevision = kv.modRevision;
    this.version = kv.version;
    this.lease = kv.lease;
    this.#storedKey = kv.key;
  }

  get keyBytes(): Bytes {
    return copyKeyBytes(this.#storedKey);
  }

  get key(): string {
    if (typeof this.#storedKey !== "string") this.#storedKey = decodeUtf8OrThrow(this.#storedKey, "key");
    return this.#storedKey;
  }

  toJSON(): Record<string, unknown> {
    return formatWithMeta(this, formatBytesField("key", this.#storedKey));
  }

  [inspect.custom](_depth: number, options: InspectContext): string {
    return `KeyMeta ${inspect(this.toJSON(), options)}`;
  }
}

export function createKeyValue(kv: KeyValueParts): KeyValue {
  return new StoredKeyValue(kv.key, kv);
}

/** Creates a key-value from a record stored without its key. */
export function createKeyValueWithKey(key: Uint8Array | string, kv: Omit<KeyValueParts, "key">): KeyValue {
  return new StoredKeyValue(key, kv);
}

/** Returns an immutable key-value that readers can share. Takes ownership of `kv`. */
export function freezeKeyValue(kv: KeyValue): KeyValue {
  return new FrozenKeyValue(kv);
}

export function createKeyMeta(kv: KeyValueParts): KeyMeta {
  return new StoredKeyMeta(kv);
}

export function createDeleteEvent(key: Uint8Array | string, cause: DeletionCause | undefined, prevKv?: KeyValue): WatchEvent {
  return new StoredDeleteEvent(key, cause, prevKv);
}

class StoredDeleteEvent {
  readonly kind = "delete";
  readonly cause: DeletionCause | undefined;
  readonly prevKv: KeyValue | undefined;
  #key: Uint8Array | string;

  constructor(key: Uint8Array | string, cause: DeletionCause | undefined, prevKv: KeyValue | undefined) {
    this.#key = key;
    this.cause = cause;
    this.prevKv = prevKv;
  }

  get keyBytes(): Bytes {
    return copyKeyBytes(this.#key);
  }

  get key(): string {
    if (typeof this.#key !== "string") this.#key = decodeUtf8OrThrow(this.#key, "key");
    return this.#key;
  }

  /** For JSON.stringify. A non-UTF-8 key appears as `keyBase64`. */
  toJSON(): Record<string, unknown> {
    const { kind, cause, prevKv } = this;
    return { kind, ...formatBytesField("key", this.#key), cause, ...(prevKv === undefined ? {} : { prevKv }) };
  }

  [inspect.custom](_depth: number, options: InspectContext): string {
    return inspect(this.toJSON(), options);
  }
}
