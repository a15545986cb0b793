/**
 * A process of release-data.interop.test.ts, which writes or checks the same state on any release.
 *
 *   node release-data-process.ts DIST-DIRECTORY OPTIONS
 *
 * OPTIONS are those of Engine.open, or with `endpoints` those of connect(), as JSON.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { pathToFileURL } from "node:url";
import pg from "pg";
import type * as Package from "../../src/index.ts";
import type * as PostgresPackage from "../../src/postgres.ts";
import { checkCoordinationState, writeCoordinationState } from "../fixtures/coordination-state.ts";
import { serveCommands, type CommonCommand } from "../support/process-cluster.ts";

export type DataCommand =
  | { readonly kind: "write" }
  | { readonly kind: "check"; readonly hasMachines: boolean }
  /** The first returns once its row is committed, and the second once that job has run. */
  | { readonly kind: "addToOutbox" | "drainOutbox"; readonly url: string }
  /** Writes enough for the state to be stored beside the log. */
  | { readonly kind: "fill" };

const [dist = "", text = ""] = process.argv.slice(2);
const load = (file: string): Promise<unknown> => import(pathToFileURL(path.join(dist, file)).href);
const { Engine, connect, defineMachine } = (await load("index.js")) as typeof Package;
const options = { ...(JSON.parse(text) as Package.EngineOptions | Package.ConnectOptions), timeoutMs: 60_000 };
const client = await serveCommands<Package.Client, DataCommand | CommonCommand>(
  () => ("endpoints" in options ? connect(options) : Engine.open(options)),
  execute,
);
const mail = client.queue<string>("mail");

async function write(): Promise<void> {
  await client.put("config", "first");
  await client.put("config", "second");
  await client.put("leased", "", { lease: await client.lease({ ttlMs: 3_600_000, keepAlive: false }) });
  await mail.add("welcome", { id: "job" });
  await writeCoordinationState(client, "real", defineMachine);
}

async function check(hasMachines: boolean): Promise<void> {
  const config = (await client.get("config"))!;
  assert.deepEqual([config.text(), config.version], ["second", 2]);
  assert.equal((await client.get("config", { revision: config.createRevision }))?.text(), "first");
  assert.equal((await client.leases.get((await client.get("leased"))!.lease!))?.ttlMs, 3_600_000);
  assert.equal((await mail.get("job"))?.data, "welcome");
  await checkCoordinationState(client, "real", { defineMachine: hasMachines ? defineMachine : undefined, isRestored: false });
}

async function useOutbox(url: string, isAdding: boolean): Promise<unknown> {
  const { openOutbox } = (await load("postgres.js")) as typeof PostgresPackage;
  const database = new pg.Pool({ connectionString: url });
  const outbox = await openOutbox(client, { database });
  const receipts = client.queue<string>("receipts");
  if (!isAdding) return await new Promise((resolve) => receipts.work(({ data }) => resolve(data)));
  const transaction = await database.connect();
  await transaction.query("BEGIN");
  await outbox.add(transaction, receipts, "order 17");
  // Without its relay, the row stays in the table.
  await outbox.close();
  await transaction.query("COMMIT");
  return transaction.release();
}

async function execute(command: DataCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "write":
      return await write();
    case "check":
      return await check(command.hasMachines);
    case "addToOutbox":
    case "drainOutbox":
      return await useOutbox(command.url, command.kind === "addToOutbox");
    case "fill":
      for (let megabytes = 0; megabytes < 24; megabytes++) await client.put("padding", new Uint8Array(1_000_000));
      return undefined;
    case "leader":
      return undefined;
    case "close":
      return await client.close();
  }
}
