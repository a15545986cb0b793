/** Measures each storage backend beside the built-in one, on a single member. They take turns, so drift affects all alike. */
import { mkdtempSync, readdirSync, statSync } from "node:fs";
import path from "node:path";
import type { EngineOptions } from "d-engine";
import { installRocksDbExample, WITHOUT_ROCKSDB } from "../../test/support/rocksdb-example.ts";
import { createMembers } from "../harness/engine.ts";
import type { BenchContext } from "../context.ts";
import { measure } from "../harness/measure.ts";
import type { Members } from "../harness/protocol.ts";
import { median, summarize } from "../report.ts";

const KEYS = 100_000;
const CALLERS = [1, 100];
/** The share of the built-in backend's throughput that SQLite should reach. */
const SQLITE_RATIO_TARGET = 0.5;

interface Contender {
  readonly name: string;
  readonly members: Members;
  /** The result of each turn, by row. */
  readonly results: Map<string, number[]>;
}

export async function measureBackends({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const settings: Record<string, EngineOptions["recordStore"]> = { segments: "segments", sqlite: "sqlite" };
  if (WITHOUT_ROCKSDB === false) settings["rocksdb"] = { module: installRocksDbExample(mkdtempSync(directoryPrefix)) };
  else print(`RocksDB ${WITHOUT_ROCKSDB}`);
  const contenders: Contender[] = [];
  for (const [name, recordStore] of Object.entries(settings)) {
    const members = await createMembers({ directoryPrefix, nodes: 1, engine: { recordStore } });
    await members.start();
    await members.nodes[0]!.request({ kind: "fill", keys: KEYS });
    contenders.push({ name, members, results: new Map() });
  }
  const takeTurns = async (row: string, turns: number, run: (members: Members) => Promise<number>): Promise<void> => {
    for (let turn = 0; turn < turns; turn++)
      for (const { members, results } of contenders) results.set(row, [...(results.get(row) ?? []), await run(members)]);
  };
  const turns = quick ? 3 : 7;
  await takeTurns("time to open, ms", turns, async ({ nodes: [member] }) => {
    await member!.close();
    await member!.start();
    return (await member!.request<{ readonly firstReadMs: number }>({ kind: "firstRead" })).firstReadMs;
  });
  await takeTurns("disk use, MB", 1, async ({ directory }) => allocatedBytes(directory) / 1e6);
  for (const clients of CALLERS) {
    const put = async ({ nodes }: Members): Promise<number> =>
      (await measure(nodes, { operation: "put", clients, keys: KEYS, seconds: 1 })).perSecond;
    for (const { members } of contenders) await put(members);
    await takeTurns(putsRow(clients), turns, put);
  }
  await takeTurns("disk use after the puts, MB", 1, async ({ directory }) => allocatedBytes(directory) / 1e6);
  for (const { members } of contenders) await members.close();

  const [builtIn, sqlite] = contenders as [Contender, Contender];
  const ratios = ({ results }: Contender, row: string): number[] =>
    results.get(row)!.map((value, turn) => value / builtIn.results.get(row)![turn]!);
  const format = (each: Contender, row: string): string =>
    `${Math.round(median(each.results.get(row)!))} (${median(ratios(each, row)).toFixed(2)}x)`.padStart(18);
  print(`\nOne node, durable, ${KEYS} keys (medians of ${turns} turns)`);
  print("".padEnd(30) + contenders.map(({ name }) => name.padStart(18)).join(""));
  for (const row of builtIn.results.keys()) print(row.padEnd(30) + contenders.map((each) => format(each, row)).join(""));
  const goal = { unit: "x", required: SQLITE_RATIO_TARGET, comparison: "atLeast" } as const;
  for (const row of CALLERS.map(putsRow)) goals.push(summarize(`${row}, SQLite vs. built-in`, ratios(sqlite, row), goal));
}

function putsRow(clients: number): string {
  return `puts per second, ${clients} ${clients === 1 ? "caller" : "callers"}`;
}

function allocatedBytes(directory: string): number {
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" });
  return files.reduce(
    (sum, file) => sum + (statSync(path.join(directory, file), { throwIfNoEntry: false })?.blocks ?? 0) * 512,
    0,
  );
}
