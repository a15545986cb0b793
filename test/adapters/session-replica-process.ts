/** A replica with an embedded engine and both applications of session-applications.ts. */
import { EventEmitter, once } from "node:events";
import { Engine, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import { createFastifySessionStore } from "d-engine/fastify-session";
import { serveCommands, tell } from "../support/process-cluster.ts";
import { startExpress, startFastify } from "./session-applications.ts";

export type ReplicaCommand = { readonly kind: "listen" | "resume" | "isLeader" };

const events = new EventEmitter();

async function pause(): Promise<void> {
  tell("paused");
  await once(events, "resume");
}

const engine: Engine = await serveCommands<Engine, ReplicaCommand>(
  () => Engine.open(JSON.parse(process.argv[2]!) as EngineOptions),
  async ({ kind }) => {
    if (kind === "close") return await engine.close();
    if (kind === "leader") return await engine.waitReady();
    if (kind === "isLeader") return engine.isLeader();
    if (kind === "resume") return events.emit("resume");
    const express = await startExpress(createExpressSessionStore(engine), pause);
    const fastify = await startFastify(createFastifySessionStore(engine, { name: "fastify" }), pause);
    return { express: express.url, fastify: fastify.url };
  },
);
