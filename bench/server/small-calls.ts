/** Benchmarks two calls whose cost is all overhead: opening a watch, and one run of the CLI. */
import { execFileSync } from "node:child_process";
import { BenchCluster } from "./bench-cluster.ts";
import { childrenCpuMs, measureInterleaved, type Comparison, type Rounds } from "./comparison.ts";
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
          for (let index = 0; index < count; index++) call.send(watchRequest(`${prefix}/${index}/`, `${prefix}/${index}0`));
          for (let index = 0; index < count; index++) await responses.next();
        };
        await open("warm", 1_000);
        const before = { mb: cluster.resetPeakResidentMb(), cpuMs: cluster.cpuMs() };
        await open("measured", WATCHES);
        (addedMb[side.name] ??= []).push(cluster.residentMb("VmHWM") - before.mb);
        return ((cluster.cpuMs() - before.cpuMs) * 1_000) / WATCHES;
      }),
    ),
  );
  report({ name: "µs of CPU time to open each of 10,000 prefix watches on one stream", against: "etcd", max: 1.5 }, cpuUs);
  report({ name: "peak additional resident MB for those watches", against: "etcd", max: 5 }, addedMb);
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
