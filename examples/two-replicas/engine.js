// D_ENGINE_* variables configure the engine. Without any, it runs alone.
import { Engine } from "d-engine";

// With discovery, this resolves once the replica can serve.
export const engine = await Engine.open({
  handleSignals: true,
  log: (record) => console.log(JSON.stringify(record)),
});

export const orders = engine.queue("orders");
// Permanent records belong in your database.
export const ORDER_TTL_MS = 86_400_000;
