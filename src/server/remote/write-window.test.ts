import assert from "node:assert/strict";
import { test } from "node:test";
import { WriteWindow } from "./write-window.ts";

test("streams get the window in order, and one that leaves does not block the others", async () => {
  const window = new WriteWindow(10, 0);
  const admitted: string[] = [];
  const addStream = (name: string, bytes: number) => {
    const retry = (): void => void (window.reserve(bytes, retry) && admitted.push(name));
    retry();
    return retry;
  };
  addStream("larger than the window", 12);
  const leaving = addStream("leaving", 9);
  addStream("large", 9);
  addStream("small", 1);
  addStream("plain", 0);
  assert.deepEqual(admitted.splice(0), ["larger than the window", "plain"]);
  window.removeWaiter(leaving);
  window.release(12);
  addStream("late", 1);
  await Promise.resolve();
  assert.deepEqual(admitted.splice(0), ["large", "small"]);
  window.release(1);
  await Promise.resolve();
  assert.deepEqual(admitted, ["late"]);
});
