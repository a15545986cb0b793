// Every replica runs this file, and each job runs on one of them.
// As a program of its own, it is a worker without an HTTP server.
import { setTimeout as sleep } from "node:timers/promises";
import { engine, orders, ORDER_TTL_MS } from "./engine.js";

orders.work({ concurrency: 10 }, async (job, { signal, stage }) => {
  // Stands in for a call to a warehouse, with job.id as its idempotency key.
  await sleep(200, undefined, { signal });
  const { id, ...order } = job.data;
  const value = JSON.stringify({ ...order, shippedBy: engine.name });
  // Commits together with the job's completion.
  stage({ success: [{ put: `orders/${id}`, value, ttlMs: ORDER_TTL_MS }] });
});

engine.schedule("tasks/report", "* * * * *", async () => {
  const { completed } = await orders.getCounts();
  console.log(`${completed} orders were shipped recently`);
});
