// Every replica runs this file, and each job runs on one of them.
// As a program of its own, it is a worker without an HTTP server.
import { setTimeout as sleep } from "node:timers/promises";
import { engine, orders } from "./engine.js";

orders.work({ concurrency: 10 }, async (job, { signal }) => {
  // Stands in for a call to a warehouse, with job.id as its idempotency key.
  await sleep(200, undefined, { signal });
  return { shippedBy: engine.name, item: job.data.item };
});

engine.schedule("tasks/report", "* * * * *", async () => {
  const { completed } = await orders.counts();
  console.log(`${completed} orders were shipped recently`);
});
