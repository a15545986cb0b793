/**
 * HPACK's Huffman code (RFC 7541, section 5.2 and appendix B).
 *
 * The code is canonical (shorter codes come first, and codes of equal length are in symbol order),
 * so the lengths alone define the RFC's table. Decoding uses a state machine that consumes four
 * bits at a time. No code is shorter than five bits, so each step emits at most one symbol.
 */

/** Code lengths in bits for symbols 0 to 255 and EOS (RFC 7541, appendix B). */
// prettier-ignore
const CODE_LENGTHS: readonly number[] = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
  6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
  13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
  15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
  20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
  22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
  26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
  20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
  30,
];

const EOS = 256;

const codes = new Uint32Array(257);
const lengths: Uint8Array = Uint8Array.from(CODE_LENGTHS);
/** The tree: children[node * 2 + bit] is an internal node (>= 0), or -1 - symbol for a leaf. */
const children = new Int32Array(256 * 2);

/**
 * State transitions, indexed by state * 16 + nibble. Bits 0 to 7 hold the next state and bits 8 to
 * 15 the symbol. SYMBOL is set if a symbol is emitted, and FAILED if the path reaches EOS. The 256
 * states are the internal nodes of a tree with 257 leaves.
 */
const transitions = new Uint32Array(256 * 16);
/**
 * 1 for each state in which a string may end: after fewer than eight bits of padding, all of them
 * ones.
 */
const accepting = new Uint8Array(256);
const SYMBOL = 1 << 16;
const FAILED = 1 << 17;

/** Numbers the tree's nodes level by level. In a canonical code, each level has its leaves first. */
function buildTree(): void {
  for (let length = 1, code = 0, slot = 0, nodes = 1; length <= lengths[EOS]!; length++, code *= 2) {
    const levelEnd = 2 * nodes;
    for (let symbol = lengths.indexOf(length); symbol >= 0; symbol = lengths.indexOf(length, symbol + 1)) {
      codes[symbol] = code++;
      children[slot++] = -1 - symbol;
    }
    while (slot < levelEnd) children[slot++] = nodes++;
  }
  for (let depth = 0, node = 0; depth < 8; depth++, node = children[node * 2 + 1]!) accepting[node] = 1;
}

buildTree();

function computeTransition(state: number, nibble: number): number {
  let node = state;
  let result = 0;
  for (let bit = 3; bit >= 0; bit--) {
    const child = children[node * 2 + ((nibble >>> bit) & 1)]!;
    if (child >= 0) {
      node = child;
    } else {
      const symbol = -1 - child;
      result |= symbol === EOS ? FAILED : SYMBOL | (symbol << 8);
      node = 0;
    }
  }
  return result | node;
}

/** No transition is 0, because only a leaf leads back to the root. A short-lived client needs few of them. */
function transitionOf(state: number, nibble: number): number {
  return (transitions[state * 16 + nibble] ||= computeTransition(state, nibble));
}

/** Returns the maximum decoded size of `length` bytes. No code is shorter than five bits. */
export function maxHuffmanDecodedBytes(length: number): number {
  return Math.floor((length * 8) / 5);
}

/**
 * Decodes source[start, end) to the start of `target` and returns the decoded size. Returns -1 if
 * the string is malformed: it contains EOS, or its padding is longer than seven bits or not all
 * ones. `target` must hold at least `maxHuffmanDecodedBytes(end - start)` bytes.
 */
export function huffmanDecode(source: Uint8Array, start: number, end: number, target: Uint8Array): number {
  let state = 0;
  let written = 0;
  let failed = 0;
  for (let i = start; i < end; i++) {
    const byte = source[i]!;
    const high = transitionOf(state, byte >>> 4);
    if ((high & SYMBOL) !== 0) target[written++] = (high >>> 8) & 0xff;
    const low = transitionOf(high & 0xff, byte & 15);
    if ((low & SYMBOL) !== 0) target[written++] = (low >>> 8) & 0xff;
    failed |= high | low;
    state = low & 0xff;
  }
  if ((failed & FAILED) !== 0 || accepting[state] === 0) return -1;
  return written;
}

/** Returns the encoded size of a latin1 string. */
export function huffmanEncodedBytes(text: string): number {
  let bits = 0;
  for (let i = 0; i < text.length; i++) bits += lengths[text.charCodeAt(i) & 0xff]!;
  return (bits + 7) >>> 3;
}

/** Encodes a latin1 string into `target` at `at`, and returns the offset after it. */
export function huffmanEncode(text: string, target: Uint8Array, at: number): number {
  let held = 0;
  let heldBits = 0;
  for (let i = 0; i < text.length; i++) {
    const symbol = text.charCodeAt(i) & 0xff;
    // At most 7 bits are left over from the last code, so 24 more fit. A longer code is written in two parts.
    for (let remaining = lengths[symbol]!; remaining > 0;) {
      const bits = Math.min(remaining, 24);
      remaining -= bits;
      held = (held << bits) | ((codes[symbol]! >>> remaining) & ((1 << bits) - 1));
      for (heldBits += bits; heldBits >= 8; heldBits -= 8) target[at++] = held >>> (heldBits - 8);
      held &= (1 << heldBits) - 1;
    }
  }
  if (heldBits > 0) target[at++] = (held << (8 - heldBits)) | ((1 << (8 - heldBits)) - 1);
  return at;
}
