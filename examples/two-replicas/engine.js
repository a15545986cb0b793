// D_ENGINE_* variables configure the engine. Without any, it runs alone.
import { Engine } from "d-engine";

const { DATABASE_URL: url } = process.env;

// With discovery, this resolves once the replica can serve.
export const engine = await Engine.open({
  // The replicas meet in the database, unless these variables name a bucket.
  env: { D_ENGINE_DISCOVERY: url, D_ENGINE_BACKUP_URL: url, ...process.env },
  handleSignals: true,
  log: (record) => console.log(JSON.stringify(record)),
});

export const orders = engine.queue("orders");
// Permanent records belong in your database.
export const ORDER_TTL_MS = 86_400_000;
