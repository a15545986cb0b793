/** Clusters of contenders whose TTL outlasts any test, so that work moves only if its holder gives it up or is proven dead. */
import assert from "node:assert/strict";
import path from "node:path";
import type { TestContext } from "node:test";
import type { EngineOptions } from "d-engine";
import { Contenders, type Contender, type Ending, type Work } from "../support/contenders.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

export const TIMEOUT = { timeout: 120_000 };
export const ALL_WORK: readonly Work[] = ["lock", "singleton", "job", "schedule", "item", "leadership"];
export const ttlMs = 300_000;
/** Long enough for a premature successor to start while the abort listeners run, even on a busy machine. */
const ABORT_MS = 300;

export function setUp(context: TestContext): {
  readonly contenders: Contenders;
  readonly engine: EngineOptions & { dataDir: string };
} {
  const directory = temporaryDirectory();
  const contenders = new Contenders(directory);
  context.after(() => contenders.close());
  return { contenders, engine: { dataDir: path.join(directory, "data"), leaseTtlMs: ttlMs, unsafeNoFsync: true } };
}

export async function startThree(contenders: Contenders, engine: EngineOptions, inWorker = false): Promise<Contender[]> {
  const bootstrap = await freeAddresses(["n1", "n2", "n3"]);
  const members = await Promise.all(
    Object.entries(bootstrap).map(([name, listen]) => {
      const options = { ...engine, dataDir: `${String(engine.dataDir)}-${name}`, name, peer: { listen }, bootstrap };
      return contenders.start(name, { engine: options, inWorker: inWorker && name === "n1" });
    }),
  );
  for (const member of members) await member.request({ kind: "leader" });
  return members;
}

/** Ends the holder of all kinds of work, and checks that each moves, and only after its signal has aborted. */
export async function checkTakeover(
  contenders: Contenders,
  holder: Contender,
  others: readonly Contender[],
  ending: Ending,
): Promise<void> {
  await contenders.hold(holder, ALL_WORK, ABORT_MS);
  for (const other of others) await other.request({ kind: "compete", work: ALL_WORK });
  await holder.request({ kind: "end", ending });
  for (const work of ALL_WORK) {
    const startedAt = await contenders.waitFor(others, work);
    const abortedAt = await contenders.waitFor([holder], `${work} aborted`);
    assert.ok(abortedAt < startedAt, `the next ${work} started before the signal aborted`);
  }
  const reports = contenders.events.filter(({ event }) => event.includes("reported"));
  assert.deepEqual(
    reports.filter(({ name }) => name === holder.name),
    [],
  );
  assert.match(reports.map(({ event }) => event).join(), /its worker died or lost its lease \(once so far\)/);
}
