import assert from "node:assert/strict";
import path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { Engine } from "../../../index.ts";
import { until } from "../../../host/test/until.ts";
import { ledgerInCents, ledgerWithFee } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

const takeBackup = async (engine: Engine): Promise<Uint8Array[]> =>
  await Array.fromAsync(await engine.maintenance.snapshot(), (chunk) => Uint8Array.from(chunk));

async function restore(backup: readonly Uint8Array[]): Promise<Engine> {
  const dataDir = path.join(temporaryDirectory(), "data");
  await Engine.restore({ from: Readable.from(backup), dataDir });
  return await Engine.open({ dataDir, leaseTtlMs: 2_000, timeoutMs: 60_000 });
}

test("a backup has the commands after the last snapshot, and its restore repeats no revision of a machine", async () => {
  await using original = await Engine.open({ dataDir: "memory:" });
  const machine = await original.machine(ledgerWithFee(1));
  await machine.execute("pay", 9);
  const backup = await takeBackup(original);
  for (let count = 0; count < 20; count++) await machine.execute("pay", 9);

  await using engine = await restore(backup);
  const restored = await engine.machine(ledgerWithFee(1));
  assert.equal(await restored.query({ minRevision: machine.revision }, ({ balance }) => balance), 990);
  assert.equal(await restored.execute("pay", 9), 980);
  assert.ok(restored.revision > machine.revision);
});

test("a restore keeps timers and effects, and repeats no token", async () => {
  const definition = defineMachine({
    name: "m",
    initial: { rings: 0 },
    effects: { issued: 0 },
    commands: {
      issue: (_state, count: number, { nextToken }) => Math.max(...Array.from({ length: count }, nextToken)),
      arm: (_state, _input: undefined, { setTimer, emit }) => (setTimer("t", { delayMs: 2_000 }, "ring"), emit("issued", 7)),
      ring: (state) => ++state.rings,
    },
  });
  await using original = await Engine.open({ dataDir: "memory:" });
  const machine = await original.machine(definition);
  await machine.execute("arm");
  const backup = await takeBackup(original);
  const highest = await machine.execute("issue", 10_000);

  await using engine = await restore(backup);
  const restored = await engine.machine(definition);
  assert.ok((await restored.execute("issue", 1)) > highest);
  assert.equal(await new Promise((resolve) => restored.work("issued", resolve)), 7);
  await until(async () => (await restored.query(({ rings }) => rings)) === 1);
});

test("a backup from before an upgrade opens by way of the release that had previous", async () => {
  await using original = await Engine.open({ dataDir: "memory:", leaseTtlMs: 2_000 });
  await (await original.machine(ledgerWithFee(1))).execute("pay", 9);
  await using engine = await restore(await takeBackup(original));
  const current = defineMachine({ ...ledgerInCents(), migrate: undefined });
  await assert.rejects(engine.machine(current, { onError: () => {} }), {
    code: "INCOMPATIBLE",
    message: /as previous of version 2/,
  });
  const earlier = await engine.machine(ledgerInCents(ledgerWithFee(1)));
  await until(async () => (await engine.inspect.listMachines()).machines[0]!.version === 2);
  await earlier.close();
  assert.equal(await (await engine.machine(current)).query(({ cents }) => cents), 99_000);
});
