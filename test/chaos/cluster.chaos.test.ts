/** A short `npm run chaos` run on each kind of network. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { checkHistory } from "./checks.ts";
import { namespacesUnavailableReason } from "./namespace-network.ts";
import { runChaos, type RunOptions } from "./run.ts";

const skip = (await namespacesUnavailableReason()) ?? false;
const timeout = 300_000;

async function runShortChaos(t: TestContext, options: Pick<RunOptions, "seed" | "network">): Promise<void> {
  const { history, changes, faults, snapshots } = await runChaos({ ...options, seconds: 12, megabytes: 2 });
  t.diagnostic(
    `${history.operations.length} operations, ${changes.length} revisions; ${faults.map(({ kind }) => kind).join("; ")}`,
  );
  const write = history.operations.findLast(({ body, outcome }) => body.kind === "put" && outcome === "ok");
  assert.ok(write !== undefined && faults.length > 0);
  assert.ok(snapshots.begun > 0, "the joining member needed a snapshot");

  // The same run must fail if an acknowledged write is missing from the data.
  history.operations.push({ ...write, body: { kind: "put", key: "key/0", value: "lost", ttlMs: undefined } });
  assert.throws(() => checkHistory(history, changes), /an acknowledged write is not what revision/);
}

/** @guarantee durable-writes */
test(
  "all guarantees hold while members are killed, paused, partitioned and reconfigured",
  { timeout, concurrency: true },
  async (t) => {
    await Promise.all([
      t.test("behind the proxy", (inner) => runShortChaos(inner, { seed: 4, network: "proxy" })),
      t.test("in network namespaces", { skip }, (inner) => runShortChaos(inner, { seed: 5, network: "namespaces" })),
    ]);
  },
);

test("without namespace tools, the runner falls back to the proxy, says why, and prints a verdict", () => {
  const args = [fileURLToPath(new URL("main.ts", import.meta.url)), "--minutes=0", "--seconds=0", "--megabytes=0", "--seed=4"];
  const { status, stdout } = spawnSync(process.execPath, args, { env: { ...process.env, PATH: "" }, encoding: "utf8", timeout });
  assert.match(stdout, /^network: proxy \(no namespaces: .+\)\n[^]* operations [^]*\nverdict: all guarantees held\n$/);
  assert.equal(status, 0);
});
