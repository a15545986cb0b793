/** A machine through HTTP, gRPC and the CLI. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { z } from "zod";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";
import { serve } from "../../../server/index.ts";
import { startServed } from "../../../server/test/wire.ts";
import { defineMachine } from "../client/define-machine.ts";
import { executeJson, getJson } from "../client/json-calls.ts";
import { MACHINE_SHARED_CALLS_MAX } from "../limits.ts";
import { ledgerInCents, ledgerWithFee } from "../test/ledger-machines.ts";

const TEST_TIMEOUT = { timeout: 120_000 };

const shards = defineMachine({
  name: "shards",
  initial: {
    owners: new Map<number, string>(),
    odd: { "a/b.c": [2n ** 64n, new Date(0), new Set([Number.NaN]), Uint8Array.of(1), new Map([[[1], undefined]])] },
    cycle: [] as unknown[],
  },
  schemas: { assign: z.object({ shard: z.number().int(), owner: z.string() }) },
  commands: {
    assign({ owners }, { shard, owner }) {
      if (owners.has(shard)) throw new Error(`shard ${shard} is taken`);
      return owners.set(shard, owner).size;
    },
    loop: ({ cycle }) => (cycle.push(cycle), cycle),
  },
});

test("HTTP clients read a machine by path and execute its commands", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const send = async (route: string, body?: string): Promise<string> => {
    const response = await fetch(
      `http://${address}/v1/machines/shards/${route}`,
      body === undefined ? {} : { method: "POST", body },
    );
    return `${response.status} ${await response.text()}`;
  };
  assert.match(await send("state"), /^404 .*machine shards not found/);
  const machine = await engine.machine(shards);
  const assign = '{"input":{"shard":17,"owner":"ann"},"idempotencyKey":"k"}';
  for (let attempt = 0; attempt < 2; attempt++)
    assert.match(await send("commands/assign", assign), /^200 {"revision":\d+,"result":1}/);
  assert.match(await send("commands/assign", '{"input":{"shard":17,"owner":"bob"}}'), /^409 .*threw: shard 17 is taken/);
  assert.match(await send("commands/assign", assign.replace("17", "18")), /^400 .*was already used/);
  assert.match(await send("commands/assign", '{"input":{"shard":"x"}}'), /^400 .*input: .*shard/);
  assert.match(await send("commands/assign", '{"input":{"shard":9007199254740993}}'), /^400 .*would round/);
  assert.match(await send("commands/asign", ""), /^400 .*command: must be a command of machine shards \(assign, loop\)/);
  assert.match(await send("state?path=/owners/17"), /^200 {"value":"ann","revision":\d+,"version":1}/);
  assert.match(await send("state?path=owners"), /^200 {"value":{"17":"ann"},/);
  assert.ok(
    (await send("state?path=/odd/a~1b.c")).includes(
      '[18446744073709551616,"1970-01-01T00:00:00.000Z",["NaN"],"AQ==",[[[1],null]]]',
    ),
  );
  assert.match(await send("state?path=owners.17"), /^404 .*separate its parts with slashes/);
  assert.match(await send("state?path=/owners/__proto__"), /^404/);
  assert.match(await send("commands/loop", ""), /^400 .*was applied, but .*cycle.*"mayHaveApplied":true/);
  assert.match(await send("state"), /^400 .*has a cycle.*such as \\"owners/);
  await machine.close();
  assert.match(await send("state"), /^503 .*no process has machine shards open/);
});

test("the CLI reads a machine, executes its commands, and confirms its upgrade", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const cli = async (...words: string[]): Promise<readonly [number, string]> => {
    const { code, stdout, stderr } = await run([...words, "--endpoints", address, "--timeout", "30s"]);
    return [code, stdout + stderr];
  };
  const expect = async (words: string, code: number, output: RegExp): Promise<void> => {
    const [actual, text] = await cli(...words.split(" "));
    assert.match(`${actual} ${text}`, new RegExp(`^${code} [^]*${output.source}`));
  };
  const old = await engine.machine(ledgerWithFee(1));
  const machine = await engine.machine(ledgerInCents(ledgerWithFee(1)), { upgrade: "manual" });
  assert.deepEqual(await cli("machine", "execute", "ledger", "pay", "9"), [EXIT.ok, "990\n"]);
  assert.deepEqual(await cli("machine", "get", "ledger"), [EXIT.ok, '{"balance":990,"payments":1}\n']);
  await expect("machine get ledger /balance -o json", EXIT.ok, /{"value":990,"revision":\d+,"version":1}/);
  await expect("machine get ledger /cents", EXIT.negative, /has nothing at the path/);
  await expect("machine execute ledger pay nine", EXIT.usage, /input: must be JSON/);
  await expect("machine execute ledger pay 5000", EXIT.rejected, /the command pay threw: insufficient funds/);
  await expect("machine upgrade ledger", EXIT.rejected, /missing in 1 of its 2 processes/);
  await old.close();
  await expect("machine list", EXIT.ok, /v2 \(to confirm the upgrade, run machine upgrade\)/);
  await expect("machine upgrade ledger", EXIT.ok, /machine ledger is at version 2/);
  await expect("machine upgrade ledger", EXIT.ok, /is already at version 2, and no process has a newer one/);
  assert.deepEqual(await cli("machine", "get", "ledger", "cents"), [EXIT.ok, "99000\n"]);
  await expect("export --all", EXIT.usage, /--if-machine: the keys include the state machine "ledger"/);
  assert.deepEqual(await cli("export", "--all", "--if-machine", "skip"), [EXIT.ok, ""]);
  await machine.close();
  await expect("machine get ledger", EXIT.unavailable, /no process has machine ledger open/);
});

test("the audit log names the caller of a command, whose limits apply", TEST_TIMEOUT, async () => {
  const file = path.join(temporaryDirectory(), "audit.log");
  await using engine = await Engine.open({ dataDir: "memory:", audit: { to: file }, timeoutMs: 60_000 });
  await engine.machine(shards);
  await engine.auth.addRole({ name: "operators" });
  await engine.auth.grantPermission("operators", { access: "readwrite", target: { prefix: "__d-engine/machines/shards/" } });
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addUser({ name: "ann", password: "ann", roles: ["operators"] });
  await engine.auth.enable();
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  const options = ["--endpoints", server.addresses[0]!, "--user", "ann:ann", "--timeout", "30s"];
  assert.equal((await run(["machine", "execute", "shards", "assign", '{"shard":1,"owner":"a"}', ...options])).stdout, "1\n");
  await until(() => /"user":"ann".*"operation":"Txn".*machines\/shards\/.*"outcome":"ok"/.test(readFileSync(file, "utf8")));
  await engine.auth.setLimits({ user: "ann" }, { maxOperationsPerSecond: 1 });
  const remote = await engine.as("ann").remoteMachine<typeof shards>("shards");
  const calls = Array.from({ length: 100 }, (_, at) => remote.execute("assign", { shard: 2 + at, owner: "a" }));
  await assert.rejects(Promise.all(calls), { code: "OVERLOADED" });
  await Promise.allSettled(calls);
});

test("concurrent requests share a subscription, but not across namespaces or users", TEST_TIMEOUT, async () => {
  await using engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  const machine = await engine.machine(shards);
  await engine.namespace("other/").machine(shards);
  await engine.auth.addUser({ name: "ann", password: "ann" });
  const replies = engine.namespace("__d-engine/machines/shards/").channel("replies/").subscribe({ asPrefix: true });
  await replies.ready();
  const count = 2 * MACHINE_SHARED_CALLS_MAX;
  const assign = (shard: number) => executeJson(engine, "shards", "assign", JSON.stringify({ shard, owner: "a" }), {});
  const first = assign(0);
  const denied = assert.rejects(getJson(engine.as("ann"), "shards", "", {}), { code: "PERMISSION_DENIED" });
  const other = executeJson(engine.namespace("other/"), "shards", "assign", '{"shard":0,"owner":"b"}', {});
  const outcomes = await Promise.all([first, ...Array.from({ length: count - 1 }, (_, at) => assign(1 + at))]);
  assert.equal(new Set(outcomes.map(({ result }) => result)).size, count);
  assert.equal((await other).result, "1");
  await denied;
  // Each command has two replies.
  const channels: string[] = [];
  for await (const event of replies) if (event.kind === "message" && channels.push(event.channel) === 2 * count) break;
  assert.equal(new Set(channels).size, 2);
  // A later request looks for processes anew, so it does not wait for one that has gone.
  await machine.close();
  await assert.rejects(getJson(engine, "shards", "", { timeoutMs: 900 }), { code: "UNAVAILABLE" });
});
