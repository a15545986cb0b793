/** d-engine/fastify: a plugin that ties a client to the lifecycle of a Fastify application. */
import type { FastifyInstance, FastifyPluginAsync } from "fastify";
import type { Client } from "../client/client.ts";
import { checkWorkSettings, closeWithFramework, holdApplicationWork, type WorkSettings } from "./work-settings.ts";
import { workControlOf } from "../client/work-control.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { checkClientHealth } from "./client-health.ts";
import { sweepIdleConnections } from "../host/network/idle-connections.ts";
import { raceTimer } from "../host/time/clock.ts";

/** The part of Fastify's `pluginTimeout` for which the preClose hook waits for background work. */
const PRE_CLOSE_TIMEOUT_SHARE = 0.9;

declare module "fastify" {
  interface FastifyInstance {
    /** The client that dEnginePlugin opened or was given. */
    readonly engine: Client;
  }
}

export interface DEnginePluginOptions extends WorkSettings {
  /** Opens the client, with Engine.open() or connect(). The plugin closes it. */
  readonly open?: (() => Client | Promise<Client>) | undefined;
  /** Adds a GET route at this path that responds with `{ ready, reasons }`, and with status 503 unless the client is ready. */
  readonly healthPath?: string | undefined;
}

async function register(app: FastifyInstance, options: DEnginePluginOptions): Promise<void> {
  const { open, healthPath } = options;
  checkWorkSettings(options);
  // The close hook is added before opening completes, so that the client is closed even if it opens after Fastify's
  // `pluginTimeout`.
  const opening = Promise.resolve(options.client ?? open!());
  app.addHook("onClose", async () => closeWithFramework(await opening.catch(() => {}), options));
  const client = await opening;
  superviseWork(app, client, options);
  app.decorate("engine", client);
  if (healthPath === undefined) return;
  // Exempt probes from rate limiting, which could deny them and would itself fail during an outage.
  app.get(healthPath, { config: { rateLimit: false } }, async (_request, reply) => {
    const health = await checkClientHealth(client);
    return reply.code(health.ready ? 200 : 503).send(health);
  });
}

function superviseWork(app: FastifyInstance, client: Client, settings: WorkSettings): void {
  const control = workControlOf(client);
  const { release, close } = holdApplicationWork(control, settings);
  control.signals?.addFramework(() => app.close());
  app.addHook("onReady", (done) => {
    // ready() settles after the last onReady hook. Its error is reported to whoever started the application.
    if (settings.backgroundWork !== false) app.ready().then(release, () => {});
    done();
  });
  let stopSweeping: (() => void) | undefined;
  app.addHook("onClose", async () => stopSweeping?.());
  app.addHook("preClose", async () => {
    stopSweeping = sweepIdleConnections(createNodeClock(), app.server);
    // Fastify fails a hook that outlasts pluginTimeout. Closing the client waits for the rest.
    const { pluginTimeout } = app.initialConfig;
    const closing = close();
    await (pluginTimeout ? raceTimer(createNodeClock(), PRE_CLOSE_TIMEOUT_SHARE * pluginTimeout, closing) : closing);
  });
}

/**
 * Opens a client as `app.engine`. It is closed after the requests in flight have finished, and after
 * the `onClose` hooks of plugins that are registered later. Its background work starts once the application is ready,
 * and is closed before any of those hooks runs. If the client has `handleSignals`, a signal closes the application,
 * unless that has a handler of its own, which then calls `app.close()`.
 *
 * @example
 * await app.register(dEnginePlugin, { open: () => Engine.open(), healthPath: "/readyz" });
 */
export const dEnginePlugin: FastifyPluginAsync<DEnginePluginOptions> = Object.assign(register, {
  // The properties that fastify-plugin would set. They make the decoration visible outside the plugin, and let other plugins
  // depend on this one by name.
  [Symbol.for("skip-override")]: true,
  [Symbol.for("plugin-meta")]: { name: "d-engine" },
});
