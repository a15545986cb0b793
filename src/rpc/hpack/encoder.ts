/**
 * The HPACK encoder (RFC 7541), one per connection.
 *
 * A field is added to the dynamic table the second time that its name is sent with the same value,
 * or immediately if the caller says that it will repeat. Per-call fields, such as `grpc-timeout`,
 * `grpc-message` and binary metadata, are never added. Credentials are marked never-indexed, so
 * that no proxy may store them (section 7.1.3). The encoding of frequently sent fields is cached;
 * see `HeaderTemplate`.
 */
import { CREDENTIAL_NAMES, headerFieldBytes } from "./header-field.ts";
import { huffmanEncode, huffmanEncodedBytes } from "./huffman.ts";
import { staticIndexOf, staticNameIndexOf, STATIC_TABLE_LENGTH } from "./static-table.ts";

/**
 * Maximum dynamic table size that the encoder uses, even if the peer offers more. It is also the
 * initial size, so it must equal HTTP/2's default.
 */
const HPACK_ENCODER_TABLE_BYTES_MAX = 4096;
/** Maximum size of a field that is added to the dynamic table, so that one field cannot evict most of the others. */
const HPACK_INDEXED_FIELD_BYTES_MAX = 512;
/** Number of header names whose last value is tracked to detect repetition. The set is cleared when it is full. */
const HPACK_RECENT_NAMES_MAX = 64;
const NEVER_REPEATS: ReadonlySet<string> = new Set([
  "grpc-timeout",
  "grpc-message",
  "content-length",
  "traceparent",
  "tracestate",
]);

/**
 * Fields that a connection sends repeatedly. Their encoding is cached once it consists only of
 * table references.
 */
export interface HeaderTemplate {
  /** Alternating names and values. */
  readonly fields: readonly string[];
  /** The encoder version for which `bytes` is valid. */
  version: number;
  bytes: Uint8Array;
}

/** Creates a template for use on one connection. `fields` alternates names and values. */
export function createHeaderTemplate(fields: readonly string[]): HeaderTemplate {
  return { fields, version: -1, bytes: new Uint8Array(0) };
}

/** Returns an upper bound on the encoded size of `fields`, which alternates names and values. */
export function maxEncodedBytes(fields: readonly string[]): number {
  let bytes = 0;
  // Each name and value has a length or index of up to five bytes. The other five are headroom.
  for (let i = 0; i < fields.length; i++) bytes += fields[i]!.length + 10;
  return bytes;
}

export class HpackEncoder {
  /** Incremented on every table change. */
  version = 0;
  #capacity = HPACK_ENCODER_TABLE_BYTES_MAX;
  #bytes = 0;
  /** Entry keys (`name LF value`) in insertion order. Entry number n is at position n - #evicted. */
  #entries: string[] = [];
  #evicted = 0;
  /**
   * Entry numbers by key, and the newest entry's number by name. Numbers count from the start of
   * the connection.
   */
  readonly #entryNumbersByKey = new Map<string, number>();
  readonly #entryNumbersByName = new Map<string, number>();
  readonly #recentValues = new Map<string, string>();
  /** The last credential and its encoding, since a client sends the same token with every call. */
  #lastCredential: { readonly name: string; readonly value: string; readonly bytes: Uint8Array } | undefined;
  /**
   * The size updates owed at the start of the next block: the lowest size since the last block, and
   * the current one (RFC 7541, section 4.2). -1 if none are owed.
   */
  #lowestPendingSize = -1;

  /** Applies the peer's SETTINGS_HEADER_TABLE_SIZE. */
  setMaxTableBytes(bytes: number): void {
    const capacity = Math.min(bytes, HPACK_ENCODER_TABLE_BYTES_MAX);
    if (capacity === this.#capacity) return;
    this.#capacity = capacity;
    this.#evict(capacity);
    this.#lowestPendingSize = this.#lowestPendingSize < 0 ? capacity : Math.min(this.#lowestPendingSize, capacity);
    this.version++;
  }

  get tableBytes(): number {
    return this.#bytes;
  }

  /**
   * Writes any pending size updates, at most 12 bytes, which must precede a block's first field.
   * Returns the offset after them.
   */
  writeSizeUpdates(target: Uint8Array, offset: number): number {
    if (this.#lowestPendingSize < 0) return offset;
    if (this.#lowestPendingSize < this.#capacity) offset = writeInteger(target, offset, 0x20, 5, this.#lowestPendingSize);
    this.#lowestPendingSize = -1;
    this.version++;
    return writeInteger(target, offset, 0x20, 5, this.#capacity);
  }

  /**
   * Writes one field and returns the offset after it. `repeats` means that it will be sent again
   * and should be indexed immediately. The name must be lowercase, and both strings must be valid
   * latin1.
   */
  writeField(name: string, value: string, repeats: boolean, target: Uint8Array, offset: number): number {
    const staticIndex = staticIndexOf(name, value);
    if (staticIndex !== 0) return writeInteger(target, offset, 0x80, 7, staticIndex);
    if (CREDENTIAL_NAMES.has(name)) return this.#writeCredential(name, value, target, offset);
    if (NEVER_REPEATS.has(name) || name.endsWith("-bin")) return this.#writeLiteral(0, 4, name, value, target, offset);
    const key = `${name}\n${value}`;
    const entryNumber = this.#entryNumbersByKey.get(key);
    if (entryNumber !== undefined) return writeInteger(target, offset, 0x80, 7, this.#indexOf(entryNumber));
    const bytes = headerFieldBytes(name, value);
    if (bytes > HPACK_INDEXED_FIELD_BYTES_MAX || bytes > this.#capacity || !(repeats || this.#seenBefore(name, value))) {
      return this.#writeLiteral(0, 4, name, value, target, offset);
    }
    offset = this.#writeLiteral(0x40, 6, name, value, target, offset);
    this.#insert(name, key, bytes);
    return offset;
  }

  /** Writes a template's fields and returns the offset after them. */
  template(template: HeaderTemplate, target: Uint8Array, offset: number): number {
    const { bytes, fields } = template;
    if (template.version === this.version) {
      for (let i = 0; i < bytes.length; i++) target[offset + i] = bytes[i]!;
      return offset + bytes.length;
    }
    const start = offset;
    const { version } = this;
    for (let i = 0; i < fields.length; i += 2) offset = this.writeField(fields[i]!, fields[i + 1]!, true, target, offset);
    if (version === this.version) {
      // No field was added to the table, so this encoding stays valid until one is.
      template.bytes = Uint8Array.prototype.slice.call(target, start, offset);
      template.version = version;
    }
    return offset;
  }

  /** Writes a credential. It is never indexed, so its encoding does not depend on the table. */
  #writeCredential(name: string, value: string, target: Uint8Array, offset: number): number {
    const last = this.#lastCredential;
    if (last?.name === name && last.value === value) {
      target.set(last.bytes, offset);
      return offset + last.bytes.length;
    }
    const end = this.#writeLiteral(0x10, 4, name, value, target, offset);
    this.#lastCredential = { name, value, bytes: Uint8Array.prototype.slice.call(target, offset, end) };
    return end;
  }

  #seenBefore(name: string, value: string): boolean {
    if (this.#recentValues.get(name) === value) return true;
    if (this.#recentValues.size >= HPACK_RECENT_NAMES_MAX) this.#recentValues.clear();
    this.#recentValues.set(name, value);
    return false;
  }

  #indexOf(entryNumber: number): number {
    return STATIC_TABLE_LENGTH + this.#evicted + this.#entries.length - entryNumber;
  }

  #writeLiteral(pattern: number, prefixBits: number, name: string, value: string, target: Uint8Array, offset: number): number {
    let index = staticNameIndexOf(name);
    if (index === 0) {
      const entryNumber = this.#entryNumbersByName.get(name);
      if (entryNumber !== undefined) index = this.#indexOf(entryNumber);
    }
    offset = writeInteger(target, offset, pattern, prefixBits, index);
    if (index === 0) offset = writeString(target, offset, name);
    return writeString(target, offset, value);
  }

  #insert(name: string, key: string, bytes: number): void {
    this.#evict(this.#capacity - bytes);
    const entryNumber = this.#evicted + this.#entries.length;
    this.#entries.push(key);
    this.#entryNumbersByKey.set(key, entryNumber);
    this.#entryNumbersByName.set(name, entryNumber);
    this.#bytes += bytes;
    this.version++;
  }

  #evict(maxBytes: number): void {
    while (this.#bytes > maxBytes) {
      // There are at most 128 entries, so shift() is cheap.
      const key = this.#entries.shift()!;
      const entryNumber = this.#evicted++;
      const name = key.slice(0, key.indexOf("\n"));
      this.#entryNumbersByKey.delete(key);
      if (this.#entryNumbersByName.get(name) === entryNumber) this.#entryNumbersByName.delete(name);
      this.#bytes -= key.length - 1 + 32;
    }
  }
}

/**
 * Writes an integer with an N-bit prefix (RFC 7541, section 5.1), and returns the offset after it.
 * `pattern` supplies the bits above the prefix.
 */
export function writeInteger(target: Uint8Array, offset: number, pattern: number, prefixBits: number, value: number): number {
  const mask = (1 << prefixBits) - 1;
  if (value < mask) {
    target[offset] = pattern | value;
    return offset + 1;
  }
  target[offset++] = pattern | mask;
  value -= mask;
  while (value >= 0x80) {
    target[offset++] = (value & 0x7f) | 0x80;
    value >>>= 7;
  }
  target[offset] = value;
  return offset + 1;
}

/** Writes a string, with Huffman coding if that is shorter. */
function writeString(target: Uint8Array, offset: number, text: string): number {
  const length = text.length;
  const huffmanBytes = huffmanEncodedBytes(text);
  if (huffmanBytes < length) {
    offset = writeInteger(target, offset, 0x80, 7, huffmanBytes);
    return huffmanEncode(text, target, offset);
  }
  offset = writeInteger(target, offset, 0, 7, length);
  for (let i = 0; i < length; i++) target[offset + i] = text.charCodeAt(i);
  return offset + length;
}
