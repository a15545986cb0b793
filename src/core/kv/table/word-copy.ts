/**
 * Copies bytes into and out of slabs, a word at a time. V8 copies shared memory byte by byte unless
 * both source and destination are aligned, which keys and values rarely are.
 */

/**
 * Up to this length, bytes are copied into a slab one at a time, because a call to set() costs as
 * much as a loop over this many bytes.
 */
const SLAB_COPY_SHORT_BYTES_MAX = 48;
/** At this length and above, a copy through an aligned buffer is worth creating views for. */
const SLAB_COPY_LONG_BYTES_MIN = 1_024;
const IS_LITTLE_ENDIAN = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1;
const alignedWords = new Uint32Array(4_096);
const alignedBytes = new Uint8Array(alignedWords.buffer);
/** Prefixes of alignedWords by length, because creating a view costs as much as a short copy. */
const alignedPrefixes = Array.from<Uint32Array | undefined>({ length: SLAB_COPY_LONG_BYTES_MIN / 4 + 1 });

/** `words` and `bytes` are views of the same slab. The last word may be padded with arbitrary bytes. */
export function copyIntoSlab(from: Uint8Array, words: Uint32Array, bytes: Uint8Array, word: number): void {
  const { length } = from;
  if (length <= SLAB_COPY_SHORT_BYTES_MAX) for (let i = 0; i < length; i++) bytes[word * 4 + i] = from[i]!;
  else if (length >= SLAB_COPY_LONG_BYTES_MIN) copyLongIntoSlab(from, words, word);
  else {
    alignedBytes.set(from);
    const count = (length + 3) >>> 2;
    words.set((alignedPrefixes[count] ??= alignedWords.subarray(0, count)), word);
  }
}

function copyLongIntoSlab(from: Uint8Array, words: Uint32Array, word: number): void {
  for (let at = 0; at < from.length; at += alignedBytes.length) {
    const chunk = from.subarray(at, at + alignedBytes.length);
    alignedBytes.set(chunk);
    words.set(alignedWords.subarray(0, (chunk.length + 3) >>> 2), word + at / 4);
  }
}

/** Copies exactly `length` bytes, starting at a word boundary in a slab. */
export function copyFromSlab(words: Uint32Array, word: number, length: number, to: DataView, at: number): void {
  if (length >= SLAB_COPY_LONG_BYTES_MIN && to.buffer instanceof ArrayBuffer) {
    copyLongFromSlab(words, word, new Uint8Array(to.buffer, to.byteOffset + at, length));
    return;
  }
  const count = length >>> 2;
  for (let i = 0; i < count; i++) to.setUint32(at + i * 4, words[word + i]!, IS_LITTLE_ENDIAN);
  if (count * 4 === length) return;
  alignedWords[0] = words[word + count]!;
  for (let i = count * 4; i < length; i++) to.setUint8(at + i, alignedBytes[i & 3]!);
}

function copyLongFromSlab(words: Uint32Array, word: number, to: Uint8Array): void {
  for (let at = 0; at < to.length; at += alignedBytes.length) {
    const length = Math.min(alignedBytes.length, to.length - at);
    alignedWords.set(words.subarray(word + at / 4, word + ((at + length + 3) >>> 2)));
    to.set(alignedBytes.subarray(0, length), at);
  }
}
