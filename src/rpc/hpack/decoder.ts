/**
 * The HPACK decoder (RFC 7541). There is one per connection, because all of a connection's header
 * blocks share the dynamic table.
 *
 * The decoder never throws. It returns undefined for a malformed block, after which the connection
 * must be closed because the two sides' tables are out of sync. Blocks that leave the table
 * unchanged are cached, so the repetitive requests of a busy connection are decoded with a byte
 * comparison. So is a token that recurs in otherwise different blocks.
 */
import {
  CREDENTIAL_NAMES,
  HeaderBlock,
  type HeaderField,
  headerFieldBytes,
  classifyHeaderName,
  isHeaderNameValid,
  isHeaderValueValid,
} from "./header-field.ts";
import { huffmanDecode, maxHuffmanDecodedBytes } from "./huffman.ts";
import { STATIC_TABLE, STATIC_TABLE_LENGTH } from "./static-table.ts";

/**
 * Number of decoded header blocks cached per connection. The cache is searched linearly, and a busy
 * connection repeats only a few blocks.
 */
const HPACK_CACHED_BLOCKS_MAX = 4;
/** Maximum size of a cached header block. A block with an RSA-signed token is about 600 bytes. */
const HPACK_CACHED_BLOCK_BYTES_MAX = 1_024;
/** Up to this length, a loop compares bytes faster than a call to `Buffer.compare`. */
const HPACK_LOOP_COMPARE_BYTES_MAX = 64;
/** Minimum encoded size at which the last credential is cached, so that a recurring token is not decoded again. */
const HPACK_CACHED_CREDENTIAL_BYTES_MIN = 48;
/** Maximum encoded size of the cached credential, which bounds the memory that each connection retains for it. */
const HPACK_CACHED_CREDENTIAL_BYTES_MAX = 4_096;

/** Scratch space for Huffman decoding. Its contents are not retained between calls. */
let scratch: Buffer = Buffer.allocUnsafeSlow(1024);

export class HpackDecoder {
  /** Why the last call to `decode` returned undefined. */
  error = "";
  readonly #maxListBytes: number;
  /** Upper limit for table size updates. */
  readonly #maxTableBytes: number;
  #tableCapacity: number;
  #tableBytes = 0;
  /** The dynamic table, oldest entry first. It has at most 128 entries, so shift() is cheap. */
  readonly #entries: HeaderField[] = [];
  /** Every table change invalidates the cached blocks. */
  readonly #cache: { readonly bytes: Uint8Array; readonly block: HeaderBlock }[] = [];
  #nextCacheSlot = 0;
  /** The last long credential, with its encoded value including the length prefix. */
  #lastCredential: { readonly bytes: Buffer; readonly field: HeaderField } | undefined;
  #position = 0;

  /**
   * `maxTableBytes` is the table's initial and maximum size. `maxListBytes` limits a block's header
   * list: excess fields are dropped, and the block is marked as oversized.
   */
  constructor(options: { readonly maxTableBytes: number; readonly maxListBytes: number }) {
    this.#maxTableBytes = options.maxTableBytes;
    this.#tableCapacity = options.maxTableBytes;
    this.#maxListBytes = options.maxListBytes;
  }

  /** Size of the dynamic table, as defined in RFC 7541, section 4.1. */
  get tableBytes(): number {
    return this.#tableBytes;
  }

  /**
   * Decodes one complete block, source[start, end). If it is malformed, returns undefined and sets
   * `error`, and the connection must be closed with COMPRESSION_ERROR.
   */
  decode(source: Buffer, start: number, end: number): HeaderBlock | undefined {
    const length = end - start;
    let isCacheable = length <= HPACK_CACHED_BLOCK_BYTES_MAX;
    const cached = isCacheable ? this.#findCached(source, start, length) : undefined;
    if (cached !== undefined) return cached;
    const block = new HeaderBlock();
    this.#position = start;
    let fieldSeen = false;
    while (this.#position < end) {
      const firstByte = source[this.#position]!;
      let field: HeaderField | undefined;
      if (firstByte >= 0x80) {
        const index = this.#readInteger(source, end, 7);
        if (index < 0) return undefined;
        field = this.#getEntry(index);
        if (field === undefined) return undefined;
      } else if (firstByte >= 0x40) {
        field = this.#readLiteral(source, end, 6);
        if (field === undefined) return undefined;
        this.#insert(field);
        isCacheable = false;
      } else if (firstByte >= 0x20) {
        const capacity = this.#readInteger(source, end, 5);
        if (capacity < 0) return undefined;
        // Size updates are allowed only at the start of a block, and only up to our limit (RFC
        // 7541, section 4.2).
        if (fieldSeen) return this.#fail("table size update after a header field");
        if (capacity > this.#maxTableBytes) return this.#fail("table size update exceeds the limit");
        this.#tableCapacity = capacity;
        this.#evict(capacity);
        isCacheable = false;
        continue;
      } else {
        field = this.#readLiteral(source, end, 4);
        if (field === undefined) return undefined;
      }
      fieldSeen = true;
      block.listBytes += headerFieldBytes(field.name, field.value);
      if (block.listBytes > this.#maxListBytes) block.oversized = true;
      else block.fields.push(field);
    }
    if (isCacheable) this.#addToCache(source, start, end, block);
    return block;
  }

  #fail(error: string): undefined {
    this.error = error;
    return undefined;
  }

  #findCached(source: Buffer, start: number, length: number): HeaderBlock | undefined {
    const cache = this.#cache;
    next: for (let i = 0; i < cache.length; i++) {
      const bytes = cache[i]!.bytes;
      if (bytes.length !== length) continue;
      const loopBytes = Math.min(length, HPACK_LOOP_COMPARE_BYTES_MAX);
      for (let j = 0; j < loopBytes; j++) if (bytes[j] !== source[start + j]) continue next;
      if (loopBytes === length || source.compare(bytes, 0, length, start, start + length) === 0) return cache[i]!.block;
    }
    return undefined;
  }

  #addToCache(source: Buffer, start: number, end: number, block: HeaderBlock): void {
    this.#cache[this.#nextCacheSlot] = { bytes: Uint8Array.prototype.slice.call(source, start, end), block };
    this.#nextCacheSlot = (this.#nextCacheSlot + 1) % HPACK_CACHED_BLOCKS_MAX;
  }

  /**
   * Reads an integer with an N-bit prefix (RFC 7541, section 5.1). Returns -1 and sets `error` if
   * it is truncated or above 2^28.
   */
  #readInteger(source: Buffer, end: number, prefixBits: number): number {
    const mask = (1 << prefixBits) - 1;
    let value = source[this.#position++]! & mask;
    if (value < mask) return value;
    for (let shift = 0; shift <= 21; shift += 7) {
      if (this.#position >= end) {
        this.error = "truncated integer";
        return -1;
      }
      const byte = source[this.#position++]!;
      value += (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    this.error = "integer overflow";
    return -1;
  }

  #readString(source: Buffer, end: number): string | undefined {
    if (this.#position >= end) return this.#fail("truncated string");
    const huffman = source[this.#position]! >= 0x80;
    const length = this.#readInteger(source, end, 7);
    if (length < 0) return undefined;
    const start = this.#position;
    const stop = start + length;
    if (stop > end) return this.#fail("truncated string");
    this.#position = stop;
    if (!huffman) return source.toString("latin1", start, stop);
    const maxBytes = maxHuffmanDecodedBytes(length);
    if (scratch.length < maxBytes) scratch = Buffer.allocUnsafeSlow(maxBytes);
    const written = huffmanDecode(source, start, stop, scratch);
    if (written < 0) return this.#fail("invalid Huffman-encoded string");
    return scratch.toString("latin1", 0, written);
  }

  #readLiteral(source: Buffer, end: number, prefixBits: number): HeaderField | undefined {
    const index = this.#readInteger(source, end, prefixBits);
    if (index < 0) return undefined;
    const entry = index === 0 ? undefined : this.#getEntry(index);
    const name = index === 0 ? this.#readString(source, end) : entry?.name;
    if (name === undefined) return undefined;
    const start = this.#position;
    const credential = this.#lastCredential;
    if (credential?.field.name === name) {
      const stop = start + credential.bytes.length;
      if (stop <= end && credential.bytes.compare(source, start, stop) === 0) {
        this.#position = stop;
        return credential.field;
      }
    }
    const value = this.#readString(source, end);
    if (value === undefined) return undefined;
    const valid = ((index > 0 && index <= STATIC_TABLE_LENGTH) || isHeaderNameValid(name)) && isHeaderValueValid(value);
    const field = { name, value, kind: entry?.kind ?? classifyHeaderName(name), valid };
    const length = this.#position - start;
    if (
      length >= HPACK_CACHED_CREDENTIAL_BYTES_MIN &&
      length <= HPACK_CACHED_CREDENTIAL_BYTES_MAX &&
      CREDENTIAL_NAMES.has(name)
    ) {
      // A pooled buffer would pin its entire pool.
      const bytes = Buffer.allocUnsafeSlow(length);
      source.copy(bytes, 0, start, this.#position);
      this.#lastCredential = { bytes, field };
    }
    return field;
  }

  #getEntry(index: number): HeaderField | undefined {
    if (index === 0) return this.#fail("index 0");
    if (index <= STATIC_TABLE_LENGTH) return STATIC_TABLE[index];
    const age = index - STATIC_TABLE_LENGTH - 1;
    if (age >= this.#entries.length) return this.#fail("table index out of range");
    return this.#entries[this.#entries.length - 1 - age];
  }

  #insert(field: HeaderField): void {
    const bytes = headerFieldBytes(field.name, field.value);
    this.#evict(this.#tableCapacity - bytes);
    // An entry larger than the table empties it, which is not an error (RFC 7541, section 4.4).
    if (bytes > this.#tableCapacity) return;
    this.#entries.push(field);
    this.#tableBytes += bytes;
  }

  /** Must be called for every table change, because it also clears the cache. */
  #evict(maxBytes: number): void {
    this.#cache.length = 0;
    this.#nextCacheSlot = 0;
    while (this.#tableBytes > maxBytes && this.#entries.length > 0) {
      const oldest = this.#entries.shift()!;
      this.#tableBytes -= headerFieldBytes(oldest.name, oldest.value);
    }
  }
}
