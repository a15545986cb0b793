import assert from "node:assert/strict";
import path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { Engine } from "../../../index.ts";
import { ledgerWithFee } from "../test/ledger-machines.ts";

test("a backup has the commands after the last snapshot, and its restore repeats no revision of a machine", async () => {
  await using original = await Engine.open({ dataDir: "memory:" });
  const machine = await original.machine(ledgerWithFee(1));
  await machine.execute("pay", 9);
  const backup = await Array.fromAsync(await original.maintenance.snapshot(), (chunk) => Uint8Array.from(chunk));
  for (let count = 0; count < 20; count++) await machine.execute("pay", 9);

  const dataDir = path.join(temporaryDirectory(), "data");
  await Engine.restore({ from: Readable.from(backup), dataDir });
  await using engine = await Engine.open({ dataDir });
  const restored = await engine.machine(ledgerWithFee(1));
  assert.equal(await restored.query({ minRevision: machine.revision }, ({ balance }) => balance), 990);
  assert.equal(await restored.execute("pay", 9), 980);
  assert.ok(restored.revision > machine.revision);
});
