import assert from "node:assert/strict";
import { test } from "node:test";
import { FairShare, networkSource } from "./fair-share.ts";

function createBudget(max: number) {
  const budget = new FairShare(max);
  const evicted: string[] = [];
  const add = (name: string, address: string, connection: object, amount = 1) => {
    const share = budget.add(address, connection, () => evicted.push(name));
    share.grow(amount);
    return share;
  };
  return { budget, evicted, add };
}

/** @guarantee hostile-input */
test("a flood displaces only its own oldest holders, from another address or another connection", () => {
  for (const address of ["10.0.0.1", "10.0.0.2"]) {
    const { budget, evicted, add } = createBudget(4);
    add("honest", "10.0.0.1", {});
    const flood = {};
    for (let i = 0; i < 6; i++) add(`flood ${i}`, address, flood);
    assert.deepEqual(evicted, ["flood 0", "flood 1", "flood 2"]);
    assert.equal(budget.amount, 4);
  }
});

test("a holder that outgrows the budget evicts itself, and counts no more", () => {
  const { budget, evicted, add } = createBudget(10);
  const small = add("small", "10.0.0.1", {});
  const large = add("large", "10.0.0.2", {}, 10);
  large.grow(5);
  large.release();
  assert.deepEqual([evicted, budget.amount], [["large"], 1]);
  small.release();
  small.release();
  assert.equal(budget.amount, 0);
});

test("the addresses of one IPv6 /64 are one source", () => {
  assert.equal(networkSource("2001:db8::1"), networkSource("2001:db8:0:0:a:b:c:d"));
  assert.notEqual(networkSource("2001:db8::1"), networkSource("2001:db8::1:a:b:c:d"));
  assert.equal(networkSource("::ffff:10.0.0.1"), "10.0.0.1");
});
