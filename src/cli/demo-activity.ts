/** The workload of `dev --demo`: each member acts as one replica of a small online shop, through the public API. */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { Engine } from "../index.ts";

const TENANTS = ["acme", "bluebird", "copperleaf", "driftwood", "evergreen", "foxglove"];
const PRODUCTS = ["kettle", "lamp", "mug", "notebook", "pillow", "rug", "teapot", "vase"];
const OPERATORS = ["ann", "ravi", "deploy-bot"];
/** Keeps the store small, however long the demo runs. */
const QUEUE_OPTIONS = {
  maxBacklog: 1_000,
  keepCompleted: { maxCount: 200 },
  keepFailed: { maxCount: 100 },
  defaults: { maxAttempts: 2 },
};

const between = (min: number, max: number): number => Math.round(min + Math.random() * (max - min));
const pick = (items: readonly string[]): string => items[Math.floor(Math.random() * items.length)]!;

/** Writes the initial keys. Some have several versions by different authors. */
export async function seedDemo(engine: Engine): Promise<void> {
  await engine.auth.addRole({ name: "operators", permissions: [{ access: "readwrite", target: { all: true } }] });
  for (const name of OPERATORS) await engine.auth.addUser({ name, roles: ["operators"] });
  const documents: (readonly [string, object])[] = [
    ["config/database", { host: "db.internal", port: 5432, pool: { min: 2, max: 20 }, replicas: ["db-2.internal"] }],
    ...["gift-cards", "new-search", "one-click"].map((flag) => [`flags/${flag}`, { enabled: true, percent: 10 }] as const),
    ...TENANTS.map(
      (tenant) => [`tenants/${tenant}/settings`, { plan: pick(["free", "team"]), database: `db.internal/${tenant}` }] as const,
    ),
    ...TENANTS.flatMap((tenant) =>
      PRODUCTS.map(
        (product) => [`tenants/${tenant}/prices/${product}`, { cents: between(5, 90) * 100, currency: "EUR" }] as const,
      ),
    ),
  ];
  await Promise.all(documents.map(([key, value]) => engine.put(key, JSON.stringify(value))));
  await engine.put("config/gateway.yaml", "listen: 8443\nroutes:\n  - path: /api\n    service: shop\n    retries: 2\n");
  for (const [at, name] of OPERATORS.entries()) {
    const payments = { providers: ["card", "invoice", "wallet"].slice(0, at + 1), timeoutMs: 2_000 * (at + 1) };
    await engine
      .as(name)
      .put("config/checkout", JSON.stringify({ currency: "EUR", guestCheckout: true, payments, maxItems: 50 }));
  }
  await engine.queue("emails", QUEUE_OPTIONS).addBulk(
    ["closed", "full", "closed", "slow", "closed"].map((domain, at) => ({
      id: `receipt-${1_001 + at}`,
      name: "send-receipt",
      data: { template: "receipt", to: `orders@${domain}.example` },
      group: TENANTS[at],
    })),
  );
  const exports = engine.queue("exports", { ...QUEUE_OPTIONS, groupConcurrency: 1 });
  await exports.add({ pages: 600 }, { id: "yearly-orders" });
  await exports.configureGroup("acme", { concurrency: 2, rateLimit: { max: 10, windowMs: 60_000 } });
  await exports.pauseGroup("foxglove", { forMs: 600_000 });
  await exports.upsertSchedule("stock-levels", { everyMs: 30_000 }, { pages: 5 });
  for (const group of TENANTS.slice(0, 3))
    await exports.upsertSchedule(`weekly-${group}`, "0 9 * * 1", { pages: 40 }, { group, timeZone: "Europe/Berlin" });
  await engine
    .queue("reminders", QUEUE_OPTIONS)
    .addBulk(TENANTS.map((tenant) => ({ data: { tenant }, delayMs: between(1, 24) * 3_600_000 })));
}

/** Runs until `signal` aborts and the engine is closed. */
export function startDemoReplica(engine: Engine, signal: AbortSignal): void {
  // Writes that wait for the first election would dominate the latency chart. A member that is stopped first runs nothing.
  void engine.waitReady({ signal, timeoutMs: Infinity }).then(
    () => runReplica(engine, signal),
    () => {},
  );
}

function runReplica(engine: Engine, signal: AbortSignal): void {
  const owner = `shop-${engine.name}`;
  // Errors are part of the demo, as are outages when the user stops members. The dashboard shows both.
  const onError = (): void => {};
  const work = (minMs: number, maxMs: number, held: { readonly signal: AbortSignal }): Promise<void> =>
    sleep(between(minMs, maxMs), undefined, { signal: held.signal, ref: false });
  const repeat = async (pauseMs: number, step: () => Promise<unknown>): Promise<void> => {
    while (!signal.aborted) {
      await step().catch(onError);
      // Traffic rises and falls, so that the charts have a shape.
      await sleep(pauseMs * (1.2 + 0.5 * Math.sin(Date.now() / 17_000) + 0.2 * Math.sin(Date.now() / 4_100)), undefined, {
        ref: false,
      });
    }
  };

  const emails = engine.queue<{ template: string; to: string }>("emails", QUEUE_OPTIONS);
  emails.work({ onError, concurrency: 2 }, async ({ data: { to }, attempt }, run) => {
    await work(200, 1_500, run);
    if (to.endsWith("closed.example")) throw new Error(`SMTP 550: mailbox ${to} is unavailable`);
    if (to.endsWith("full.example")) throw new RangeError(`message ${randomUUID()} exceeds the quota by ${between(1, 900)} KiB`);
    if (to.endsWith("slow.example") || (attempt === 1 && Math.random() < 0.1))
      throw new Error("delivery failed", { cause: new Error(`connect ETIMEDOUT 192.0.2.${between(1, 254)}:587`) });
    return { messageId: randomUUID() };
  });
  const exports = engine.queue<{ pages: number }>("exports", QUEUE_OPTIONS);
  exports.work({ onError, concurrency: 2 }, async ({ id, data: { pages } }, run) => {
    for (let done = 0; done < pages; done++) {
      await run.setProgress({ done, total: pages });
      await work(500, 1_000, run);
    }
    await run.setProgress({ done: pages, total: pages });
    return { file: `${id}.csv`, rows: 500 * pages };
  });
  const searchIndex = engine.queue("search-index", QUEUE_OPTIONS);
  searchIndex.work({ onError }, (_job, run) => work(50, 300, run));
  const thumbnails = engine.queue("thumbnails", QUEUE_OPTIONS);
  thumbnails.work({ onError }, (_job, attempt) => work(1_000, 3_000, attempt));

  const task = { owner, onError };
  engine.singleton("tasks/outbox", task, (run) => once(run.signal, "abort"));
  engine.schedule("tasks/nightly-report", "0 3 * * *", task, (run) => work(2_000, 4_000, run));
  engine.schedule("tasks/expire-carts", { everyMs: 5_000 }, task, (run) => work(50, 400, run));
  engine.schedule("tasks/exchange-rates", { everyMs: 10_000 }, task, async (run) => {
    await work(300, 1_200, run);
    if (run.scheduledAt.getUTCSeconds() % 30 < 10) throw new Error("rates.example responded with status 503");
    await engine.put("config/rates", JSON.stringify({ USD: between(1_080, 1_100) / 1_000, GBP: between(850, 870) / 1_000 }));
  });

  const waiting = { owner, signal, timeoutMs: Infinity };
  engine.register(`services/shop/${owner}`, JSON.stringify({ url: `http://${owner}.internal:3000` })).catch(onError);
  void repeat(1_000, () => engine.withLock("locks/invoices", waiting, (lock) => work(20_000, 60_000, lock)));
  void repeat(1_000, () =>
    engine.semaphore("exports", { permits: 2 }).withPermit(waiting, (permit) => work(10_000, 30_000, permit)),
  );
  void repeat(1_000, async () => {
    const leadership = await engine.election("elections/billing").campaign(waiting);
    await once(leadership.signal, "abort");
    await leadership.resign();
  });
  void repeat(200, async () => {
    await Promise.all(["config/checkout", "flags/one-click", `tenants/${pick(TENANTS)}/settings`].map((key) => engine.get(key)));
    await engine.increment(`stats/views/${pick(PRODUCTS)}`);
  });
  void repeat(3_000, async () => {
    await engine.put(`carts/${between(1_000, 9_999)}`, JSON.stringify({ items: [pick(PRODUCTS)] }), { ttlMs: 20_000 });
    const group = pick(TENANTS);
    const product = pick(PRODUCTS);
    const domain = Math.random() < 0.1 ? pick(["closed", "closed", "full", "slow"]) : group;
    await emails.add({ template: "receipt", to: `orders@${domain}.example` }, { group });
    await searchIndex.add({ product, stock: between(0, 99) }, { debounce: { key: product, delayMs: 8_000 } });
  });
  void repeat(10_000, async () => {
    const { id } = await exports.add({ pages: between(10, 30) }, { group: pick(TENANTS) });
    await work(1_000, 4_000, { signal });
    if (Math.random() < 0.3) await exports.cancel(id);
  });
  void repeat(20_000, () => thumbnails.addBulk(PRODUCTS.map((product) => ({ data: { image: `${product}.jpg`, width: 320 } }))));
  void repeat(60_000, () =>
    engine.as(pick(OPERATORS)).put("flags/new-search", JSON.stringify({ enabled: true, percent: 5 * between(2, 20) })),
  );
}
