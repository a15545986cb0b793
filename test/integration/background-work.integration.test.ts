/** The parts of the lifecycle of background work that depend on a real process. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { connect, Engine } from "d-engine";
import { dEnginePlugin } from "d-engine/fastify";
import { serve } from "d-engine/server";
import { fastify } from "fastify";
import { until } from "../../src/host/test/until.ts";
import { connect as connectHttp2 } from "node:http2";
import { once } from "node:events";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { ENGINES_PER_PROCESS_MAX } from "../../src/sharing/open-shared-engine.ts";

const TIMEOUT = { timeout: 120_000 };

test("hung functions with long time limits do not keep the process alive after close()", TIMEOUT, async () => {
  const program = `
    import { Engine } from "d-engine";
    const engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
    await engine.queue("q").add(null, { attemptTimeoutMs: 3_600_000 });
    await new Promise((started) => engine.queue("q").work(() => new Promise(() => started())));
    await new Promise((started) => engine.singleton("s", { maxHoldMs: 3_600_000 }, () => new Promise(() => started())));
    await engine.close({ graceMs: 0 });`;
  const { stderr } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], TIMEOUT);
  assert.match(stderr, /DEngineWarning: task s failed: .*still running/);
});

test("the clients of connect() replace each other's work only under a development server", TIMEOUT, async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  const options = { endpoints: server.addresses, connectTimeoutMs: 60_000, thread: "inline" } as const;
  for (const mode of ["development", "test"]) {
    process.env["NODE_ENV"] = mode;
    await using old = await connect(options);
    const worker = old.queue("q").work(() => {});
    await using reloaded = await connect(options);
    reloaded.queue("q").work(() => {});
    assert.equal(worker.state === "closing", mode === "development");
  }
});

test("closing an application leaves the work of another that shares its engine", TIMEOUT, async (context) => {
  const dataDir = temporaryDirectory();
  const engines: Engine[] = [];
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  while (engines.length < ENGINES_PER_PROCESS_MAX) engines.push(await Engine.open({ dataDir }));
  const worker = engines
    .at(-1)!
    .queue("q")
    .work(() => {});
  const app = fastify({ pluginTimeout: 0 }).register(dEnginePlugin, { open: () => Engine.open({ dataDir }) });
  await app.ready();
  assert.equal(app.engine, engines.at(-1));
  await app.close();
  await until(() => worker.state === "running");
});

test("a signal ends the grace period of a server that has a call in flight", TIMEOUT, async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const session = connectHttp2(`http://${server.addresses[0]}`).on("error", () => {});
  const headers = { ":method": "POST", ":path": "/etcdserverpb.KV/Put", "content-type": "application/grpc" };
  const call = session.request(headers).on("error", () => {});
  call.on("response", () => assert.fail("the server waited for the request to time out"));
  await once(session.request({ ":path": "/livez" }).resume(), "close");
  const signal = AbortSignal.timeout(100);
  await server.close({ graceMs: Infinity, signal });
  assert.ok(signal.aborted);
  session.destroy();
});
