// Runs once per deployment, whether or not the other processes are running.
import { Queue } from "bullmq";
import { connection, openCache } from "./stores.js";

const reports = new Queue("reports", { connection });
const cache = await openCache();

await cache.clear();
const job = await reports.add("report", { seconds: 0 });
console.log(`cleared the cache, and added job ${job.id}`);

await reports.close();
await cache.disconnect();
