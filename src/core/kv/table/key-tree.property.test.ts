import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { KeyTree } from "./key-tree.ts";
import { CONTROL_WORDS, KEY_BYTES, KEY_HEADER_BYTES, SLAB_UNITS_LOG2, SLAB_UNITS_MASK, SLABS_MAX } from "./layout.ts";
import { SlabAllocator } from "./slab-allocator.ts";
import { NODE_SLOTS, NONE } from "./tree-nodes.ts";

/** A key order whose keys are ten-digit numbers with a common prefix. */
class NumberTree {
  readonly slabs: SlabAllocator = new SlabAllocator(new Uint32Array(CONTROL_WORDS), SLABS_MAX, () => {});
  readonly order: KeyTree = new KeyTree(this.slabs);
  readonly refs: Map<number, number> = new Map();
  readonly #prefix: string;
  #revision = 0;

  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  key(number: number): Uint8Array {
    return Uint8Array.from(this.#prefix + String(number).padStart(10, "0"), (character) => character.charCodeAt(0));
  }

  insert(number: number): void {
    const key = this.key(number);
    const ref = this.slabs.allocate(KEY_HEADER_BYTES + key.length);
    this.slabs.words[ref >>> SLAB_UNITS_LOG2]![((ref & SLAB_UNITS_MASK) << 1) + KEY_BYTES] = key.length;
    this.slabs.bytes[ref >>> SLAB_UNITS_LOG2]!.set(key, (ref & SLAB_UNITS_MASK) * 8 + KEY_HEADER_BYTES);
    this.refs.set(number, ref);
    this.order.insert(ref);
  }

  remove(number: number): void {
    const ref = this.refs.get(number)!;
    this.order.markDeleted(ref, ++this.#revision);
    this.order.remove(ref);
    this.slabs.release(ref);
    this.refs.delete(number);
  }

  /**
   * Validates the whole tree and returns its keys. All leaves must be at the same depth,
   * and the lowest keys and counts must be exact.
   */
  check(): number[] {
    const { order } = this;
    const numbers: number[] = [];
    const parseKey = (ref: number): number => {
      const from = (ref & SLAB_UNITS_MASK) * 8 + KEY_HEADER_BYTES;
      return Number(
        String.fromCharCode(
          ...this.slabs.bytes[ref >>> SLAB_UNITS_LOG2]!.subarray(from + this.#prefix.length, from + this.#prefix.length + 10),
        ),
      );
    };
    const walk = (node: number, level: number): { first: number; live: number } => {
      const nodes = level < 0 ? order.leaves : order.inner;
      const size = nodes.size(node);
      assert.ok(size > 0 && size <= NODE_SLOTS);
      let live = 0;
      for (let slot = 0; slot < size; slot++) {
        if (level < 0) {
          numbers.push(parseKey(nodes.key(node, slot)));
          live += nodes.count(node, slot);
        } else {
          const subtree = walk(nodes.child(node, slot), level - 1);
          assert.equal(nodes.key(node, slot), subtree.first, "the lowest key below a child");
          assert.equal(nodes.count(node, slot), subtree.live, "the live keys below a child");
          const lastDeletion = (level === 0 ? order.leaves : order.inner).lastDeletion(nodes.child(node, slot));
          assert.ok(nodes.lastDeletion(node) >= lastDeletion, "the last deletion below a child");
          live += subtree.live;
        }
      }
      return { first: nodes.key(node, 0), live };
    };
    if (order.root !== NONE) {
      assert.equal(walk(order.root, order.height - 1).live, (order.height === 0 ? order.leaves : order.inner).total(order.root));
    }
    for (let i = 1; i < numbers.length; i++) assert.ok(numbers[i - 1]! < numbers[i]!, "keys ascend");
    return numbers;
  }
}

function* randomNumbers(seed: number): Generator<number, never> {
  let state = seed;
  for (;;) {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    yield state >>> 4;
  }
}

describe("the key tree", () => {
  for (const prefix of ["", "service/region/"]) {
    test(`stays a well-formed tree under random inserts and removals, with the prefix "${prefix}"`, () => {
      const numbers = new NumberTree(prefix);
      const random = randomNumbers(7);
      // Each round grows the tree to several thousand keys, then shrinks it to a few.
      for (let round = 0; round < 4; round++) {
        for (let i = 0; i < 8_000; i++) {
          const number = random.next().value % 1_000_000;
          if (numbers.refs.has(number)) continue;
          numbers.insert(number);
        }
        assert.deepEqual(
          numbers.check(),
          [...numbers.refs.keys()].sort((a, b) => a - b),
        );
        const all = [...numbers.refs.keys()];
        const sorted = all.toSorted((a, b) => a - b);
        for (let i = 0; i < 500; i++) {
          const at = random.next().value % sorted.length;
          assert.equal(numbers.order.rank(numbers.key(sorted[at]!)), at);
        }
        const keep = round % 2 === 0 ? 50 : 0;
        for (const [i, number] of all.entries()) {
          if (all.length - i <= keep) break;
          numbers.remove(number);
          if (i % 3000 === 0) numbers.check();
        }
        assert.equal(numbers.check().length, keep);
      }
      assert.equal(numbers.order.root, NONE);
    });
  }

  test("fills nodes completely for ascending inserts and halfway for descending ones", () => {
    const ascending = new NumberTree("");
    for (let i = 0; i < 20_000; i++) ascending.insert(i);
    const descending = new NumberTree("");
    for (let i = 20_000; i > 0; i--) descending.insert(i);
    assert.equal(ascending.check().length, 20_000);
    assert.equal(descending.check().length, 20_000);
    const countLeaves = (order: KeyTree, node = order.root, height = order.height): number => {
      if (height === 0) return 1;
      let count = 0;
      for (let slot = 0; slot < order.inner.size(node); slot++)
        count += countLeaves(order, order.inner.child(node, slot), height - 1);
      return count;
    };
    assert.equal(countLeaves(ascending.order), Math.ceil(20_000 / NODE_SLOTS));
    assert.ok(countLeaves(descending.order) <= (20_000 / NODE_SLOTS) * 2 + 1);
  });

  test("frees nodes, so that a queue-like workload uses constant memory", () => {
    const queue = new NumberTree("queue/");
    let bytes = 0;
    for (let i = 0; i < 60_000; i++) {
      queue.insert(i);
      if (i >= 5000) queue.remove(i - 5000);
      if (i === 20_000) bytes = queue.order.memoryBytes;
    }
    assert.equal(queue.check().length, 5000);
    assert.equal(queue.order.memoryBytes, bytes);
  });
});
