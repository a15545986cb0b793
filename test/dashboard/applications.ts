/** Real applications that mount the dashboard under a path. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { Engine, type OpenOptions } from "d-engine";
import { createDashboardHandler, createDashboardPlugin, type DashboardOptions } from "d-engine/dashboard";
import express from "express";
import fastify, { type FastifyRequest } from "fastify";
import type { CleanupScope } from "../../src/server/test/wire.ts";

const PATH = "/ops/admin";

/** Resolves with the dashboard's URL. */
type StartApplication = (
  context: CleanupScope,
  engine: Engine,
  options: DashboardOptions<Pick<IncomingMessage, "headers">>,
) => Promise<string>;

export const APPLICATIONS: Readonly<Record<string, StartApplication>> = {
  Express: (context, engine, options) =>
    listen(context, express().use(express.json(), express.urlencoded()).use(PATH, createDashboardHandler(engine, options))),
  "node:http": (context, engine, options) => listen(context, createDashboardHandler(engine, options)),
  async Fastify(context, engine, options) {
    const app = fastify({ forceCloseConnections: true });
    context.after(() => app.close());
    await app.register(createDashboardPlugin<FastifyRequest>(engine, options), { prefix: PATH });
    return (await app.listen({ host: "127.0.0.1", port: 0 })) + PATH;
  },
};

export async function listen(context: CleanupScope, handler: RequestListener): Promise<string> {
  const server = createServer(handler).listen(0, "127.0.0.1");
  context.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}${PATH}`;
}

export async function openMemoryEngine(context: CleanupScope, options: OpenOptions = {}): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", ...options });
  context.after(() => engine.close());
  return engine;
}
