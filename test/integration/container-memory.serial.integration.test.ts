/**
 * Checks the default quota in real cgroups. The worst case is a follower with a full store that installs a snapshot, because it
 * holds both states.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import type { EngineOptions } from "d-engine";
import { MemoryCgroup } from "../support/memory-cgroup.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { Shape, Step } from "./container-process.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { DEPTH } from "../support/depth.ts";
import { ROOT } from "../support/paths.ts";
import { strippedProgram } from "../support/stripped-program.ts";

const SIZES_MIB = [256, 512, 1_024, 2_048].slice(0, DEPTH);
const SHAPES: Readonly<Record<string, Shape>> = {
  "small values": { valueBytes: 8 },
  "large values": { valueBytes: 100_000 },
  "keys with a TTL": { valueBytes: 8, ttlMs: 3_600_000 },
};

async function startContainer(t: TestContext, mib: number, shape: Shape, options: EngineOptions) {
  const group = new MemoryCgroup(mib);
  const [shell, ...launcherArgs] = group.launcher;
  const command = [
    process.execPath,
    ...strippedProgram("test/integration/container-process.ts"),
    JSON.stringify({ options, shape }),
  ];
  const child = spawn(shell, [...launcherArgs, ...command], {
    cwd: ROOT,
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  let peakBytes = 0;
  const sampler = setInterval(() => {
    peakBytes = Math.max(peakBytes, group.residentBytes());
  }, 50);
  const exited = once(child, "exit").finally(() => {
    clearInterval(sampler);
    group.remove();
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

const skip = MemoryCgroup.unavailableReason();

test("in 512 MiB, a busy application with a full cache saves 100,000 sessions of 200 bytes", { skip }, async (t) => {
  const replica = await startContainer(t, 512, SHAPES["small values"]!, { dataDir: temporaryDirectory(), timeoutMs: 900_000 });
  assert.deepEqual(await replica.run("logIn"), [100_000, 104 * 2 ** 20]);
  t.diagnostic(`peak: ${replica.peakMib()} MiB`);
});

test("a start from the backup frees the state that it has replayed", { skip }, async (t) => {
  const root = temporaryDirectory();
  const url = pathToFileURL(mkdtempSync(`${root}/bucket-`)).href;
  const peer = { listen: (await freeAddresses(["replica"]))["replica"]!, joinKey: "0f".repeat(32) };
  const options = { discovery: url, backup: { url, synchronousForMs: 0 }, peer, timeoutMs: 900_000 };
  const start = (name: string) => startContainer(t, 512, SHAPES["large values"]!, { ...options, dataDir: `${root}/${name}` });
  const first = await start("first");
  const quotaMib = Number(await first.run("fill")) / 2 ** 20;
  await first.run("close");
  await first.kill();
  const restored = await start("second");
  await restored.run("catchUp");
  const restoredMib = restored.peakMib();
  await restored.kill();
  const restarted = await start("second");
  await restarted.run("catchUp");
  t.diagnostic(`peak: from the backup ${restoredMib} MiB, from the disk ${restarted.peakMib()} MiB`);
  assert.ok(restoredMib - restarted.peakMib() < 1.6 * quotaMib, "with a copy, the difference is twice the quota");
});

for (const mib of SIZES_MIB) {
  for (const [name, shape] of Object.entries(SHAPES)) {
    test(`in ${mib} MiB, a busy application survives snapshots of a store full of ${name}`, { skip }, async (t) => {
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
        // In 256 MiB, a continuous backup would need the application's share. Encryption adds a copy of each part.
        backup: mib > 256 ? { url: pathToFileURL(`${root}/bucket`).href, encryptionKey: "0f".repeat(32) } : undefined,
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
