/**
 * A replica that commits orders with their jobs, relays them, and counts each job's completion in the key `runs/ORDER`.
 *
 *   DATABASE_URL=URL node outbox-process.ts ENGINE_OPTIONS
 */
import { Engine, type EngineOptions } from "d-engine";
import { openOutbox } from "d-engine/postgres";
import pg from "pg";
import { serveCommands, type CommonCommand } from "./process-cluster.ts";

export type OutboxCommand =
  | { readonly kind: "order"; readonly order: number; readonly group: string; readonly commits: boolean }
  | { readonly kind: "isRelay" | "isDrained" | "runs" };

/** The order, the number of its completions, and the revision of the last. */
export type OrderRuns = readonly [order: number, count: number, revision: number];

const ignore = (): void => {};
const pool = new pg.Pool({ connectionString: process.env["DATABASE_URL"] }).on("error", ignore);
pool.on("connect", (client) => client.on("error", ignore));
const engine = await Engine.open(JSON.parse(process.argv[2]!) as EngineOptions);
const outbox = await openOutbox(engine, { database: pool, onError: ignore });
// Only a receipt can prevent a second job, because a completed one is removed at once.
const queue = engine.queue<number>("orders", {
  keepCompleted: { maxCount: 0 },
  groupConcurrency: 1,
  defaults: { maxStalls: 1_000 },
});
queue.work({ concurrency: 32, onError: ignore }, ({ data }, { stage }) => stage({ success: [{ increment: `runs/${data}` }] }));

/** Idempotent, so that it can be repeated after an unknown outcome. */
async function placeOrder({ order, group, commits }: OutboxCommand & { readonly kind: "order" }): Promise<void> {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    const { rowCount } = await client.query("INSERT INTO orders VALUES ($1) ON CONFLICT DO NOTHING", [order]);
    if (rowCount === 1) await outbox.add(client, queue, order, { group });
    await client.query(commits ? "COMMIT" : "ROLLBACK");
    client.release();
  } catch (error) {
    client.release(true);
    throw error;
  }
}

async function handle(command: OutboxCommand | CommonCommand): Promise<unknown> {
  if (command.kind === "order") return await placeOrder(command);
  if (command.kind === "isRelay") return outbox.state === "running";
  if (command.kind === "isDrained") {
    const { rows } = await outbox.getBacklog();
    const { waiting, delayed, active } = await queue.getCounts();
    return rows + waiting + delayed + active === 0;
  }
  const runs: OrderRuns[] = [];
  for await (const kv of engine.scan({ prefix: "runs/" }))
    runs.push([Number(kv.key.slice("runs/".length)), Number(kv.text()), kv.modRevision]);
  return runs;
}

await serveCommands(async () => engine, handle);
