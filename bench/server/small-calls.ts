/** Benchmarks two calls whose cost is all overhead: opening a watch, and one run of the CLI. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { BenchCluster } from "./bench-cluster.ts";
import { measureInterleaved, type Comparison, type Rounds } from "./comparison.ts";
import { PUT, putRequest, VALUE, WATCH, watchRequest } from "./etcd-messages.ts";

const WATCHES = 10_000;
const CLI_RUNS = 10;

export async function measureWatchOpening({ sides, directory, quick, report }: Comparison): Promise<void> {
  const addedMb: Rounds = {};
  const targets = sides.map((side) => ({ side }));
  const cpuUs = await measureInterleaved(targets, quick ? 1 : 3, ({ side }) =>
    BenchCluster.with(side, { members: 1, directory }, (cluster) =>
      cluster.withClient(async (client) => {
        const call = client.stream(WATCH);
        const responses = call[Symbol.asyncIterator]();
        const open = async (prefix: string, count: number): Promise<void> => {
          for (let index = 0; index < count; index++) call.send(watchRequest(`${prefix}/${index}`));
          for (let index = 0; index < count; index++) await responses.next();
        };
        await open("warm", 100);
        const before = { mb: cluster.resetPeakResidentMb(), cpuMs: cluster.cpuMs() };
        await open("measured", WATCHES);
        (addedMb[side.name] ??= []).push(cluster.residentMb("VmHWM") - before.mb);
        return ((cluster.cpuMs() - before.cpuMs) * 1_000) / WATCHES;
      }),
    ),
  );
  report({ name: "µs of CPU time to open each of 10,000 watches on one stream", against: "etcd", max: 1.5 }, cpuUs);
  report({ name: "peak additional resident MB for those watches", against: "etcd", max: 5 }, addedMb);
}

/** Returns the CPU time of this process's children that have exited. The kernel counts it in hundredths of a second. */
function childrenCpuMs(): number {
  const fields = readFileSync("/proc/self/stat", "latin1").split(") ").at(-1)!.split(" ");
  return 10 * (Number(fields[13]) + Number(fields[14]));
}

export async function measureCliGet({ sides, directory, quick, report }: Comparison): Promise<void> {
  const builds = sides.filter(({ name }) => name !== "etcd").map((side) => ({ side }));
  await BenchCluster.with(builds.at(-1)!.side, { members: 1, directory }, async (cluster) => {
    await cluster.withClient((client) => client.unary(PUT, putRequest("key", VALUE)));
    const cpuMs = await measureInterleaved(builds, quick ? 1 : 5, async ({ side }) => {
      const get = (): unknown => execFileSync(process.execPath, [side.program, "get", "key", "--endpoints", cluster.address]);
      // The first run fills the compile cache.
      get();
      const before = childrenCpuMs();
      for (let run = 0; run < CLI_RUNS; run++) get();
      return (childrenCpuMs() - before) / CLI_RUNS;
    });
    report({ name: "ms of CPU time for the CLI's get", max: 130 }, cpuMs);
  });
}
