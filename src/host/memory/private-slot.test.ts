import assert from "node:assert/strict";
import { test } from "node:test";
import { createPrivateSlot } from "./private-slot.ts";

test("a slot's value belongs to one object, even a frozen one, and is invisible to everything else", () => {
  const slot = createPrivateSlot<number>();
  const other = createPrivateSlot<number>();
  for (const target of [{ a: 1 }, Object.freeze({ a: 1 }), new Proxy({ a: 1 }, {})]) {
    assert.equal(slot.get(target), undefined);
    slot.set(target, 1);
    slot.set(target, 2);
    assert.equal(slot.get(target), 2);
    assert.equal(other.get(target), undefined);
    assert.deepEqual(Reflect.ownKeys(target), ["a"]);
    for (const copy of [{ ...target }, Object.create(target) as unknown]) assert.equal(slot.get(copy), undefined);
  }
});

test("an object keeps its value when it is frozen, and a primitive has none", () => {
  const slot = createPrivateSlot<number>();
  const target = {};
  slot.set(target, 1);
  slot.set(Object.freeze(target), 2);
  assert.equal(slot.get(target), 2);
  for (const primitive of [undefined, null, "text"]) assert.equal(slot.get(primitive), undefined);
});
