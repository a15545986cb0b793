/**
 * Copies bytes into slabs and out of them. V8 copies shared memory byte by byte unless both places
 * are aligned, and keys and values seldom are. These loops move four bytes at a time.
 */

const IS_LITTLE_ENDIAN = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1;
/** A call of set() costs as much as a loop over this many bytes. */
const SHORT_BYTES_MAX = 48;
const alignedWords = new Uint32Array(1_024);
const alignedBytes = new Uint8Array(alignedWords.buffer);

/** `words` and `bytes` are views of one slab. The last word may be filled up with any bytes. */
export function copyIntoSlab(from: Uint8Array, words: Uint32Array, bytes: Uint8Array, word: number): void {
  const { length } = from;
  if (length <= SHORT_BYTES_MAX) for (let i = 0; i < length; i++) bytes[word * 4 + i] = from[i]!;
  else if (length > alignedBytes.length) bytes.set(from, word * 4);
  else {
    alignedBytes.set(from);
    for (let i = 0, count = (length + 3) >>> 2; i < count; i++) words[word + i] = alignedWords[i]!;
  }
}

/** Copies exactly `length` bytes that begin at a word of a slab. */
export function copyFromSlab(words: Uint32Array, word: number, length: number, to: DataView, at: number): void {
  const count = length >>> 2;
  for (let i = 0; i < count; i++) to.setUint32(at + i * 4, words[word + i]!, IS_LITTLE_ENDIAN);
  if (count * 4 === length) return;
  alignedWords[0] = words[word + count]!;
  for (let i = count * 4; i < length; i++) to.setUint8(at + i, alignedBytes[i & 3]!);
}
