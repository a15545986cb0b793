/** Imports from Redis, and prints the number of jobs. It can kill itself halfway. */
import { writeSync } from "node:fs";
import { Engine } from "d-engine";
import { importFromRedis } from "d-engine/bullmq";

const [dataDir, port, killAfterJobs] = process.argv.slice(2);
const { jobs } = await importFromRedis(Engine.open({ dataDir, timeoutMs: 30_000 }), {
  connection: { port: Number(port) },
  onProgress: ({ phase, doneJobs }) => {
    if (phase === "importing" && doneJobs >= Number(killAfterJobs)) process.kill(process.pid, "SIGKILL");
  },
});
writeSync(1, String(jobs));
