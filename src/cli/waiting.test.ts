import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { until } from "../host/test/until.ts";
import { withTimeoutSignal } from "./waiting.ts";

test("a time limit expires even after a garbage collection", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const signal = withTimeoutSignal(new AbortController().signal, 100);
  // Weak references stay alive until the end of the current job.
  await setImmediate();
  collect();
  await until(() => signal.aborted);
  assert.equal((signal.reason as Error).name, "TimeoutError");
});

test("a time limit beyond the range of a timer does not expire at once", async () => {
  const [long, short] = [2 ** 32, 20].map((timeoutMs) => withTimeoutSignal(new AbortController().signal, timeoutMs));
  await until(() => short!.aborted);
  assert.equal(long!.aborted, false);
});
