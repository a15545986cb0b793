/** Tests the CLI as a process: broken pipes, signals, terminals, and a whole cluster in one process. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { freePorts, isPortFree } from "../../src/host/network/node-free-ports.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { CLI } from "../support/paths.ts";

test("the CLI exits cleanly if its reader closes the pipe: get --all | head -1", { timeout: 60_000 }, async (context) => {
  const { address } = await startServer(context);
  const value = "v".repeat(20_000);
  for (let i = 0; i < 20; i += 1) await run(["put", `k${i}`, value, "--endpoints", address]);
  const script = `"$0" "$1" get --all --endpoints ${address} | head -1; echo "codes \${PIPESTATUS[0]}"`;
  const piped = spawnSync("bash", ["-c", script, process.execPath, CLI], { encoding: "utf8", timeout: 30_000 });
  assert.deepEqual([piped.stdout, piped.stderr], ["k0\ncodes 0\n", ""]);
  const full = spawnSync("bash", ["-c", `"$0" "$1" get --all --endpoints ${address} > /dev/full`, process.execPath, CLI], {
    encoding: "utf8",
    timeout: 30_000,
  });
  if (process.platform === "linux") {
    assert.equal(full.status, EXIT.rejected);
    assert.match(full.stderr, /failed to write output: ENOSPC/);
  }
});

test("a lock is released if its output pipe is closed", { timeout: 60_000 }, async (context) => {
  const { address } = await startServer(context);
  const holder = new CliProcess(context, ["lock", "n", "--endpoints", address]);
  holder.child.stdout?.destroy();
  await holder.exited;
  assert.equal((await run(["lease", "list", "--endpoints", address])).stdout, "");
});

test("a watch and its command exit cleanly on the first signal", { timeout: 60_000 }, async (context) => {
  const { address } = await startServer(context);
  await run(["put", "a", "1", "--endpoints", address]);
  const watching = new CliProcess(context, [
    "watch",
    "a",
    "--rev",
    "1",
    "--endpoints",
    address,
    "--",
    "sh",
    "-c",
    "echo begun; while :; do sleep 0.05; done",
  ]);
  await watching.waitForOutput(/begun/);
  watching.child.kill("SIGINT");
  assert.equal(await watching.exited, EXIT.ok);
});

test("a slow reader receives all of a large output", { timeout: 60_000 }, async (context) => {
  const { address } = await startServer(context);
  const value = "v".repeat(1_000_000);
  for (let i = 0; i < 5; i += 1) await run(["put", `k${i}`, "-", "--endpoints", address], { stdin: value });
  const reading = new CliProcess(context, ["get", "--all", "--endpoints", address]);
  assert.equal(await reading.exited, EXIT.ok);
  assert.equal(reading.stdout, Array.from({ length: 5 }, (_, i) => `k${i}\n${value}\n`).join(""));
});

test(
  "dev runs three nodes in one process, accepts every command at its prompt, and leaves no files behind",
  { timeout: 120_000 },
  async (context) => {
    const leftoverDirectories = (): readonly string[] => readdirSync(tmpdir()).filter((name) => name.startsWith("d-engine-dev-"));
    const before = leftoverDirectories();
    const dev = new CliProcess(context, ["dev", "--nodes", "3", "--port", "0"]);
    await dev.waitForOutput(/3 nodes: n1 at 127\.0\.0\.1:\d+, n2 at .*, n3 at /);
    const type = (line: string): void => void dev.child.stdin?.write(`${line}\n`);
    type('put "a key" value');
    await dev.waitForOutput(/revision 2\n/);
    type("get 'a key'");
    await dev.waitForOutput(/a key\nvalue\n/);
    type("nodes");
    const [, leader = ""] = await dev.waitForOutput(/(n\d) {2}\S+ {2}leader\n/);
    type(`stop ${leader}`);
    type("put after failover");
    await dev.waitForOutput(/revision 3\n/);
    type(`start ${leader}`);
    type(`start ${leader}`);
    await dev.waitForOutput(/is already running/);
    for (const [line, expected] of [
      ["nonsense", /unknown command "nonsense"; type help for a list/],
      ["put", /missing required argument 'key'/],
      ["put in", /standard input is in use by the prompt/],
      ["stop n9", /stop requires a node name: one of n1, n2, n3/],
      ["serve", /unknown command "serve"/],
      ["help", /check perf\n/],
      ['get "unclosed', /./],
    ] as const) {
      type(line);
      await dev.waitForOutput(expected);
    }
    type("get after");
    await dev.waitForOutput(/after\nfailover\n/);
    type("exit");
    assert.equal(await dev.exited, EXIT.ok);
    assert.deepEqual(leftoverDirectories(), before);
  },
);

test("dev exits on a signal or at end of input", { timeout: 120_000 }, async (context) => {
  const first = new CliProcess(context, ["dev", "--nodes", "1", "--port", "0"]);
  await first.waitForOutput(/one node: /);
  first.child.kill("SIGINT");
  assert.equal(await first.exited, EXIT.ok);
  const second = new CliProcess(context, ["dev", "--nodes", "1", "--port", "0"]);
  second.child.stdin?.end("put a b\n");
  assert.equal(await second.exited, EXIT.ok);
  assert.match(second.stdout, /^revision 2\n$/);
});

test("dev listens on consecutive ports from --port, and reports one that is in use", { timeout: 120_000 }, async (context) => {
  let port = 0;
  do [port = 0] = await freePorts(1);
  while (!(await isPortFree(port + 1)));
  const args = ["dev", "--nodes", "1", "--port", String(port)];
  await new CliProcess(context, args).waitForOutput(new RegExp(`one node: n1 at 127\\.0\\.0\\.1:${port}\\n`));
  const second = new CliProcess(context, args);
  assert.equal(await second.exited, EXIT.rejected);
  assert.match(second.stderr, new RegExp(`cannot listen on 127\\.0\\.0\\.1:${port}: .*--port 0`));
  const outOfRange = new CliProcess(context, ["dev", "--port", "65531"]);
  assert.equal(await outOfRange.exited, EXIT.usage);
  assert.match(outOfRange.stderr, /--port must be between 0 and 65530/);
});
