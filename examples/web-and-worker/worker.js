import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "bullmq";
import { connection, openCache } from "./stores.js";

const HOUR_MS = 3_600_000;

const log = (text) => console.log(new Date().toISOString(), text);
const cache = await openCache();
cache.on("error", (error) => console.error(error));

async function writeReport(job) {
  log(`started ${job.id}`);
  await sleep(job.data.seconds * 1_000); // Your work goes here.
  const report = `report ${job.id}`;
  await cache.set(job.id, report, HOUR_MS);
  log(`finished ${job.id}`);
  return report;
}

const worker = new Worker("reports", writeReport, {
  connection,
  concurrency: 10,
  removeOnComplete: { count: 10_000 },
});
worker.on("ready", () => log("waiting for jobs"));
worker.on("error", (error) => console.error(error));

async function stop() {
  await worker.close(); // Waits for the running jobs, however long they take.
  process.exit(0);
}

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.on(signal, () => void stop());
}
