/** NestJS applications with the module, @nestjs/terminus and @nestjs/throttler. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { test, type TestContext } from "node:test";
import {
  Controller,
  Get,
  Inject,
  Injectable,
  Module,
  Post,
  Scope,
  type INestApplication,
  type ModuleMetadata,
} from "@nestjs/common";
import { APP_GUARD, NestFactory, REQUEST } from "@nestjs/core";
import { HealthCheckService, TerminusModule } from "@nestjs/terminus";
import { Throttle, ThrottlerGuard, ThrottlerModule } from "@nestjs/throttler";
import type { Client, LockContext, Queue, QueueJob, QueueJobContext, ScheduleContext } from "d-engine";
import {
  ClusterCron,
  ClusterSingleton,
  D_ENGINE,
  DEngineHealth,
  DEngineModule,
  InjectEngine,
  InjectEngineQueue,
  QueueProcessor,
} from "d-engine/nestjs";
import { createThrottlerStorage } from "d-engine/nestjs-throttler";
import { z } from "zod";
import {
  assertDeniedByReads,
  assertRetryAfter,
  countAllowed,
  HOUR_MS,
  openReplicas,
  request,
  statuses,
  TEST_TIMEOUT,
  waitUntil,
} from "./replicas.ts";

async function start(context: TestContext, metadata: ModuleMetadata, errors: unknown[] = []): Promise<INestApplication> {
  @Module(metadata)
  // oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
  class AppModule {}
  const logger = { log: () => {}, warn: () => {}, error: (message: unknown) => void errors.push(message) };
  const app = await NestFactory.create(AppModule, { logger, abortOnError: false, forceCloseConnections: true });
  context.after(() => app.close());
  await app.listen(0, "127.0.0.1");
  return app;
}

@Injectable()
class Jobs {
  readonly ticks: number[] = [];
  isRelay = false;
  hasRelayStopped = false;
  isSlowJobRunning = false;
  readonly #client: Client;

  constructor(@InjectEngine() client: Client) {
    this.#client = client;
  }

  @ClusterCron("jobs/tick", { everyMs: 50 })
  tick({ scheduledAt }: ScheduleContext): void {
    this.ticks.push(scheduledAt.getTime());
  }

  @ClusterSingleton("jobs/relay")
  async relay({ signal }: LockContext): Promise<void> {
    this.isRelay = true;
    await once(signal, "abort");
    this.isRelay = false;
    this.hasRelayStopped = true;
  }

  @QueueProcessor("mail", { concurrency: 2 })
  async send({ data }: QueueJob<string>, { stage }: QueueJobContext): Promise<string> {
    if (data === "bad") throw new Error("no mailbox");
    if (data === "slow") {
      this.isSlowJobRunning = true;
      await waitUntil(() => this.hasRelayStopped);
    }
    stage({ success: [{ increment: "sent" }] });
    return data;
  }

  async onApplicationShutdown(): Promise<void> {
    if (this.isSlowJobRunning) await this.#client.put("sent-at-shutdown", (await this.#client.get("sent"))!.value);
    this.isSlowJobRunning = false;
  }
}

@Controller()
class MailController {
  @InjectEngineQueue("mail") readonly mail!: Queue<string>;
  @Inject(HealthCheckService) readonly checks!: HealthCheckService;
  @Inject(DEngineHealth) readonly health!: DEngineHealth;

  @Post("mail")
  async add(): Promise<unknown> {
    return this.mail.waitForResult((await this.mail.add("hello")).id);
  }

  @Get("readyz")
  ready(): Promise<unknown> {
    return this.checks.check([() => this.health.check()]);
  }
}

test(
  "two NestJS replicas share their jobs, hand them over on shutdown, and report their health",
  TEST_TIMEOUT,
  async (context) => {
    const { engine, clients } = await openReplicas(context);
    const errors: unknown[] = [];
    const startReplica = (client: Client): Promise<INestApplication> => {
      // oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
      const config = { module: class Config {}, providers: [{ provide: "client", useValue: { client } }], exports: ["client"] };
      const dEngine = DEngineModule.forRoot({
        imports: [config],
        inject: ["client"],
        open: (injected: { client: Client }) => injected.client,
        queues: { mail: { schema: z.string() } },
      });
      const providers = [Jobs, { provide: "alias", useExisting: Jobs }];
      return start(context, { imports: [dEngine, TerminusModule], controllers: [MailController], providers }, errors);
    };
    const first = await startReplica(clients[1]);
    const firstJobs = first.get(Jobs);
    const mail = engine.queue("mail");
    await mail.add("slow");
    await waitUntil(() => firstJobs.isRelay && firstJobs.isSlowJobRunning && firstJobs.ticks.length > 0);

    const second = await startReplica(engine);
    const secondJobs = second.get(Jobs);
    const urls = [await first.getUrl(), await second.getUrl()];
    await waitUntil(async () => (await mail.getCounts()).workers === 2);
    for (const url of urls) {
      assert.equal((await request(`${url}/mail`, { method: "POST" })).text, "hello");
      await waitUntil(async () => (await request(`${url}/readyz`)).text.includes('"d-engine":{"status":"up"'));
    }
    await assert.rejects(mail.waitForResult((await mail.add("bad", { maxAttempts: 1 })).id), { code: "REJECTED" });
    await waitUntil(() => errors.some((error) => /^Jobs\.send: job .* of queue mail failed: no mailbox$/.test(String(error))));
    assert.ok(!(firstJobs.isRelay && secondJobs.isRelay));
    assert.equal((await mail.getCounts()).workers, 2);

    await first.close();
    assert.equal((await engine.get("sent-at-shutdown"))?.text(), "3", "the running job finishes before the client closes");
    await assert.rejects(clients[1].get("sent"), { code: "CLOSED" });
    await waitUntil(() => secondJobs.isRelay && secondJobs.ticks.length > 1);
    const ticks = [...firstJobs.ticks, ...secondJobs.ticks];
    assert.equal(new Set(ticks).size, ticks.length);

    await engine.close();
    assert.equal((await request(`${urls[1]}/readyz`)).status, 503);
  },
);

test("a NestJS job that could never run fails the start", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  const imports = [DEngineModule.forRoot({ open: () => engine.namespace("app/") })];
  await assert.rejects(start(context, { imports, providers: [Jobs] }), /Jobs\.send.*unknown queue "mail"/);
});

/** Replaces the method without copying its metadata, as the decorators of many tracing libraries do. */
function Wrapped(_target: object, _name: string, descriptor: PropertyDescriptor): void {
  const method = descriptor.value as (...args: unknown[]) => Promise<unknown>;
  descriptor.value = async function (this: unknown, ...args: unknown[]) {
    return ["wrapped", await method.apply(this, args)];
  };
}

test("NestJS runs work only between the last bootstrap hook and the first destroy hook", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  const events: string[] = [];
  @Injectable()
  class Tenants {
    @InjectEngine() readonly client!: Client;

    async onApplicationBootstrap(): Promise<void> {
      this.client.singleton("relay", async ({ signal }) => {
        events.push("run");
        await once(signal, "abort");
        await sleep(20);
        events.push("stopped");
      });
      await sleep(300);
      events.push("loaded");
    }

    @Wrapped
    @QueueProcessor("mail")
    send(): string {
      events.push("run");
      return "sent";
    }

    onModuleDestroy(): void {
      events.push("destroyed");
    }
  }
  const mail = engine.namespace("app/").queue("mail");
  const { id } = await mail.add(null);
  const startReplica = (backgroundWork: boolean): Promise<INestApplication> => {
    const imports = [DEngineModule.forRoot({ open: () => engine.namespace("app/"), queues: { mail: {} }, backgroundWork })];
    return start(context, { imports, providers: [Tenants] });
  };
  const producer = await startReplica(false);
  await sleep(200);
  await producer.close();
  assert.deepEqual(events.splice(0), ["loaded", "destroyed"]);

  const app = await startReplica(true);
  assert.deepEqual(await mail.waitForResult(id), ["wrapped", "sent"]);
  await waitUntil(() => events.length === 3);
  await app.close();
  assert.deepEqual(events, ["loaded", "run", "run", "stopped", "destroyed"]);
});

test("a request-scoped or transient NestJS processor gets an instance for each job", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  class Processor {
    runs = 0;
    request?: QueueJob;

    @QueueProcessor("mail")
    send(): unknown {
      return [++this.runs, this.request?.id ?? "none"];
    }
  }
  @Injectable({ scope: Scope.TRANSIENT })
  class Transient extends Processor {}
  @Injectable()
  class PerRequest extends Processor {
    constructor(@Inject(REQUEST) request: QueueJob) {
      super();
      this.request = request;
    }
  }
  for (const provider of [Transient, PerRequest]) {
    const client = engine.namespace(`${provider.name}/`);
    await start(context, {
      imports: [DEngineModule.forRoot({ open: () => client, queues: { mail: {} } })],
      providers: [provider],
    });
    for (const id of ["a", "b"]) {
      await client.queue("mail").add(null, { id });
      assert.deepEqual(await client.queue("mail").waitForResult(id, { timeoutMs: 30_000 }), [
        1,
        provider === Transient ? "none" : id,
      ]);
    }
  }
});

@Controller()
class ThrottledController {
  @Get("plain")
  plain(): void {}

  @Get("blocking")
  @Throttle({ default: { limit: 1, blockDuration: 2 * HOUR_MS } })
  blocking(): void {}

  @Get("unblocked")
  @Throttle({ default: { limit: 1, blockDuration: 0 } })
  unblocked(): void {}

  @Get("brief")
  @Throttle({ default: { limit: 1, blockDuration: 300 } })
  brief(): void {}
}

/** @guarantee rate-limits */
test("two replicas share the limits of @nestjs/throttler", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  const useFactory = (client: Client) => ({ throttlers: [{ limit: 10, ttl: HOUR_MS }], storage: createThrottlerStorage(client) });
  const urls: string[] = [];
  for (const client of clients) {
    const app = await start(context, {
      imports: [DEngineModule.forRoot({ open: () => client }), ThrottlerModule.forRootAsync({ inject: [D_ENGINE], useFactory })],
      controllers: [ThrottledController],
      providers: [{ provide: APP_GUARD, useClass: ThrottlerGuard }],
    });
    urls.push(await app.getUrl());
  }
  assert.equal((await request(`${urls[0]}/plain`)).headers.get("x-ratelimit-remaining"), "9");
  assert.equal(await countAllowed(urls, "/plain", 30), 9);
  await assertDeniedByReads(engine, urls, "/plain");
  for (const [path, waitMs] of [
    ["/blocking", 2 * HOUR_MS],
    ["/unblocked", HOUR_MS],
  ] as const) {
    assert.deepEqual(await statuses(urls, path, 2), [200, 429]);
    assertRetryAfter((await request(urls[0] + path)).headers, waitMs);
  }
  assert.deepEqual(await statuses(urls, "/brief", 2), [200, 429]);
  await waitUntil(async () => (await request(`${urls[0]}/brief`)).status === 200);
});
