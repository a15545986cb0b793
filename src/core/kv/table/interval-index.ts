/**
 * An index that finds all intervals containing a key.
 *
 * Single-key intervals are stored in a map. When there are many, a filter in front of the map
 * avoids allocating a string for most lookups. All other intervals are stored in an AVL tree
 * ordered by start and then end, in which each node also tracks the greatest end in its subtree. A
 * search costs O(log n + k) for n intervals and k results. Intervals with equal bounds are the same
 * interval and share one value.
 */
import { compareBytes, mapKey, mapKeyToBytes, type KeyInterval } from "../../bytes.ts";

/**
 * The number of single-key intervals at which an interval index enables its counting filter, which
 * avoids allocating a string for most lookups.
 */
const INTERVAL_FILTER_KEYS_MIN = 16;

interface TreeNode<T> {
  readonly interval: KeyInterval;
  readonly value: T;
  left: TreeNode<T> | undefined;
  right: TreeNode<T> | undefined;
  height: number;
  /** The greatest end in this subtree, or undefined if it contains an open-ended interval. */
  maxEnd: Uint8Array | undefined;
}

const FILTER_SLOTS = 1 << 16;
const FILTER_SATURATED = 0xffff;

/** Maps each interval to one value. */
export class IntervalIndex<T> {
  readonly #singleKeys: Map<string, T> = new Map();
  /**
   * A counting filter: the number of single keys per hash. A saturated counter is never
   * decremented. Undefined while there are few keys.
   */
  #filter: Uint16Array | undefined = undefined;
  #root: TreeNode<T> | undefined = undefined;
  #treeSize = 0;

  get size(): number {
    return this.#singleKeys.size + this.#treeSize;
  }

  get(interval: KeyInterval): T | undefined {
    if (isSingleKey(interval)) return this.#singleKeys.get(mapKey(interval.start));
    let node = this.#root;
    while (node !== undefined) {
      const order = compareIntervals(interval, node.interval);
      if (order === 0) return node.value;
      node = order < 0 ? node.left : node.right;
    }
    return undefined;
  }

  /** Adds an interval, which must be new. The index retains it, so its bytes must not change. */
  add(interval: KeyInterval, value: T): void {
    if (isSingleKey(interval)) {
      this.#singleKeys.set(mapKey(interval.start), value);
      if (this.#filter !== undefined) adjustFilter(this.#filter, interval.start, 1);
      else if (this.#singleKeys.size >= INTERVAL_FILTER_KEYS_MIN) this.#filter = this.#buildFilter();
      return;
    }
    this.#treeSize++;
    const node: TreeNode<T> = { interval, value, left: undefined, right: undefined, height: 1, maxEnd: interval.end };
    this.#root = insertNode(this.#root, node);
  }

  /** Removes an interval, which must be in the index. */
  remove(interval: KeyInterval): void {
    if (isSingleKey(interval)) {
      this.#singleKeys.delete(mapKey(interval.start));
      if (this.#singleKeys.size === 0) this.#filter = undefined;
      if (this.#filter !== undefined) adjustFilter(this.#filter, interval.start, -1);
      return;
    }
    this.#treeSize--;
    this.#root = removeNode(this.#root, interval);
  }

  /** Adds the values of all intervals that contain the key to `into`. */
  collect(key: Uint8Array, into: T[]): void {
    if (this.#singleKeys.size > 0 && (this.#filter === undefined || this.#filter[filterSlot(key)]! > 0)) {
      const value = this.#singleKeys.get(mapKey(key));
      if (value !== undefined) into.push(value);
    }
    if (this.#root !== undefined) collect(this.#root, key, into);
  }

  #buildFilter(): Uint16Array {
    const filter = new Uint16Array(FILTER_SLOTS);
    for (const key of this.#singleKeys.keys()) adjustFilter(filter, mapKeyToBytes(key), 1);
    return filter;
  }
}

/** Returns the key's filter slot, from an FNV-1a hash. Deliberate collisions only cause extra map lookups. */
function filterSlot(key: Uint8Array): number {
  let hash = 0x811c_9dc5;
  const { length } = key;
  for (let i = 0; i < length; i++) hash = Math.imul(hash ^ key[i]!, 0x0100_0193);
  return (hash ^ (hash >>> 16)) & (FILTER_SLOTS - 1);
}

function adjustFilter(filter: Uint16Array, key: Uint8Array, delta: 1 | -1): void {
  const slot = filterSlot(key);
  const count = filter[slot]!;
  if (count < FILTER_SATURATED) filter[slot] = count + delta;
}

/**
 * Returns whether the interval contains exactly one key, that is, its end is the immediate
 * successor of its start.
 */
export function isSingleKey(interval: KeyInterval): boolean {
  const { start, end } = interval;
  if (end === undefined || start.length === 0 || end.length !== start.length + 1 || end[start.length] !== 0) return false;
  // A view of a short array would move its bytes off the heap.
  for (let i = 0; i < start.length; i++) if (start[i] !== end[i]) return false;
  return true;
}

function compareEnds(left: Uint8Array | undefined, right: Uint8Array | undefined): number {
  if (left === undefined || right === undefined) return left === right ? 0 : left === undefined ? 1 : -1;
  return compareBytes(left, right);
}

function compareIntervals(left: KeyInterval, right: KeyInterval): number {
  const byStart = compareBytes(left.start, right.start);
  return byStart !== 0 ? byStart : compareEnds(left.end, right.end);
}

function update<T>(node: TreeNode<T>): void {
  const { left, right } = node;
  let maxEnd = node.interval.end;
  if (left !== undefined && compareEnds(left.maxEnd, maxEnd) > 0) maxEnd = left.maxEnd;
  if (right !== undefined && compareEnds(right.maxEnd, maxEnd) > 0) maxEnd = right.maxEnd;
  node.maxEnd = maxEnd;
  node.height = 1 + Math.max(left?.height ?? 0, right?.height ?? 0);
}

function rotateRight<T>(node: TreeNode<T>): TreeNode<T> {
  const top = node.left!;
  node.left = top.right;
  top.right = node;
  update(node);
  update(top);
  return top;
}

function rotateLeft<T>(node: TreeNode<T>): TreeNode<T> {
  const top = node.right!;
  node.right = top.left;
  top.left = node;
  update(node);
  update(top);
  return top;
}

/** Rebalances a node after the height of one of its subtrees changed by one. */
function balance<T>(node: TreeNode<T>): TreeNode<T> {
  const { left, right } = node;
  const balanceFactor = (left?.height ?? 0) - (right?.height ?? 0);
  if (balanceFactor > 1) {
    if ((left!.left?.height ?? 0) < (left!.right?.height ?? 0)) node.left = rotateLeft(left!);
    return rotateRight(node);
  }
  if (balanceFactor < -1) {
    if ((right!.right?.height ?? 0) < (right!.left?.height ?? 0)) node.right = rotateRight(right!);
    return rotateLeft(node);
  }
  update(node);
  return node;
}

function insertNode<T>(root: TreeNode<T> | undefined, node: TreeNode<T>): TreeNode<T> {
  if (root === undefined) return node;
  if (compareEnds(node.maxEnd, root.maxEnd) > 0) root.maxEnd = node.maxEnd;
  const isLeft = compareIntervals(node.interval, root.interval) < 0;
  const child = insertNode(isLeft ? root.left : root.right, node);
  if (isLeft) root.left = child;
  else root.right = child;
  return child.height < root.height ? root : balance(root);
}

function removeNode<T>(root: TreeNode<T> | undefined, interval: KeyInterval): TreeNode<T> | undefined {
  if (root === undefined) return undefined;
  const order = compareIntervals(interval, root.interval);
  if (order < 0) {
    root.left = removeNode(root.left, interval);
  } else if (order > 0) {
    root.right = removeNode(root.right, interval);
  } else {
    if (root.left === undefined) return root.right;
    if (root.right === undefined) return root.left;
    // Replace the removed node with its in-order successor.
    let next = root.right;
    while (next.left !== undefined) next = next.left;
    const rest = removeNode(root.right, next.interval);
    next.left = root.left;
    next.right = rest;
    return balance(next);
  }
  return balance(root);
}

function collect<T>(from: TreeNode<T>, key: Uint8Array, into: T[]): void {
  let node: TreeNode<T> | undefined = from;
  while (node !== undefined) {
    if (node.maxEnd !== undefined && compareBytes(key, node.maxEnd) >= 0) return;
    if (node.left !== undefined) collect(node.left, key, into);
    const { start, end } = node.interval;
    // Every node to the right starts at or after this interval's start.
    if (compareBytes(key, start) < 0) return;
    if (end === undefined || compareBytes(key, end) < 0) into.push(node.value);
    node = node.right;
  }
}
