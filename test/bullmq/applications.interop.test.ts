/** @nestjs/bullmq and Bull Board on d-engine. They need the peer "bullmq" of scripts/install-peers.sh. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { test } from "node:test";
import type { DynamicModule } from "@nestjs/common";
import type { FlowProducer, Job, Queue, Worker } from "bullmq";
import { Engine } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import express from "express";
import type { Locator } from "playwright-core";
import { launchBrowser, WITHOUT_BROWSER } from "../support/browser.ts";
import { waitUntil } from "./applications.ts";

const { BULLMQ_LIBRARIES, D_ENGINE_TEST_SCREENSHOTS } = process.env;
const skip = BULLMQ_LIBRARIES === undefined && "run scripts/install-peers.sh bullmq";
/** NestJS and BullMQ are loaded this way too, so that the libraries and the tests have the same instances of them. */
const load = (name: string): unknown => createRequire(`${realpathSync(BULLMQ_LIBRARIES!)}/`)(name);
const connection = {};

interface NestBullMq {
  readonly BullModule: Record<"forRoot" | "registerQueue" | "registerFlowProducer", (...options: object[]) => DynamicModule>;
  readonly WorkerHost: new () => { readonly worker: Worker };
  readonly QueueEventsHost: new () => object;
  Processor(this: void, queue: string, options?: object): ClassDecorator;
  QueueEventsListener(this: void, queue: string, options?: object): ClassDecorator;
  OnWorkerEvent(this: void, event: string): MethodDecorator;
  OnQueueEvent(this: void, event: string): MethodDecorator;
  InjectQueue(this: void, queue: string): ParameterDecorator;
  InjectFlowProducer(this: void, name: string): ParameterDecorator;
}

test(
  "a NestJS application that starts before its engine runs jobs and flows, and shuts down cleanly",
  { skip },
  async (context) => {
    load("reflect-metadata");
    const { Injectable, Module } = load("@nestjs/common") as typeof import("@nestjs/common");
    const { NestFactory } = load("@nestjs/core") as typeof import("@nestjs/core");
    const { setDefaultBackendFactory } = load("bullmq") as typeof import("bullmq");
    const { BullModule, WorkerHost, QueueEventsHost, ...decorators } = load("@nestjs/bullmq") as NestBullMq;
    const { Processor, QueueEventsListener, OnWorkerEvent, OnQueueEvent, InjectQueue, InjectFlowProducer } = decorators;
    const workerEvents: string[] = [];
    const results = new Map<string, unknown>();
    const errors: unknown[] = [];
    let finishSlowJob: (() => void) | undefined;

    @Injectable()
    class Orders {
      readonly queue: Queue;
      readonly flows: FlowProducer;

      constructor(@InjectQueue("orders") queue: Queue, @InjectFlowProducer("checkout") flows: FlowProducer) {
        this.queue = queue;
        this.flows = flows;
      }
    }

    @Processor("orders", { concurrency: 2 })
    class OrderProcessor extends WorkerHost {
      async process(job: Job<{ price: number }>): Promise<number> {
        if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("declined");
        if (job.name === "slow") await new Promise<void>((resolve) => (finishSlowJob = resolve));
        const prices = Object.values(await job.getChildrenValues<number>());
        return prices.reduce((sum, price) => sum + price, job.data.price);
      }

      @OnWorkerEvent("completed")
      onCompleted(job: Job, result: number): void {
        workerEvents.push(`${job.name} completed with ${result}`);
      }

      @OnWorkerEvent("failed")
      onFailed(job: Job, error: Error): void {
        workerEvents.push(`${job.name} failed with ${error.message}`);
      }

      @OnWorkerEvent("error")
      onError(error: Error): void {
        errors.push(error);
      }

      @OnWorkerEvent("closing")
      onClosing(): void {
        setImmediate(() => finishSlowJob?.());
      }
    }

    @QueueEventsListener("orders", { lastEventId: "0" })
    class OrderEvents extends QueueEventsHost {
      @OnQueueEvent("completed")
      onCompleted({ jobId, returnvalue }: { jobId: string; returnvalue: unknown }): void {
        results.set(jobId, returnvalue);
      }
    }

    @Module({
      imports: [
        BullModule.forRoot({ connection, defaultJobOptions: { attempts: 2, backoff: 10 } }),
        BullModule.registerQueue({ name: "orders" }),
        BullModule.registerFlowProducer({ name: "checkout" }),
      ],
      providers: [Orders, OrderProcessor, OrderEvents],
    })
    // oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
    class AppModule {}

    let provideEngine: (engine: Engine) => void;
    setDefaultBackendFactory(createBackendFactory(new Promise<Engine>((resolve) => (provideEngine = resolve))));
    const logger = { log: () => {}, warn: () => {}, error: (message: unknown) => void errors.push(message) };
    const app = await NestFactory.createApplicationContext(AppModule, { logger, abortOnError: false });
    const { queue, flows } = app.get(Orders);
    const adding = queue.add("flaky", { price: 5 });
    const engine = await Engine.open({ dataDir: "memory:" });
    let closing: Promise<void> | undefined;
    context.after(() => closing ?? app.close());
    context.after(() => engine.close());
    provideEngine!(engine);

    const flaky = await adding;
    const children = [1, 2].map((price) => ({ name: "item", queueName: "orders", data: { price } }));
    const { job: total } = await flows.add({ name: "total", queueName: "orders", data: { price: 10 }, children });
    await waitUntil("all jobs have completed", () => results.size === 4 && workerEvents.length === 5);
    assert.deepEqual([results.get(flaky.id!), results.get(total.id!)], [5, 13]);
    assert.deepEqual(workerEvents.toSorted(), [
      "flaky completed with 5",
      "flaky failed with declined",
      "item completed with 1",
      "item completed with 2",
      "total completed with 13",
    ]);

    await queue.add("slow", { price: 7 });
    await waitUntil("the slow job has started", () => finishSlowJob !== undefined);
    await (closing = app.close());
    assert.equal(workerEvents.at(-1), "slow completed with 7", "the shutdown waits for a running job");
    const { waiting, active, completed, failed } = await engine.queue("orders").getCounts();
    assert.deepEqual({ waiting, active, completed, failed }, { waiting: 0, active: 0, completed: 5, failed: 0 });
    assert.deepEqual(errors, []);
  },
);

interface BoardServer {
  getRouter(): express.Router;
}

test("Bull Board shows queues and jobs, and retries and removes them", { skip: skip || WITHOUT_BROWSER }, async (context) => {
  const bullmq = load("bullmq") as typeof import("bullmq");
  const { createBullBoard } = load("@bull-board/api") as { createBullBoard(this: void, options: object): void };
  const { BullMQAdapter } = load("@bull-board/api/bullMQAdapter") as { BullMQAdapter: new (queue: Queue) => object };
  const { ExpressAdapter } = load("@bull-board/express") as { ExpressAdapter: new () => BoardServer };
  const engine = await Engine.open({ dataDir: "memory:" });
  bullmq.setDefaultBackendFactory(createBackendFactory(engine));
  const [emails, reports] = [new bullmq.Queue("emails", { connection }), new bullmq.Queue("reports", { connection })];
  const worker = new bullmq.Worker("emails", null, { connection });
  const serverAdapter = new ExpressAdapter();
  createBullBoard({ queues: [emails, reports].map((queue) => new BullMQAdapter(queue)), serverAdapter });
  const server = express().use(serverAdapter.getRouter()).listen(0, "127.0.0.1");
  const [browser] = await Promise.all([launchBrowser(), once(server, "listening")]);
  context.after(async () => {
    await browser.close();
    server.close().closeAllConnections();
    await Promise.all([worker, emails, reports].map((each) => each.close()));
    await engine.close();
  });

  await emails.addBulk(["welcome", "invoice", "reminder"].map((name) => ({ name, data: { to: `${name}@example.com` } })));
  await (await worker.getNextJob("first")).moveToCompleted("sent", "first", false);
  const invoice = await worker.getNextJob("second");
  await invoice.log("connecting to the mail server");
  await invoice.moveToFailed(new Error("mailbox is full"), "second");
  const monthly = await reports.add("monthly", {}, { delay: 3_600_000 });

  const page = await browser.newPage({ locale: "en-US" });
  page.setDefaultTimeout(60_000);
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  // The page would load its fonts from the internet.
  await page.route(
    (url) => url.origin !== origin,
    (route) => route.abort(),
  );
  const problems: string[] = [];
  page.on("pageerror", (error) => problems.push(String(error)));
  page.on("response", (response) => response.status() >= 400 && problems.push(`${response.status()} ${response.url()}`));
  const tab = (state: string, count: number): Locator =>
    page.getByRole("link", { name: new RegExp(`^${state}\\s*${count}$`, "i") });
  // The buttons have no names. The first retries a failed job, and the last removes any.
  const buttons = page.locator('[class^="jobActions"] button');
  const confirm = async (button: Locator, question: string, label: string): Promise<void> => {
    await button.click();
    await page.getByText(question).waitFor();
    await page.getByRole("alertdialog").getByRole("button", { name: label }).click();
  };

  await page.goto(origin);
  await page.getByRole("link", { name: "reports" }).first().waitFor();
  await page.getByRole("link", { name: "emails" }).first().click();
  await tab("completed", 1).waitFor();
  await tab("waiting", 1).waitFor();
  await tab("failed", 1).click();
  await page.getByText("invoice", { exact: true }).waitFor();
  await page.locator(`a[href*="/queue/emails/${invoice.id}"]`).first().click();
  await page.getByText("mailbox is full").first().waitFor();
  if (D_ENGINE_TEST_SCREENSHOTS !== undefined)
    await page.screenshot({ path: path.join(D_ENGINE_TEST_SCREENSHOTS, "bull-board.png") });
  await page.getByText("Data", { exact: true }).click();
  await page.getByText("invoice@example.com").waitFor();
  await page.getByText("Logs", { exact: true }).click();
  await page.getByText("connecting to the mail server").waitFor();
  await confirm(buttons.first(), "retry this job?", "Confirm");
  await waitUntil("the failed job is waiting", () => invoice.isWaiting());

  await page.goto(`${origin}/queue/reports/${monthly.id}`);
  await confirm(buttons.last(), "clean this job?", "Clean");
  await waitUntil("the delayed job is removed", async () => (await monthly.getState()) === "unknown");
  await page.goto(`${origin}/queue/emails`);
  await tab("waiting", 2).waitFor();
  // The removed job's page may poll for it once more.
  assert.deepEqual(
    problems.filter((problem) => problem !== `404 ${origin}/api/queues/reports/${monthly.id}`),
    [],
  );
});
