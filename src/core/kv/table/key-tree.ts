/**
 * The ordered key index, a B+tree (Bayer and McCreight; Comer, "The Ubiquitous B-Tree", 1979).
 *
 * Inner nodes also count the live keys under each child, so counting the keys in an interval takes
 * just two descents from the root. The tree holds every key that has a record, including deleted
 * keys until they are compacted. A slot references the key rather than its newest record, so
 * overwriting a key does not touch the tree. Only the writer thread uses it.
 *
 * Every node records the revision of the last deletion beneath it. A subtree that has no live key,
 * and no deletion after some revision, had no live key at that revision either, so cursors skip it.
 *
 * Empty nodes are removed. A node that is less than a quarter full is merged with a neighbor if the
 * result is at most three-quarters full.
 *
 * A second tree of only the live keys would double the cost of creating a key, and serve no read that overlaps a write.
 */
import { assert } from "../../assert.ts";
import { KEY_BYTES, KEY_HEADER_BYTES, SLAB_UNITS_LOG2, SLAB_UNITS_MASK } from "./layout.ts";
import type { SlabAllocator } from "./slab-allocator.ts";
import { CHILDREN, HIGH, KEYS, LOW, NODE_SLOTS, NONE, TreeNodes } from "./tree-nodes.ts";

const MERGE_BELOW = NODE_SLOTS / 4;
const MERGED_SLOTS_MAX = (NODE_SLOTS * 3) / 4;
/** Maximum height, enough for 2^26 keys even with only two slots in use per node. */
const HEIGHT_MAX = 27;
/** The longest common prefix that a node can record. */
const COMMON_PREFIX_BYTES_MAX = 65_535;

/** A position in the tree: the node and the slot at each depth, from the root to a leaf. */
export interface TreePosition {
  readonly nodes: number[];
  readonly slots: number[];
}

export class KeyTree {
  readonly leaves: TreeNodes = new TreeNodes("leaf");
  readonly inner: TreeNodes = new TreeNodes("inner");
  /**
   * Incremented whenever a key is added or removed, which invalidates the positions that cursors
   * have saved.
   */
  generation = 0;
  /** The number of levels of inner nodes above the leaves. */
  height = 0;
  /** The root. It is a leaf if `height` is 0, and NONE if there are no keys. */
  root: number = NONE;

  readonly #slabs: SlabAllocator;
  /**
   * The path of the last descent: the inner node and the slot taken at each level. Level 0 is
   * directly above the leaves.
   */
  readonly #path: Uint32Array = new Uint32Array(HEIGHT_MAX);
  readonly #pathSlots: Uint8Array = new Uint8Array(HEIGHT_MAX);
  /** The search key. */
  #bytes: Uint8Array = new Uint8Array(0);
  #from = 0;
  #length = 0;
  /** Its reference if it is in a slab, otherwise 0. */
  #keyRef = 0;
  /** The eight bytes of the search key that start at `#prefixAt`. */
  #prefixAt = 0;
  #searchHigh = 0;
  #searchLow = 0;

  constructor(slabs: SlabAllocator) {
    this.#slabs = slabs;
  }

  get memoryBytes(): number {
    return this.leaves.memoryBytes + this.inner.memoryBytes;
  }

  /** Inserts a new key and marks it live. Returns whether it is the greatest. */
  insert(ref: number): boolean {
    this.generation++;
    this.#seekRef(ref);
    if (this.root === NONE) {
      this.root = this.leaves.allocate();
      this.height = 0;
    }
    let node = this.root;
    let isLast = true;
    for (let level = this.height - 1; level >= 0; level--) {
      let slot = this.#lowerBound(this.inner, node, true) - 1;
      if (slot < 0) {
        slot = 0;
        this.#setKey(this.inner, node, 0, ref);
      }
      isLast &&= slot === this.inner.size(node) - 1;
      this.#path[level] = node;
      this.#pathSlots[level] = slot;
      node = this.inner.child(node, slot);
    }

    const leafSlot = this.#lowerBound(this.leaves, node, false);
    const isGreatest = isLast && leafSlot === this.leaves.size(node);
    let right = this.#insertSlot(node, leafSlot, undefined, ref, isLast);
    for (let level = 0; level < this.height; level++) {
      const parent = this.#path[level]!;
      const slot = this.#pathSlots[level]!;
      const childNodes = level === 0 ? this.leaves : this.inner;
      if (right === NONE) {
        this.inner.setCount(parent, slot, this.inner.count(parent, slot) + 1);
      } else {
        this.inner.setCount(parent, slot, childNodes.total(this.inner.child(parent, slot)));
        right = this.#insertSlot(parent, slot + 1, childNodes, right, isLast);
      }
    }
    if (right !== NONE) this.#growRoot(right);
    return isGreatest;
  }

  /** Like insert(), for keys in ascending order. Beyond the tree's greatest key, only the first of each leaf needs a descent. */
  insertSorted(refs: Uint32Array): void {
    for (let next = 0; next < refs.length;) if (this.insert(refs[next++]!)) next += this.#fillLastLeaf(refs, next);
  }

  /** Appends as many keys from `from` on as fit into the last leaf, and returns their number. */
  #fillLastLeaf(refs: Uint32Array, from: number): number {
    const { inner, leaves } = this;
    let leaf = this.root;
    for (let level = 0; level < this.height; level++) {
      this.#path[level] = leaf;
      leaf = inner.child(leaf, inner.size(leaf) - 1);
    }
    const size = leaves.size(leaf);
    const added = Math.min(NODE_SLOTS - size, refs.length - from);
    for (let i = 0; i < added; i++) {
      leaves.words(leaf)[leaves.base(leaf) + KEYS + size + i] = refs[from + i]!;
      leaves.setCount(leaf, size + i, 1);
    }
    leaves.setSize(leaf, size + added);
    this.#recomputeShared(leaves, leaf);
    for (let level = 0; level < this.height; level++) {
      const node = this.#path[level]!;
      const slot = inner.size(node) - 1;
      inner.setCount(node, slot, inner.count(node, slot) + added);
    }
    return added;
  }

  /** Removes a key that is in the tree and not live. */
  remove(ref: number): void {
    this.generation++;
    this.#seekRef(ref);
    const leaf = this.#descend();
    const slot = this.#lowerBound(this.leaves, leaf, false);
    assert(slot < this.leaves.size(leaf) && this.leaves.key(leaf, slot) === ref, "a removed key must be in the key tree");
    assert(this.leaves.count(leaf, slot) === 0, "a removed key must not be live");
    this.leaves.removeSlot(leaf, slot);

    let childNodes = this.leaves;
    let child = leaf;
    for (let level = 0; level < this.height; level++) {
      const parent = this.#path[level]!;
      this.#rebalanceChild(parent, this.#pathSlots[level]!, childNodes, child);
      childNodes = this.inner;
      child = parent;
    }
    while (this.height > 0 && this.inner.size(this.root) === 1) {
      const onlyChild = this.inner.child(this.root, 0);
      this.inner.free(this.root);
      this.root = onlyChild;
      this.height--;
    }
    if (this.height === 0 && this.leaves.size(this.root) === 0) {
      this.leaves.free(this.root);
      this.root = NONE;
    }
  }

  /** Marks a deleted key as live. Does not invalidate cursors. */
  markLive(ref: number): void {
    this.#setLive(ref, true);
  }

  /** Marks a live key as deleted at `revision`, which must not decrease. Does not invalidate cursors. */
  markDeleted(ref: number, revision: number): void {
    this.leaves.setLastDeletion(this.#setLive(ref, false), revision);
    for (let level = 0; level < this.height; level++) this.inner.setLastDeletion(this.#path[level]!, revision);
  }

  /** Returns the key's leaf. */
  #setLive(ref: number, live: boolean): number {
    this.#seekRef(ref);
    const leaf = this.#descend();
    const slot = this.#lowerBound(this.leaves, leaf, false);
    assert(slot < this.leaves.size(leaf) && this.leaves.key(leaf, slot) === ref, "an updated key must be in the key tree");
    assert(this.leaves.count(leaf, slot) === (live ? 0 : 1), "setLive() must change the key's liveness");
    this.leaves.setCount(leaf, slot, live ? 1 : 0);
    for (let level = 0; level < this.height; level++) {
      const parent = this.#path[level]!;
      const pathSlot = this.#pathSlots[level]!;
      this.inner.setCount(parent, pathSlot, this.inner.count(parent, pathSlot) + (live ? 1 : -1));
    }
    return leaf;
  }

  /** Returns the number of live keys less than this key. */
  rank(key: Uint8Array): number {
    if (this.root === NONE) return 0;
    this.#seek(key, 0, key.length);
    let rank = 0;
    let node = this.root;
    for (let level = this.height - 1; level >= 0; level--) {
      const slot = this.#lowerBound(this.inner, node, true) - 1;
      if (slot < 0) return rank;
      rank += this.inner.sum(node, slot);
      node = this.inner.child(node, slot);
    }
    return rank + this.leaves.sum(node, this.#lowerBound(this.leaves, node, false));
  }

  /**
   * Returns the position after all keys that are less than the first `length` bytes of `key` or,
   * with `orEqual`, less than or equal to them. An undefined key is greater than all others. The
   * slot in the leaf may equal its size. The tree must not be empty.
   */
  locate(key: Uint8Array | undefined, length: number, orEqual: boolean): TreePosition {
    if (key !== undefined) this.#seek(key, 0, length);
    const nodes: number[] = [];
    const slots: number[] = [];
    let node = this.root;
    for (let depth = 0; depth < this.height; depth++) {
      const slot = Math.max(0, (key === undefined ? this.inner.size(node) : this.#lowerBound(this.inner, node, true)) - 1);
      nodes.push(node);
      slots.push(slot);
      node = this.inner.child(node, slot);
    }
    nodes.push(node);
    slots.push(key === undefined ? this.leaves.size(node) : this.#lowerBound(this.leaves, node, orEqual));
    return { nodes, slots };
  }

  #seekRef(ref: number): void {
    const slab = ref >>> SLAB_UNITS_LOG2;
    const at = (ref & SLAB_UNITS_MASK) << 1;
    this.#seek(this.#slabs.bytes[slab]!, at * 4 + KEY_HEADER_BYTES, this.#slabs.words[slab]![at + KEY_BYTES]!);
    this.#keyRef = ref;
  }

  #seek(bytes: Uint8Array, from: number, length: number): void {
    this.#keyRef = 0;
    this.#bytes = bytes;
    this.#from = from;
    this.#length = length;
    this.#seekPrefix(0);
  }

  #seekPrefix(at: number): void {
    this.#prefixAt = at;
    this.#searchHigh = readPrefixWord(this.#bytes, this.#from + at, this.#length - at);
    this.#searchLow = readPrefixWord(this.#bytes, this.#from + at + 4, this.#length - at - 4);
  }

  /** Descends to the leaf for the search key, recording the path in #path and #pathSlots. */
  #descend(): number {
    let node = this.root;
    for (let level = this.height - 1; level >= 0; level--) {
      const slot = Math.max(0, this.#lowerBound(this.inner, node, true) - 1);
      this.#path[level] = node;
      this.#pathSlots[level] = slot;
      node = this.inner.child(node, slot);
    }
    return node;
  }

  /**
   * Returns how many keys in the node are less than the search key or, with `orEqual`, less than or
   * equal to it.
   */
  #lowerBound(nodes: TreeNodes, node: number, orEqual: boolean): number {
    const words = nodes.words(node);
    const base = nodes.base(node);
    const size = nodes.size(node);
    const shared = nodes.shared(node);
    if (shared > 0 && size > 0) {
      const comparison = this.#compareCommonPrefix(words[base + KEYS]!, shared);
      if (comparison !== 0) return comparison > 0 ? size : 0;
    }
    if (shared !== this.#prefixAt) this.#seekPrefix(shared);
    let low = 0;
    let high = size;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const comparison = this.#compare(words, base + middle);
      if (comparison > 0 || (orEqual && comparison === 0)) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /**
   * Compares the search key with the node's common prefix, the first `shared` bytes of this key.
   * The result is positive if the search key is greater than all of the node's keys, and negative
   * if it is less.
   */
  #compareCommonPrefix(ref: number, shared: number): number {
    const bytes = this.#slabs.bytes[ref >>> SLAB_UNITS_LOG2]!;
    const from = (ref & SLAB_UNITS_MASK) * 8 + KEY_HEADER_BYTES;
    const commonLength = Math.min(shared, this.#length);
    let i = 0;
    // A key that is itself in a slab is aligned, so its equal words can be skipped.
    if (this.#keyRef !== 0) {
      const searchWords = this.#slabs.words[this.#keyRef >>> SLAB_UNITS_LOG2]!;
      const words = this.#slabs.words[ref >>> SLAB_UNITS_LOG2]!;
      while (i + 4 <= commonLength && searchWords[(this.#from + i) >>> 2] === words[(from + i) >>> 2]) i += 4;
    }
    for (; i < commonLength; i++) {
      const difference = this.#bytes[this.#from + i]! - bytes[from + i]!;
      if (difference !== 0) return difference;
    }
    return this.#length < shared ? -1 : 0;
  }

  /**
   * Compares the search key with a slot's key, returning a positive number if the search key is
   * greater. Both must start with the node's common prefix.
   */
  #compare(words: Uint32Array, at: number): number {
    const high = words[at + HIGH]!;
    if (high !== this.#searchHigh) return this.#searchHigh > high ? 1 : -1;
    const low = words[at + LOW]!;
    if (low !== this.#searchLow) return this.#searchLow > low ? 1 : -1;
    const ref = words[at + KEYS]!;
    const slab = ref >>> SLAB_UNITS_LOG2;
    const wordOffset = (ref & SLAB_UNITS_MASK) << 1;
    const length = this.#slabs.words[slab]![wordOffset + KEY_BYTES]!;
    const bytes = this.#slabs.bytes[slab]!;
    const from = wordOffset * 4 + KEY_HEADER_BYTES;
    const commonLength = Math.min(length, this.#length);
    for (let i = this.#prefixAt + 8; i < commonLength; i++) {
      const difference = this.#bytes[this.#from + i]! - bytes[from + i]!;
      if (difference !== 0) return difference;
    }
    return this.#length - length;
  }

  /** Writes a key into a slot, which may shorten the node's common prefix. */
  #setKey(nodes: TreeNodes, node: number, slot: number, ref: number): void {
    nodes.words(node)[nodes.base(node) + KEYS + slot] = ref;
    const shared = nodes.shared(node);
    if (nodes.size(node) === 1) {
      nodes.setShared(node, this.#commonPrefixLength(ref, ref, COMMON_PREFIX_BYTES_MAX));
    } else if (shared > 0) {
      const commonLength = this.#commonPrefixLength(ref, nodes.key(node, slot === 0 ? 1 : 0), shared);
      if (commonLength < shared) {
        this.#setShared(nodes, node, commonLength);
        return;
      }
    }
    this.#setPrefix(nodes, node, slot);
  }

  /** Returns the length of the two keys' common prefix, up to `maxLength`. */
  #commonPrefixLength(left: number, right: number, maxLength: number): number {
    const leftBytes = this.#slabs.bytes[left >>> SLAB_UNITS_LOG2]!;
    const rightBytes = this.#slabs.bytes[right >>> SLAB_UNITS_LOG2]!;
    const leftAt = (left & SLAB_UNITS_MASK) << 1;
    const rightAt = (right & SLAB_UNITS_MASK) << 1;
    const leftLength = this.#slabs.words[left >>> SLAB_UNITS_LOG2]![leftAt + KEY_BYTES]!;
    const rightLength = this.#slabs.words[right >>> SLAB_UNITS_LOG2]![rightAt + KEY_BYTES]!;
    const end = Math.min(maxLength, leftLength, rightLength);
    let i = 0;
    while (i < end && leftBytes[leftAt * 4 + KEY_HEADER_BYTES + i] === rightBytes[rightAt * 4 + KEY_HEADER_BYTES + i]) i++;
    return i;
  }

  /** Recomputes the common prefix after slots have moved. It is that of the lowest and highest keys. */
  #recomputeShared(nodes: TreeNodes, node: number): void {
    const size = nodes.size(node);
    if (size === 0) return;
    const shared = this.#commonPrefixLength(nodes.key(node, 0), nodes.key(node, size - 1), COMMON_PREFIX_BYTES_MAX);
    this.#setShared(nodes, node, shared);
  }

  #setShared(nodes: TreeNodes, node: number, shared: number): void {
    nodes.setShared(node, shared);
    const size = nodes.size(node);
    for (let slot = 0; slot < size; slot++) this.#setPrefix(nodes, node, slot);
  }

  #setPrefix(nodes: TreeNodes, node: number, slot: number): void {
    const words = nodes.words(node);
    const at = nodes.base(node) + slot;
    const shared = nodes.shared(node);
    const ref = words[at + KEYS]!;
    const slab = ref >>> SLAB_UNITS_LOG2;
    const wordOffset = (ref & SLAB_UNITS_MASK) << 1;
    const bytes = this.#slabs.bytes[slab]!;
    const rest = this.#slabs.words[slab]![wordOffset + KEY_BYTES]! - shared;
    const from = wordOffset * 4 + KEY_HEADER_BYTES + shared;
    words[at + HIGH] = readPrefixWord(bytes, from, rest);
    words[at + LOW] = readPrefixWord(bytes, from + 4, rest - 4);
  }

  /**
   * Inserts a slot. In an inner node, `item` is a node of `childNodes`. In a leaf, it is a key, and `childNodes` is undefined.
   * Returns the new right sibling if the node split, otherwise NONE.
   */
  #insertSlot(node: number, slot: number, childNodes: TreeNodes | undefined, item: number, isLast: boolean): number {
    const nodes = childNodes === undefined ? this.leaves : this.inner;
    let target = node;
    let at = slot;
    let right = NONE;
    if (nodes.size(node) === NODE_SLOTS) {
      right = nodes.allocate();
      // If the new key is the greatest in the tree, leave this node full and start a new one, so
      // that sequential inserts fill their nodes.
      const splitAt = isLast && slot === NODE_SLOTS ? NODE_SLOTS : NODE_SLOTS / 2;
      nodes.move(node, splitAt, right);
      if (slot > splitAt || splitAt === NODE_SLOTS) {
        target = right;
        at -= splitAt;
      }
      if (splitAt < NODE_SLOTS) {
        this.#recomputeShared(nodes, node);
        this.#recomputeShared(nodes, right);
      }
    }
    nodes.insertSlot(target, at);
    if (childNodes === undefined) {
      this.#setKey(nodes, target, at, item);
      nodes.setCount(target, at, 1);
    } else this.#setChild(target, at, childNodes, item);
    return right;
  }

  /** Fills in an inner node's slot for a child, which must not be empty. */
  #setChild(node: number, slot: number, childNodes: TreeNodes, child: number): void {
    this.inner.words(node)[this.inner.base(node) + CHILDREN + slot] = child;
    this.inner.setCount(node, slot, childNodes.total(child));
    this.inner.setLastDeletion(node, Math.max(this.inner.lastDeletion(node), childNodes.lastDeletion(child)));
    this.#setKey(this.inner, node, slot, childNodes.key(child, 0));
  }

  #growRoot(right: number): void {
    assert(this.height < HEIGHT_MAX, "the key tree must not exceed its maximum height");
    const childNodes = this.height === 0 ? this.leaves : this.inner;
    const root = this.inner.allocate();
    this.inner.setSize(root, 1);
    this.#setChild(root, 0, childNodes, this.root);
    this.inner.setSize(root, 2);
    this.#setChild(root, 1, childNodes, right);
    this.root = root;
    this.height++;
  }

  /**
   * Updates an inner node after a key was removed under one of its slots. The child may be dropped
   * if empty, be merged with a neighbor, or have a new lowest key.
   */
  #rebalanceChild(node: number, slot: number, childNodes: TreeNodes, child: number): void {
    const size = childNodes.size(child);
    if (size === 0) {
      childNodes.free(child);
      this.inner.removeSlot(node, slot);
      return;
    }
    const lowest = childNodes.key(child, 0);
    if (lowest !== this.inner.key(node, slot)) this.#setKey(this.inner, node, slot, lowest);
    if (size >= MERGE_BELOW) return;
    if (slot + 1 < this.inner.size(node)) this.#merge(node, slot, childNodes);
    if (slot > 0) this.#merge(node, slot - 1, childNodes);
  }

  /** Merges the slot's child with the next one if the result is at most three-quarters full. */
  #merge(node: number, slot: number, childNodes: TreeNodes): void {
    const left = this.inner.child(node, slot);
    const right = this.inner.child(node, slot + 1);
    if (childNodes.size(left) + childNodes.size(right) > MERGED_SLOTS_MAX) return;
    childNodes.move(right, 0, left);
    this.#recomputeShared(childNodes, left);
    this.inner.setCount(node, slot, this.inner.count(node, slot) + this.inner.count(node, slot + 1));
    childNodes.free(right);
    this.inner.removeSlot(node, slot + 1);
  }
}

/** Reads four bytes as a big-endian number, zero-padded past the end. */
function readPrefixWord(bytes: Uint8Array, from: number, length: number): number {
  if (length >= 4) return ((bytes[from]! << 24) | (bytes[from + 1]! << 16) | (bytes[from + 2]! << 8) | bytes[from + 3]!) >>> 0;
  let word = 0;
  for (let i = 0; i < 4; i++) word = (word << 8) | (i < length ? bytes[from + i]! : 0);
  return word >>> 0;
}
