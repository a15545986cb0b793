/** A replica with an embedded engine and both applications of session-applications.ts. */
import { EventEmitter, once } from "node:events";
import { RedisStore } from "connect-redis";
import { createClient } from "redis";
import { Engine, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import { createFastifySessionStore } from "d-engine/fastify-session";
import { serveCommands, tell } from "../support/process-cluster.ts";
import { startExpress, startFastify } from "./session-applications.ts";

export type ReplicaCommand =
  | { readonly kind: "listen" | "resume" | "isLeader" }
  | { readonly kind: "listenWithRedis"; readonly port: number }
  | { readonly kind: "logOut"; readonly user: string };

const events = new EventEmitter();

async function pause(): Promise<void> {
  tell("paused");
  await once(events, "resume");
}

const engine: Engine = await serveCommands<Engine, ReplicaCommand>(
  () => Engine.open(JSON.parse(process.argv[2]!) as EngineOptions),
  async (command) => {
    const { kind } = command;
    if (kind === "close") return await engine.close();
    if (kind === "leader") return await engine.waitReady();
    if (kind === "isLeader") return engine.isLeader();
    if (kind === "resume") return events.emit("resume");
    if (command.kind === "listenWithRedis") {
      const client = await createClient({ socket: { host: "127.0.0.1", port: command.port } })
        .on("error", () => {})
        .connect();
      return (await startExpress(new RedisStore({ client }), pause)).url;
    }
    const userOf = (session: object): string | undefined => (session as { user?: string }).user;
    const stores = [
      createExpressSessionStore(engine, { userOf }),
      createFastifySessionStore(engine, { name: "fastify", userOf }),
    ] as const;
    if (command.kind === "logOut") return await Promise.all(stores.map((store) => store.destroyByUser(command.user)));
    const express = await startExpress(stores[0], pause);
    const fastify = await startFastify(stores[1], pause);
    return { express: express.url, fastify: fastify.url };
  },
);
