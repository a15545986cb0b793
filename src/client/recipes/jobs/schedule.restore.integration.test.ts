import assert from "node:assert/strict";
import path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { temporaryDirectory } from "../../../cli/test/processes.ts";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";

test("runs that occurred after a backup are not repeated when it is restored", { timeout: 120_000 }, async (context) => {
  const options = { everyMs: 200, missed: "all", onError: assert.ifError } as const;
  const ran: number[] = [];
  const work = ({ scheduledAt }: { readonly scheduledAt: Date }): number => ran.push(scheduledAt.getTime());
  const original = await Engine.open({ dataDir: "memory:" });
  context.after(() => original.close());
  const stopped = original.schedule("job", options, work);
  await until(() => ran.length > 0, 60_000);
  await stopped.close();
  const backup: Uint8Array[] = [];
  for await (const piece of await original.maintenance.backup()) backup.push(Uint8Array.from(piece));
  const beforeBackup = ran.length;
  original.schedule("job", options, work);
  await until(() => ran.length >= beforeBackup + 3, 60_000);
  await original.close();
  const afterBackup = ran.slice(beforeBackup);

  const dataDir = path.join(temporaryDirectory(context), "data");
  await Engine.restore({ from: Readable.from(backup), dataDir });
  const restored = await Engine.open({ dataDir });
  try {
    const unconfirmed: number[] = [];
    const beforeRestore = ran.length;
    restored.schedule(
      "job",
      { ...options, onSkipped: ({ scheduledAt, reason }) => reason === "unconfirmed" && unconfirmed.push(scheduledAt.getTime()) },
      work,
    );
    await until(() => ran.length > beforeRestore, 60_000);
    assert.equal(new Set(ran).size, ran.length);
    assert.deepEqual(
      afterBackup.filter((tick) => !unconfirmed.includes(tick)),
      [],
    );
  } finally {
    await restored.close();
  }
});
