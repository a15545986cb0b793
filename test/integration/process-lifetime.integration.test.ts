/** What keeps an application's process alive, and what lets it exit. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "d-engine";
import { serve } from "d-engine/server";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const OPTIONS = { timeout: 120_000 };
const IMPORT_BULLMQ = `
  import { FlowProducer, Queue, QueueEvents, Worker, setDefaultBackendFactory } from "bullmq";
  import { createBackendFactory } from "d-engine/bullmq";
  const options = { connection: {} };`;

/**
 * Each resource must keep the process alive for longer than a finished call does, or the await is left unsettled. Once it is
 * closed, the event loop must empty.
 */
const HOLD_AND_RELEASE = `
  const abortable = (start) => {
    const controller = new AbortController();
    const ended = start({ signal: controller.signal, timeoutMs: Infinity }).catch(() => {});
    return { close: () => (controller.abort(), ended) };
  };
  const resources = {
    worker: () => client.queue("own").work(() => {}),
    schedule: () => client.schedule("task", "0 3 * * *", () => {}),
    lock: () => client.lock("lock"),
    watch: () => client.watch("key"),
    subscription: () => client.channel("news").subscribe(),
    members: () => abortable(async ({ signal }) => { for await (const _ of client.watchMembers({ signal })); }),
    result: () => abortable(async (call) => client.queue("idle").waitForResult((await client.queue("idle").add(1)).id, call)),
    queue: async () => {
      const queue = new Queue("nightly", options);
      await queue.upsertJobScheduler("report", { pattern: "0 3 * * *" });
      return queue;
    },
    flows: async () => {
      const producer = new FlowProducer(options);
      await (await producer.add({ name: "parent", queueName: "flows" })).job.getState();
      return { close: () => producer.disconnect() };
    },
    events: () => new QueueEvents("q", options),
    bullmq: () => new Worker("q", async () => {}, options),
  };
  for (const [name, open] of Object.entries(resources)) {
    console.log(name);
    const resource = await open();
    await sleep(700, undefined, { ref: false });
    await resource.close();
    await once(process, "beforeExit");
  }
  await client.cache("pages").set("a", 1);
  await client.cache("pages").get("a");
  new Queue("unused", options);
  const sharedClient = { connect() {} };
  void new Queue("q", { connection: sharedClient }).add("unawaited", {}).then(() => console.log("added"));`;

/** @guarantee host-isolation */
test(
  "calls, used queues, workers and subscriptions keep a process alive, and an idle client does not",
  OPTIONS,
  async (context) => {
    const dataDir = temporaryDirectory();
    await using host = await Engine.open({ dataDir });
    await using server = await serve(host, { listen: "127.0.0.1:0" });
    const clients = [
      `await Engine.open({ dataDir: "data", handleSignals: true })`,
      `await Engine.open({ dataDir: "data", thread: "inline" })`,
      `await Engine.open(${JSON.stringify({ dataDir })})`,
      `(await connect(${JSON.stringify({ endpoints: server.addresses, connectTimeoutMs: 60_000 })})).namespace("remote/")`,
    ];
    const programs = clients.map((client) => {
      const setup = `const client = ${client}; setDefaultBackendFactory(createBackendFactory(client));`;
      return startApplication(context, writeApplication(IMPORT_BULLMQ + setup + HOLD_AND_RELEASE));
    });
    for (const program of programs) {
      await program.waitForOutput(/added/, 90_000);
      assert.deepEqual([await program.exited, program.stderr], [0, ""]);
    }
  },
);

test("ref() keeps an idle process alive, and unref() lets one with a watch exit", OPTIONS, async (context) => {
  const cwd = writeApplication(`
    void Engine.open({ dataDir: "unused" });
    const engine = (await Engine.open({ dataDir: "memory:" })).ref();
    await sleep(1_000, undefined, { ref: false });
    await engine.unref().watch("key").ready();`);
  const program = startApplication(context, cwd);
  assert.deepEqual([await program.exited, program.stdout], [0, "started\n"], program.stderr);
});

const AFTER_A_FAILED_OPEN = {
  "fails its process": ["", 1],
  "fails its process even if uncaught exceptions are only logged": [`process.on("uncaughtException", () => {});`, 1],
  "leaves the process alone if the application closes it": [`worker.once("error", () => worker.close());`, 0],
} as const;

for (const [outcome, [code, status]] of Object.entries(AFTER_A_FAILED_OPEN)) {
  test(`if Engine.open fails, a BullMQ Worker ${outcome}`, OPTIONS, async (context) => {
    const cwd = writeApplication(`${IMPORT_BULLMQ}
      setDefaultBackendFactory(createBackendFactory(Engine.open({ dataDir: "file" })));
      const worker = new Worker("q", async () => {}, options).on("error", () => {});
      ${code}`);
    writeFileSync(path.join(cwd, "file"), "");
    const program = startApplication(context, cwd);
    assert.equal(await program.exited, status, program.stderr);
    assert.match(program.stderr, status === 0 ? /^$/ : /can never run a job, because d-engine failed to open: .*file/);
  });
}
