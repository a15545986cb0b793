import assert from "node:assert/strict";
import { test } from "node:test";
import { TwoPriorityQueue } from "./two-priority-queue.ts";

test("after filtering, an urgent element still goes between the urgent ones and the others", () => {
  const queue = new TwoPriorityQueue<string>();
  for (const name of ["a", "A", "b", "B", "C"]) queue.add(name, name === name.toUpperCase());
  queue.removeFirst();
  queue.filter((name) => name.toLowerCase() !== "b");
  queue.add("D", true);
  const order: string[] = [];
  for (; queue.length > 0; queue.removeFirst()) order.push(queue.first!);
  assert.deepEqual(order, ["C", "D", "a"]);
});
