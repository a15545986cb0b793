import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";

const CHECK = ["check", "deployment"];

async function variablesOf(url: string): Promise<Record<string, string>> {
  const [port] = await freePorts(1);
  return { D_ENGINE_DISCOVERY: url, D_ENGINE_BACKUP_URL: url, D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${port}` };
}

const listObjects = (directory: string): readonly string[] =>
  readdirSync(directory, { recursive: true, withFileTypes: true }).flatMap((entry) => (entry.isFile() ? entry.name : []));

test("check deployment passes a working bucket and port, and leaves nothing behind", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const cwd = temporaryDirectory();
  const check = new CliProcess(context, CHECK, { cwd, environment: { ...S3_ENVIRONMENT, ...(await variablesOf(s3.url)) } });
  assert.equal(await check.exited, EXIT.ok, check.stderr);
  assert.match(check.stdout, /^ok: s3:\/\/bucket .* are atomic\nok: listening on (127\.0\.0\.1:\d+), and advertising \1\n$/);
  assert.deepEqual([...s3.objects.keys(), ...readdirSync(cwd)], []);
});

test("check deployment rejects a server that ignores conditions for discovery, but not for the backup", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  // A server that finds no object accepts every write.
  s3.onStored = (name) => void s3.objects.delete(name);
  const environment = { ...S3_ENVIRONMENT, ...(await variablesOf(s3.url)) };
  const check = new CliProcess(context, CHECK, { environment });
  assert.equal(await check.exited, EXIT.rejected);
  assert.match(check.stderr, /s3:\/\/bucket ignores conditional writes; use another server/);

  const D_ENGINE_DISCOVERY = pathToFileURL(temporaryDirectory()).href;
  const other = new CliProcess(context, CHECK, { environment: { ...environment, D_ENGINE_DISCOVERY } });
  assert.equal(await other.exited, EXIT.ok, other.stderr);
  assert.match(other.stdout, /^ok: s3:\/\/bucket is readable and writable$/m);
});

test("check deployment reports missing settings, a port in use, and an address that leads elsewhere", async (context) => {
  const environment = await variablesOf(pathToFileURL(temporaryDirectory()).href);
  const [port] = await freePorts(1);
  const occupant = createServer((socket) => socket.on("error", () => {}).end("hello")).listen(port, "127.0.0.1");
  context.after(() => occupant.close());
  await once(occupant, "listening");
  for (const [variables, code, message] of [
    [{ D_ENGINE_DISCOVERY: "" }, EXIT.usage, /D_ENGINE_DISCOVERY: must be the URL/],
    [{ D_ENGINE_PEER_LISTEN: "" }, EXIT.usage, /D_ENGINE_PEER_JOIN_KEY/],
    [{ D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${port}` }, EXIT.rejected, /EADDRINUSE.*set another port/],
    [
      { D_ENGINE_PEER_LISTEN: `https://192.0.2.77:${port}`, D_ENGINE_PEER_JOIN_KEY: "k".repeat(32) },
      EXIT.rejected,
      /; check D_ENGINE_PEER_LISTEN/,
    ],
    [{ D_ENGINE_PEER_ADVERTISE: `http://127.0.0.1:${port}` }, EXIT.rejected, /does not lead to/],
  ] as const) {
    const result = await run(CHECK, { environment: { ...environment, ...variables } });
    assert.match(result.stderr, message);
    assert.equal(result.code, code, result.stderr);
  }
});

test("check deployment exits if the service that issues its credentials never responds", { timeout: 60_000 }, async (context) => {
  const [port] = await freePorts(1);
  const sts = createServer((socket) => socket.on("error", () => {}).resume()).listen(port, "127.0.0.1");
  context.after(() => sts.close());
  await once(sts, "listening");
  const home = temporaryDirectory();
  writeFileSync(path.join(home, "token"), "token");
  const environment = {
    ...(await variablesOf("s3://bucket?endpoint=http://127.0.0.1:1")),
    HOME: home,
    AWS_WEB_IDENTITY_TOKEN_FILE: path.join(home, "token"),
    AWS_ROLE_ARN: "arn:aws:iam::1:role/replica",
    AWS_ENDPOINT_URL_STS: `http://127.0.0.1:${port}`,
    AWS_MAX_ATTEMPTS: "1",
  };
  const check = new CliProcess(context, CHECK, { environment });
  assert.equal(await check.exited, EXIT.rejected, check.stderr);
  assert.match(check.stderr, /failed to get credentials for S3: .*timed out/);
});

test("checks that wait reach each other through their store, and one that is alone fails", async () => {
  const directory = temporaryDirectory();
  const url = pathToFileURL(directory).href;
  const interrupt = new AbortController();
  let reached = 0;
  const onPrint = (text: string): void => void (text.includes("reached") && ++reached === 2 && interrupt.abort());
  const wait = async (time: string, signal = interrupt.signal): ReturnType<typeof run> =>
    run([...CHECK, "--wait", time], { environment: await variablesOf(url), signal, onPrint });
  for (const { code, stdout, stderr } of await Promise.all([wait("1m"), wait("1m")])) {
    assert.equal(code, EXIT.ok, stderr);
    assert.match(stdout, /^ok: reached 127\.0\.0\.1:\d+$/m);
  }
  assert.match((await wait("1ms", new AbortController().signal)).stderr, /found no other check/);
  assert.deepEqual(listObjects(directory), []);
});

test("a check that waits names the machine that it cannot reach", async (context) => {
  const directory = temporaryDirectory();
  const url = pathToFileURL(directory).href;
  const killed = new CliProcess(context, [...CHECK, "--wait", "1m"], { environment: await variablesOf(url) });
  const [, address] = await killed.waitForOutput(/advertising (.*)\n/);
  const addresses = path.join(directory, "discovery/addresses");
  await until(() => existsSync(addresses) && listObjects(addresses).some((name) => /^127.*\d$/.test(name)));
  killed.child.kill("SIGKILL");
  await killed.exited;
  const { code, stderr } = await run([...CHECK, "--wait", "1ms"], { environment: await variablesOf(url) });
  assert.equal(code, EXIT.rejected);
  assert.ok(stderr.includes(`failed to reach ${address}`), stderr);
});
