/**
 * Like test/support/contender-process.ts, with a lock of redlock and a job of BullMQ. Both have their defaults,
 * and the lock our TTL.
 */
import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";
import { recordEvent, type ContenderCommand, type ContenderOptions } from "../../test/support/contenders.ts";
import { serveCommands } from "../../test/support/process-cluster.ts";
import { loadLibrary } from "../harness/postgres.ts";

interface Redlock {
  using(resources: readonly string[], durationMs: number, work: () => Promise<unknown>): Promise<unknown>;
}

const [json, journal, name] = process.argv.slice(2) as [string, string, string];
const connection = { host: "127.0.0.1", port: (JSON.parse(json) as ContenderOptions).redisPort! };
const library = loadLibrary("redlock") as { default: new (clients: readonly Redis[], settings: object) => Redlock };
const record = (event: string): void => recordEvent(journal, name, event);
const hold = (work: string): Promise<never> => new Promise(() => record(work));

await serveCommands<void, ContenderCommand>(
  async () => record("open"),
  async ({ kind }) => {
    if (kind === "addJob") await new Queue("jobs", { connection }).add("job", "");
    if (kind === "compete") {
      void new library.default([new Redis(connection)], { retryCount: -1 }).using(["lock"], 10_000, () => hold("lock"));
      await new Worker("jobs", () => hold("job"), { connection }).waitUntilReady();
    }
    if (kind !== "end") return;
    record("ending");
    setTimeout(() => process.exit(1));
  },
);
