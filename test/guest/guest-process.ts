/** Prints how this process differs from its start: with every feature open, during a stop, and after it. */
import { writeSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { DiscoveryModule, NestFactory } from "@nestjs/core";
import "zod";
import { until } from "../../src/host/test/until.ts";
import { compareSnapshots, takeSnapshot } from "./process-snapshot.ts";

const PEERS = [
  ...["bullmq", "pg", "postgres", "kysely", "drizzle-orm/node-postgres/session", "drizzle-orm/postgres-js/session"],
  ...["express", "express-session", "express-rate-limit", "fastify", "@fastify/session", "@fastify/rate-limit"],
  ...["@nestjs/common", "@nestjs/core", "@nestjs/throttler", "node-cron", "rate-limiter-flexible"],
  ...["socket.io", "socket.io-adapter", "@opentelemetry/api"],
  ...["node:events", "node:fs", "node:http", "node:net", "node:tls", "node:dns", "node:timers", "node:worker_threads"],
];

const [database, stopsBy] = process.argv.slice(2) as [string, "application" | "handleSignals"];
const require = createRequire(import.meta.url);
const modules: Record<string, object> = {};
// A package may have a copy for each module system.
for (const name of PEERS)
  Object.assign(modules, { [`import ${name}`]: (await import(name)) as object, [name]: require(name) as object });

// Nest marks its own classes on their first use, and importing Zod adds globals.
await NestFactory.createApplicationContext(DiscoveryModule, { logger: false });

const report = (phase: string): void =>
  void writeSync(1, `${phase} ${JSON.stringify(compareSnapshots(before, takeSnapshot(modules)))}\n`);
process.on("exit", () => report("exiting"));
if (stopsBy === "application") process.on("SIGTERM", () => void stop());
const before = takeSnapshot(modules);

const { openEveryFeature } = await import("./every-feature.ts");
report("imported");
const resources = await openEveryFeature(database);
report("open");

async function stop(): Promise<void> {
  report("signaled");
  for (const resource of resources) await resource.close();
  // The thread that hashes passwords ends once it has been idle for ten seconds.
  await until(() => process.stdout.listenerCount("unpipe") === 0 || sleep(250, false));
}
