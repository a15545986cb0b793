/**
 * Checks the default quota in real cgroups. The worst case is a follower with a full store that installs a snapshot, because it
 * holds both states. D_ENGINE_CONTAINER_MIB=1024,2048 selects other sizes.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmdirSync, writeFileSync, readdirSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import type { EngineOptions } from "d-engine";
import { freeAddresses } from "../../src/host/node-free-ports.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { Shape, Step } from "./container-process.ts";

const SIZES_MIB = (process.env["D_ENGINE_CONTAINER_MIB"] ?? "256,512").split(",").map(Number);
const SHAPES: Readonly<Record<string, Shape>> = {
  "small values": { valueBytes: 8 },
  "large values": { valueBytes: 100_000 },
  "keys with a TTL": { valueBytes: 8, ttlMs: 3_600_000 },
};

/** Creates a cgroup v1 below this process's own. Version 2 has no such limits below a group that contains processes. */
function createGroup(): string {
  const own = /:memory:(.*)/.exec(readFileSync("/proc/self/cgroup", "utf8"))![1];
  return mkdtempSync(`/sys/fs/cgroup/memory${own}/d-engine-`);
}

function skipReason(): string | false {
  try {
    rmdirSync(createGroup());
    return false;
  } catch {
    return "requires permission to create memory cgroups of version 1";
  }
}

async function startContainer(t: TestContext, mib: number, shape: Shape, options: EngineOptions) {
  const group = createGroup();
  for (const file of [`${group}/memory.limit_in_bytes`, `${group}/memory.memsw.limit_in_bytes`])
    if (existsSync(file)) writeFileSync(file, String(mib * 2 ** 20));
  const command = [
    process.execPath,
    fileURLToPath(new URL("container-process.js", import.meta.url)),
    JSON.stringify({ options, shape }),
  ];
  const child = spawn("sh", ["-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', group, ...command], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  // Unlike the group's usage, this excludes the page cache, which the kernel reclaims.
  let peakBytes = 0;
  const sampler = setInterval(() => {
    peakBytes = Math.max(peakBytes, Number(/^rss (\d+)/m.exec(readFileSync(`${group}/memory.stat`, "utf8"))![1]));
  }, 50);
  const exited = once(child, "exit").finally(() => {
    clearInterval(sampler);
    rmdirSync(group);
  });
  const kill = async (): Promise<void> => {
    child.kill("SIGKILL");
    await exited;
  };
  t.after(kill);
  const reply = (step: string): Promise<unknown> =>
    Promise.race([
      once(child, "message").then(([message]) => (message as { result: unknown }).result),
      exited.then(([code, signal]) => assert.fail(`${options.name} exited with ${code ?? signal} during ${step}`)),
    ]);
  await reply("open");
  const run = (step: Step): Promise<unknown> => {
    child.send(step, () => {}); // reply() reports an exit.
    return reply(step);
  };
  return { run, kill, peakMib: () => Math.round(peakBytes / 2 ** 20) };
}

for (const mib of SIZES_MIB) {
  for (const [name, shape] of Object.entries(SHAPES)) {
    test(`in ${mib} MiB, a busy application survives snapshots of a store full of ${name}`, { skip: skipReason() }, async (t) => {
      const root = temporaryDirectory();
      const addresses = await freeAddresses(["leader", "follower"]);
      const start = (member: string, options: Partial<EngineOptions>) =>
        startContainer(t, mib, shape, {
          name: member,
          dataDir: `${root}/${member}`,
          peer: { listen: addresses[member]! },
          timeoutMs: 900_000,
          ...options,
        });
      const join = [addresses["leader"]!];
      const leader = await start("leader", {
        bootstrap: { leader: join[0]! },
        // In 256 MiB, a continuous backup would need the application's share.
        backup: mib > 256 ? { url: pathToFileURL(`${root}/bucket`).href } : undefined,
      });
      let follower = await start("follower", { join });
      assert.equal(await leader.run("fill"), (mib < 320 ? mib / 8 : (mib - 96) / 4) * 2 ** 20);
      await follower.run("catchUp");
      await follower.kill();
      const segments = readdirSync(`${root}/leader`).filter((file) => file.endsWith(".log"));
      while (segments.some((file) => existsSync(`${root}/leader/${file}`))) await leader.run("overwrite");
      follower = await start("follower", { join });
      const [hasInstalled] = await Promise.all([follower.run("catchUp"), leader.run("backUp")]);
      assert.ok(hasInstalled, "the follower needed a snapshot");
      await leader.run("overwrite");
      await follower.run("catchUp");
      t.diagnostic(`peak: leader ${leader.peakMib()} MiB, follower ${follower.peakMib()} MiB`);
    });
  }
}
