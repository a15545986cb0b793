/** Measures client-side CPU time per remote call, comparing connect() with npm's etcd3. */
import { Servers } from "../../src/server/test/servers.ts";
import { connect } from "d-engine/client";
import { Etcd3 } from "etcd3";
import type { BenchContext } from "../context.ts";
import { keyIndex, createKeys, runLoad } from "../harness/load.ts";
import { median, round, summarize } from "../report.ts";
import { VALUE_BYTES } from "../harness/protocol.ts";

const CALLERS = 100;
const KEYS = createKeys(1_000);
const VALUE = Buffer.alloc(VALUE_BYTES, 1);

type Call = (key: string) => Promise<unknown>;

/** Both clients run alternately in this process, against one server in a separate process. */
export async function measureConnect({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  try {
    const { addresses } = await Servers.start({ after: (cleanup) => void cleanups.push(cleanup) }, "ours", 1, {
      directoryPrefix,
    });
    const ours = await connect({ endpoints: addresses });
    const theirs = new Etcd3({ hosts: [...addresses] });
    cleanups.unshift(
      () => ours.close(),
      () => theirs.close(),
    );
    await Promise.all(KEYS.map((key) => ours.put(key, VALUE)));
    const calls: Readonly<Record<string, readonly [Call, Call]>> = {
      put: [(key) => ours.put(key, VALUE), (key) => theirs.put(key).value(VALUE).exec()],
      "linearizable get": [async (key) => (await ours.get(key))!.value, (key) => theirs.get(key).buffer()],
    };
    print(`\nClient CPU time, ${CALLERS} callers, one durable server`);
    for (const [name, [own, other]] of Object.entries(calls)) {
      const pairs: (readonly [number, number])[] = [];
      while (pairs.length <= (quick ? 3 : 5)) pairs.push([await measureCpuUs(own, quick), await measureCpuUs(other, quick)]);
      // Discard the warm-up pair.
      pairs.shift();
      const [ownUs, otherUs] = ([0, 1] as const).map((side) => round(median(pairs.map((pair) => pair[side]))));
      print(`  ${name}: connect() ${ownUs} us, etcd3 ${otherUs} us`);
      const percentages = pairs.map(([ownTime, otherTime]) => (100 * ownTime) / otherTime);
      goals.push(
        summarize(`connect(): CPU time per ${name}`, percentages, { unit: "% of etcd3", required: 25, comparison: "atMost" }),
      );
    }
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

/** Includes user and system time of all threads in this process. */
async function measureCpuUs(call: Call, quick: boolean): Promise<number> {
  const load = { clients: CALLERS, seconds: quick ? 0.5 : 1.5 };
  const { failures, cpuUs, operations } = await runLoad(load, (caller, count) =>
    call(KEYS[keyIndex(caller, count, KEYS.length)]!),
  );
  if (failures > 0) throw new Error("some calls failed, so the measurement is invalid");
  return cpuUs / operations;
}
