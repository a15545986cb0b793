/**
 * Node storage for the ordered index. Nodes are numbers rather than objects and are allocated in
 * chunks of 128, so the garbage collector has nothing to trace and nothing moves as the tree grows.
 * A node's words are contiguous, because a search uses most of them and its cost is dominated by
 * loading memory pages.
 *
 * A slot holds a key's reference and the eight key bytes that follow the node's common prefix,
 * which are enough for most comparisons. In an inner node, the key is always the lowest one in the
 * child's subtree.
 *
 *   word 0  slots in use
 *   word 1  length of the keys' common prefix (may be an underestimate)
 *   word 2  revision of the last deletion in the subtree (may be an overestimate), low 32 bits;
 *           in a free node, the next one
 *   word 3  that revision's high bits
 *   then columns of NODE_SLOTS words each:
 *     HIGH and LOW  eight bytes of the key, zero-padded
 *     KEYS          the key's reference
 *     COUNTS        leaf: 1 for a live key, else 0; inner node: live keys under the child
 *     CHILDREN      inner node: the child
 */
import { combineWords } from "./layout.ts";

export const NODE_SLOTS = 64;
/** The null node. */
export const NONE = 0xffffffff;

const SIZE = 0;
const SHARED = 1;
const DELETION_LOW = 2;
const DELETION_HIGH = 3;
const NEXT_FREE = DELETION_LOW;
const HEADER_WORDS = 4;
/** The offset of each column from the node's first word. */
export const HIGH: number = HEADER_WORDS;
export const LOW: number = HIGH + NODE_SLOTS;
export const KEYS: number = LOW + NODE_SLOTS;
export const COUNTS: number = KEYS + NODE_SLOTS;
export const CHILDREN: number = COUNTS + NODE_SLOTS;

const CHUNK_LOG2 = 7;
const CHUNK_NODES = 1 << CHUNK_LOG2;
const CHUNK_MASK = CHUNK_NODES - 1;

/** All leaves, or all inner nodes, of one tree. */
export class TreeNodes {
  readonly #columns: number;
  readonly #nodeWords: number;
  readonly #chunks: Uint32Array[] = [];
  #nodes = 0;
  /** The head of the free list, which is linked through NEXT_FREE. */
  #free = NONE;

  constructor(kind: "leaf" | "inner") {
    this.#columns = kind === "leaf" ? 4 : 5;
    this.#nodeWords = HEADER_WORDS + this.#columns * NODE_SLOTS;
  }

  get memoryBytes(): number {
    return this.#chunks.length * CHUNK_NODES * this.#nodeWords * 4;
  }

  /** Returns the chunk that holds the node, which starts at offset base(). */
  words(node: number): Uint32Array {
    return this.#chunks[node >>> CHUNK_LOG2]!;
  }

  base(node: number): number {
    return (node & CHUNK_MASK) * this.#nodeWords;
  }

  size(node: number): number {
    return this.words(node)[this.base(node) + SIZE]!;
  }

  setSize(node: number, size: number): void {
    this.words(node)[this.base(node) + SIZE] = size;
  }

  shared(node: number): number {
    return this.words(node)[this.base(node) + SHARED]!;
  }

  setShared(node: number, bytes: number): void {
    this.words(node)[this.base(node) + SHARED] = bytes;
  }

  lastDeletion(node: number): number {
    const words = this.words(node);
    const base = this.base(node);
    return combineWords(words[base + DELETION_LOW]!, words[base + DELETION_HIGH]!);
  }

  setLastDeletion(node: number, revision: number): void {
    const words = this.words(node);
    const base = this.base(node);
    words[base + DELETION_LOW] = revision;
    words[base + DELETION_HIGH] = Math.floor(revision / 4294967296);
  }

  key(node: number, slot: number): number {
    return this.words(node)[this.base(node) + KEYS + slot]!;
  }

  child(node: number, slot: number): number {
    return this.words(node)[this.base(node) + CHILDREN + slot]!;
  }

  count(node: number, slot: number): number {
    return this.words(node)[this.base(node) + COUNTS + slot]!;
  }

  setCount(node: number, slot: number, count: number): void {
    this.words(node)[this.base(node) + COUNTS + slot] = count;
  }

  /** Allocates an empty node. */
  allocate(): number {
    let node = this.#free;
    if (node !== NONE) {
      this.#free = this.words(node)[this.base(node) + NEXT_FREE]!;
    } else {
      node = this.#nodes++;
      if ((node & CHUNK_MASK) === 0) this.#chunks.push(new Uint32Array(CHUNK_NODES * this.#nodeWords));
    }
    this.setSize(node, 0);
    this.setShared(node, 0);
    this.setLastDeletion(node, 0);
    return node;
  }

  free(node: number): void {
    this.words(node)[this.base(node) + NEXT_FREE] = this.#free;
    this.#free = node;
  }

  /** Returns the number of live keys in the node's subtree. */
  total(node: number): number {
    return this.sum(node, this.size(node));
  }

  /** Returns the number of live keys under the first `slots` slots. */
  sum(node: number, slots: number): number {
    const words = this.words(node);
    const from = this.base(node) + COUNTS;
    let sum = 0;
    for (let at = from; at < from + slots; at++) sum += words[at]!;
    return sum;
  }

  /** Opens a gap at position `slot`. The node must not be full. */
  insertSlot(node: number, slot: number): void {
    const words = this.words(node);
    const size = this.size(node);
    let column = this.base(node) + HIGH;
    // A loop is faster than copyWithin() for so few words.
    for (let i = 0; i < this.#columns; i++, column += NODE_SLOTS) {
      for (let at = column + size; at > column + slot; at--) words[at] = words[at - 1]!;
    }
    this.setSize(node, size + 1);
  }

  removeSlot(node: number, slot: number): void {
    const words = this.words(node);
    const size = this.size(node) - 1;
    let column = this.base(node) + HIGH;
    for (let i = 0; i < this.#columns; i++, column += NODE_SLOTS) {
      for (let at = column + slot; at < column + size; at++) words[at] = words[at + 1]!;
    }
    this.setSize(node, size);
  }

  /**
   * Moves the slots from `slot` onward to the end of another node, which must have space for them.
   * The caller must then update the common prefix of both nodes.
   */
  move(from: number, slot: number, to: number): void {
    const slots = this.size(from) - slot;
    const size = this.size(to);
    const source = this.words(from);
    const target = this.words(to);
    let start = this.base(from) + HIGH + slot;
    let into = this.base(to) + HIGH + size;
    for (let i = 0; i < this.#columns; i++, start += NODE_SLOTS, into += NODE_SLOTS) {
      for (let at = 0; at < slots; at++) target[into + at] = source[start + at]!;
    }
    this.setSize(from, slot);
    this.setSize(to, size + slots);
    this.setLastDeletion(to, Math.max(this.lastDeletion(from), this.lastDeletion(to)));
  }
}
