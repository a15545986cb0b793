/** test/interop/monitoring.interop.test.ts injects the fault of each finding into a cluster. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { repoUrl } from "../../../test/support/paths.ts";
import type { SlowRequest } from "../../client/diagnostics.ts";
import { Engine } from "../../index.ts";
import { serve } from "../../server/index.ts";
import { dataDirOf } from "../connection.ts";
import { EXIT } from "../exit.ts";
import { program } from "../program.ts";
import { CliProcess } from "../test/processes.ts";
import { run } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

/** @guarantee diagnostics */
test("doctor and slow-requests blame a stalled disk, through the application's data directory", async (context) => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const engine = await Engine.open({ dataDir, timeoutMs: 60_000, workerUrl: repoUrl("test/support/faulty/worker.ts") });
  context.after(() => engine.close());
  const target = ["--data-dir", dataDir, "--timeout", "30s"];
  // After a few fast syncs, a sole member appends inline.
  for (let i = 0; i < 50; i++) await engine.put("warm", "up");
  writeFileSync(`${dataDir}.fault`, "stall 1600");
  await engine.put("orders/1\n\u001B[2J", "paid");

  const doctor = new CliProcess(context, ["doctor", "--fail-on", "critical", ...target]);
  assert.equal(await doctor.exited, EXIT.negative, doctor.stderr);
  assert.match(
    doctor.stdout,
    /^critical \[disk\] \S+: the disk is slow: .*a WAL write waited .*\n {2}Put the data directory on an SSD/,
  );
  assert.match(doctor.stdout, /\n\nexamined 1 of 1 member: \d problems?, 1 critical\n$/);
  assert.doesNotMatch(doctor.stdout, /node thread/, "a sole member syncs on that thread, but the CPU is not to blame");

  const list = async (...flags: readonly string[]): Promise<SlowRequest[]> =>
    JSON.parse((await run(["slow-request", "list", "-o", "json", ...flags, ...target])).stdout) as SlowRequest[];
  const slow = (await list()).find(({ key }) => key?.startsWith("orders/"))!;
  assert.ok(slow.syncMs >= 1_000, JSON.stringify(slow));
  const time = (offsetMs: number): string => new Date(new Date(slow.recordedAt).getTime() + offsetMs).toISOString();
  const { stdout, code } = await run(["slow-request", "list", "--since", time(0), "--until", time(0), ...target]);
  assert.match(
    stdout,
    /^time +member +total +queue +sync .*\n\S+Z +\S+( +\d+ ms){5} +ok +1 +0 +- +put orders\/1\\x0a\\x1b\[2J\n$/,
  );
  assert.equal(code, EXIT.ok);
  for (const others of [await list("--since", time(1)), await list("--until", time(-1))])
    assert.ok(others.every(({ key }) => key !== slow.key));
});

/** @guarantee diagnostics */
test("doctor, slow-requests and events require the root role, and reject invalid times", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => engine.close()));
  const expectOutput = async (words: string, text: RegExp, code: number = EXIT.ok): Promise<void> => {
    const result = await run([...words.split(" "), "--endpoints", server.addresses[0]!, "--timeout", "30s"]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code, result.stderr);
  };
  await expectOutput("event list", /^time +member +level +message\n[^]*Z +\S+ +info +started\n/);
  await expectOutput("event list --until 2001-01-01", /^$/, EXIT.negative);
  await expectOutput("event list --until 23:59:59 --since 2999-01-01", /must not be later/, EXIT.usage);
  await expectOutput("event list --since teatime", /--since: must be a time such as/, EXIT.usage);
  await expectOutput("event list --since now --until 2001-01-01", /must not be later/, EXIT.usage);

  for (const setup of ["user add root:secret", "user add ann:secret", "user grant-role root root", "auth enable"])
    await expectOutput(setup, /./);
  for (const command of ["doctor", "slow-request list", "event list"])
    await expectOutput(`${command} --user ann:secret`, /^d-engine: .*permission denied/, EXIT.rejected);
  await expectOutput("doctor", /specify --user/, EXIT.rejected);
  await expectOutput("doctor --user root:secret --fail-on critical -o json", /^\{"examined":\["\w+"\],"findings":\[/);
});

test("doctor attaches to the application in D_ENGINE_DATA_DIR, unless something points to a server", async (context) => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const engine = await Engine.open({ dataDir, name: "embedded" });
  const other = await Engine.open({ dataDir: "memory:", name: "served" });
  const server = await serve(other, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => Promise.all([engine.close(), other.close()])));
  const examine = async (flags: readonly string[], variables: object = {}): Promise<string> => {
    const environment = { D_ENGINE_DATA_DIR: dataDir, ...variables };
    const { stdout, stderr } = await run(["doctor", "-o", "json", "--timeout", "30s", ...flags], { environment });
    return stdout + stderr;
  };
  assert.match(await examine([]), /"examined":\["embedded"\]/);
  assert.match(await examine(["--endpoints", server.addresses[0]!]), /"examined":\["served"\]/);
  assert.match(await examine([], { D_ENGINE_ENDPOINTS: server.addresses[0] }), /"examined":\["served"\]/);

  // The image of `d-engine serve` sets the variable too, and its commands must keep using the default endpoint.
  const exclusive = await Engine.open({ dataDir: `${dataDir}-exclusive`, exclusive: true });
  context.after(() => exclusive.close());
  assert.equal(dataDirOf(program.parseLine(["doctor"]).line, { D_ENGINE_DATA_DIR: `${dataDir}-exclusive` }), undefined);
});
