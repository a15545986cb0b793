import assert from "node:assert/strict";
import path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

/** @guarantee tasks */
test("runs that occurred after a backup are not repeated when it is restored", { timeout: 120_000 }, async (context) => {
  const when = { everyMs: 200 };
  const options = { ifMissed: "all", onError: assert.ifError } as const;
  const runs: number[] = [];
  const work = ({ scheduledAt }: { readonly scheduledAt: Date }): number => runs.push(scheduledAt.getTime());
  const original = await Engine.open({ dataDir: "memory:" });
  context.after(() => original.close());
  const stopped = original.schedule("job", when, options, work);
  await until(() => runs.length > 0, 60_000);
  await stopped.close();
  const backup: Uint8Array[] = [];
  for await (const chunk of await original.maintenance.snapshot()) backup.push(Uint8Array.from(chunk));
  const beforeBackup = runs.length;
  original.schedule("job", when, options, work);
  await until(() => runs.length >= beforeBackup + 3, 60_000);
  await original.close();
  const afterBackup = runs.slice(beforeBackup);

  const dataDir = path.join(temporaryDirectory(), "data");
  await Engine.restore({ from: Readable.from(backup), dataDir });
  const restored = await Engine.open({ dataDir });
  try {
    const unconfirmed: number[] = [];
    const beforeRestore = runs.length;
    restored.schedule(
      "job",
      when,
      { ...options, onSkipped: ({ scheduledAt, reason }) => reason === "unconfirmed" && unconfirmed.push(scheduledAt.getTime()) },
      work,
    );
    await until(() => runs.length > beforeRestore, 60_000);
    assert.equal(new Set(runs).size, runs.length);
    assert.deepEqual(
      afterBackup.filter((occurrence) => !unconfirmed.includes(occurrence)),
      [],
    );
  } finally {
    await restored.close();
  }
});
