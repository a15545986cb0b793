/** Restarts three continuously writing processes, one at a time. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CURRENT } from "../support/releases.ts";
import { variablesOf, WritingCluster } from "./writing-cluster.ts";

const OPTIONS = { timeout: 120_000 };
const RELEASES = [CURRENT, CURRENT, CURRENT] as const;

test("a rolling restart in which each member loses its disk fails no call", OPTIONS, async (context) => {
  const writing = await WritingCluster.start(context, RELEASES, { ifWiped: "replace" });
  await writing.roll(CURRENT, { onDown: ({ name }) => rmSync(path.join(writing.cluster.directory, name), { recursive: true }) });
  await writing.check();
});

/** @guarantee upgrades */
test("a rolling restart in which the new process starts first, as with pm2, fails no call", OPTIONS, async (context) => {
  const writing = await WritingCluster.start(context, RELEASES, { exclusive: true, waitForDirMs: 60_000 });
  const successors = writing.nodes.map((node) => node.twin());
  try {
    for (const [at, node] of writing.nodes.entries()) {
      const successor = successors[at]!;
      const opening = successor.start(variablesOf(CURRENT));
      assert.equal(await Promise.race([opening, sleep(1_000, "it waits")]), "it waits");
      await writing.stopWriting(node);
      await Promise.all([node.close(), opening]);
      await successor.request({ kind: "leader" });
      await writing.write(successor);
    }
    await writing.check(successors);
  } finally {
    await Promise.all(successors.map((node) => node.kill()));
  }
});
