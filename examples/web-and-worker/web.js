import { Queue } from "bullmq";
import express from "express";
import { connection, openCache } from "./stores.js";

const reports = new Queue("reports", { connection });
const cache = await openCache();
cache.on("error", (error) => console.error(error));
const app = express();

app.post("/reports", async (req, res) => {
  const seconds = Number(req.query.seconds ?? 1);
  const job = await reports.add("report", { seconds });
  res.status(202).json({ id: job.id });
});

app.get("/reports/:id", async (req, res) => {
  const cached = await cache.get(req.params.id);
  if (cached) return res.json({ state: "completed", report: cached });

  // A cache may forget an entry, so the job has the last word.
  const state = await reports.getJobState(req.params.id);
  const job = await reports.getJob(req.params.id);
  if (!job) return res.status(404).json({ state: "unknown" });
  res.json({ state, report: job.returnvalue, error: job.failedReason });
});

const server = app.listen(process.env.PORT ?? 8080, (error) => {
  if (error) throw error;
  console.log(`listening on port ${server.address().port}`);
});

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.on(signal, () => server.close(() => process.exit(0)));
}
