import assert from "node:assert/strict";
import { test } from "node:test";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { createLocalRouter } from "../local/local-router.ts";

test("a failed assertion fails pending and later calls with INTERNAL instead of throwing", (context) => {
  const failures: string[] = [];
  const router = createLocalRouter({ clock: createNodeClock(), random: createNodeRandom() }, () => new Promise(() => {}), {
    onResponse: (response) => void failures.push(response.kind === "failed" ? `${response.call} ${response.error.code}` : ""),
    onConnection: () => {},
    onUnreachable: () => {},
  });
  context.after(() => router.close());
  for (const call of [1, 2, 2, 3]) router.post({ kind: "members", call, timeoutMs: 60_000 });
  assert.deepEqual(failures, ["1 INTERNAL", "2 INTERNAL", "3 INTERNAL"]);
});
