/** Measures an attached process against connect(), and the pause of a takeover against a cold start. */
import { mkdtempSync, rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Engine, type Client } from "d-engine";
import { NodeProcess } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { createKeys, keyIndex, runLoad } from "../harness/load.ts";
import { VALUE_BYTES } from "../harness/protocol.ts";
import { median, round, summarize } from "../report.ts";
import type { SharingMemberCommand } from "./sharing-member.ts";

const CALLERS = 100;
/** The host is killed in a steady state, not while the survivor is still starting. */
const SETTLE_MS = 500;
const KEYS = createKeys(10_000);
const VALUE = Buffer.alloc(VALUE_BYTES, 1);

type Member = NodeProcess<SharingMemberCommand>;

export async function measureSharing(context: BenchContext): Promise<void> {
  const dataDir = mkdtempSync(context.directoryPrefix);
  const members: Member[] = [];
  const start = async (): Promise<Member> => {
    const member: Member = new NodeProcess("member", { program: new URL("sharing-member.ts", import.meta.url), args: [dataDir] });
    members.push(member);
    await member.start();
    return member;
  };
  const reset = async (): Promise<void> => {
    for (const member of members.splice(0)) await member.kill();
    rmSync(dataDir, { recursive: true, force: true });
  };
  try {
    await compareThroughput(context, dataDir, await start());
    await reset();
    await compareTakeover(context, dataDir, start);
  } finally {
    await reset();
  }
}

/** Both clients run alternately in this process, against the same host. */
async function compareThroughput({ quick, print, goals }: BenchContext, dataDir: string, host: Member): Promise<void> {
  await using remote = await connect(await host.request<string>({ kind: "serve" }));
  await using attached = await Engine.open({ dataDir });
  const measure = async (client: Client): Promise<number> => {
    const { operations, seconds, failures } = await runLoad({ clients: CALLERS, seconds: quick ? 0.5 : 1.5 }, (caller, count) =>
      client.put(KEYS[keyIndex(caller, count, KEYS.length)]!, VALUE),
    );
    if (failures > 0) throw new Error("some calls failed, so the measurement is invalid");
    return operations / seconds;
  };
  const pairs: (readonly [number, number])[] = [];
  while (pairs.length <= (quick ? 3 : 7)) pairs.push([await measure(attached), await measure(remote)]);
  // Discard the warm-up pair.
  pairs.shift();
  print(`\nPuts per second, ${CALLERS} callers, one durable node in another process`);
  print(`  attached ${round(median(pairs.map(([own]) => own)))}, connect() ${round(median(pairs.map(([, other]) => other)))}`);
  const ratios = pairs.map(([own, other]) => own / other);
  goals.push(summarize("attached process: put throughput", ratios, { unit: "x connect()", required: 1, comparison: "atLeast" }));
}

/** The pause lasts from the kill until the survivor's next write is acknowledged. The cold start is Engine.open alone. */
async function compareTakeover(
  { quick, print, goals }: BenchContext,
  dataDir: string,
  start: () => Promise<Member>,
): Promise<void> {
  {
    await using engine = await Engine.open({ dataDir });
    await Promise.all(KEYS.map((key) => engine.put(key, VALUE)));
  }
  const trials: { readonly pauseMs: number; readonly openMs: number; readonly firstWriteMs: number }[] = [];
  while (trials.length < (quick ? 3 : 15)) {
    const host = await start();
    const cold = await host.request<{ readonly openMs: number; readonly firstWriteMs: number }>({ kind: "open" });
    const survivor = await start();
    await survivor.request({ kind: "open" });
    await sleep(SETTLE_MS);
    trials.push({ ...cold, pauseMs: await survivor.request<number>({ kind: "kill", pid: host.pid }) });
    await Promise.all([host.kill(), survivor.kill()]);
  }
  const [pause, open, firstWrite] = (["pauseMs", "openMs", "firstWriteMs"] as const).map((field) =>
    round(median(trials.map((trial) => trial[field]))),
  );
  print(`\nKilling the host of ${round(KEYS.length)} keys`);
  print(`  pause ${pause} ms; a cold Engine.open takes ${open} ms, or ${firstWrite} ms with its first write`);
  print(`  pause relative to the latter: ${round(median(trials.map(({ pauseMs, firstWriteMs }) => pauseMs / firstWriteMs)))}`);
  const ratios = trials.map(({ pauseMs, openMs }) => pauseMs / openMs);
  goals.push(summarize("pause when the host is killed", ratios, { unit: "x cold open", required: 1.2, comparison: "atMost" }));
}
