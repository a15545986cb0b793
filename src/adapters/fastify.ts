/** d-engine/fastify: a plugin that ties a client to the lifecycle of a Fastify application. */
import type { FastifyInstance, FastifyPluginAsync } from "fastify";
import { invalidArgument } from "../errors.ts";
import type { Client } from "../client/client.ts";
import { checkClientHealth } from "./client-health.ts";

declare module "fastify" {
  interface FastifyInstance {
    /** The client that dEnginePlugin opened. */
    readonly engine: Client;
  }
}

export interface DEnginePluginOptions {
  /** Opens the client, with Engine.open() or connect(). The plugin closes it. */
  readonly open: () => Client | Promise<Client>;
  /** Adds a GET route at this path that responds with `{ ready, reasons }`, and with status 503 unless the client is ready. */
  readonly healthPath?: string | undefined;
}

async function register(app: FastifyInstance, { open, healthPath }: DEnginePluginOptions): Promise<void> {
  if (typeof open !== "function") throw invalidArgument("open", "must be a function, such as () => Engine.open(options)");
  // The close hook is added before opening completes, so that the client is closed even if it opens after Fastify's
  // `pluginTimeout`.
  const opening = Promise.resolve(open());
  app.addHook("onClose", async () => (await opening.catch(() => {}))?.close());
  const client = await opening;
  app.decorate("engine", client);
  if (healthPath === undefined) return;
  // Exempt probes from rate limiting, which could deny them and would itself fail during an outage.
  app.get(healthPath, { config: { rateLimit: false } }, async (_request, reply) => {
    const health = await checkClientHealth(client);
    return reply.code(health.ready ? 200 : 503).send(health);
  });
}

/**
 * Opens a client as `app.engine`. It is closed after the requests in flight have finished, and after
 * the `onClose` hooks of plugins that are registered later.
 *
 * @example
 * await app.register(dEnginePlugin, { open: () => Engine.open({ dataDir: "./data" }), healthPath: "/readyz" });
 */
export const dEnginePlugin: FastifyPluginAsync<DEnginePluginOptions> = Object.assign(register, {
  // The properties that fastify-plugin would set. They make the decoration visible outside the plugin, and let other plugins
  // depend on this one by name.
  [Symbol.for("skip-override")]: true,
  [Symbol.for("plugin-meta")]: { name: "d-engine" },
});
