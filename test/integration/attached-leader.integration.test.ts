/** An attached process shares no memory with its node, so its lease thread follows the leadership. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Engine } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/** It never returns to the event loop between the start of its function and its verdict. */
const PROGRAM = `
  import { existsSync, writeFileSync } from "node:fs";
  import { Engine } from ${JSON.stringify(import.meta.resolve("d-engine"))};
  const [options, directory] = JSON.parse(process.argv[1]);
  const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  const engine = await Engine.open(options);
  engine.whileLeader("task", { leaseTtlMs: 120_000, maxAppLagMs: 120_000 }, async ({ remainingMs, throwIfLost }) => {
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    block(3_000);
    while (remainingMs() === 0) block(10);
    writeFileSync(directory + "/leads", "");
    while (!existsSync(directory + "/moved") || remainingMs() > 0) block(10);
    try {
      throwIfLost();
    } catch ({ code, details }) {
      console.log(code, details.resource);
    }
    process.exit();
  });
`;

test("a blocked process learns from throwIfLost() whether its member leads", { timeout: 100_000 }, async (context) => {
  const directory = temporaryDirectory();
  const bootstrap = await freeAddresses(["n1", "n2"]);
  const options = Object.entries(bootstrap).map(([name, listen]) => {
    return { dataDir: join(directory, name), name, bootstrap, peer: { listen }, electionTimeoutMs: 2_000, timeoutMs: 60_000 };
  });
  const [first, second] = await Promise.all(options.map((each) => Engine.open({ ...each, log: () => {} })));
  context.after(() => Promise.all([first!.close(), second!.close()]));
  await first!.waitReady();
  await first!.cluster.moveLeader(first!.memberId);
  const args = ["--input-type=module", "--eval", PROGRAM, JSON.stringify([options[0], directory])];
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
  context.after(() => child.kill("SIGKILL"));
  const output = text(child.stdout);
  await until(() => existsSync(join(directory, "leads")), 60_000);
  await first!.cluster.moveLeader(second!.memberId);
  writeFileSync(join(directory, "moved"), "");
  assert.equal(await output, "LOST leadership\n");
});
