/** d-engine/dashboard: the dashboard as a request handler, for an application's own HTTP server. */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { whenOpen } from "../adapters/when-open.ts";
import type { Client } from "../client/client.ts";
import { checkOptions, describeValue } from "../client/validation.ts";
import { ByteWriter } from "../core/bytes.ts";
import { isListOf } from "../core/ascii-json.ts";
import { ROOT } from "../core/kv/auth/auth-store.ts";
import { createCaller, isAuthName } from "../core/kv/auth/caller.ts";
import { USER_ROLES_MAX } from "../core/limits.ts";
import { DashboardService } from "../dashboard/dashboard-service.ts";
import { DASHBOARD_CALL_TIMEOUT_MS } from "../dashboard/limits.ts";
import { CALL_CONTENT_TYPE } from "../dashboard/protocol.ts";
import type { DashboardExchange } from "../dashboard/static-files.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { createUserClient } from "../engine/user-client.ts";
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import { LogRateLimiter } from "../host/telemetry/log-rate-limiter.ts";
import { checkDashboardOrigin } from "./http/dashboard-routes.ts";
import { parseRequestTarget, type HttpCall } from "./http/http-call.ts";
import { respondError } from "./http/http-errors.ts";
import { checkRequestOrigin } from "./http/origin-guard.ts";
import type { Viewer } from "../dashboard/calls/handler.ts";
import { DASHBOARD_BODY_BYTES_MAX } from "./limits.ts";

/** Who is using the dashboard, and what that user may do. */
export interface DashboardGrant {
  /** Appears in the audit log and as the author of changes. 1 to 256 characters. It need not be one of the engine's users. */
  readonly user: string;
  /** "read" hides and denies every change. */
  readonly access: "read" | "write";
  /** Limits the user to the permissions of these roles, even while auth is disabled. Omit it to allow all keys. */
  readonly roles?: readonly string[];
}

export interface DashboardOptions<Request = IncomingMessage> {
  /** Called for every request. Returning false or undefined denies it with status 403. */
  readonly authorize: (request: Request) => DashboardGrant | false | undefined | Promise<DashboardGrant | false | undefined>;
  /**
   * Host names at which the dashboard is opened without TLS, besides IP addresses and private names such as
   * `localhost` and `app.internal`. Other names are rejected to prevent DNS rebinding. "*" allows all.
   */
  readonly allowedHosts?: readonly string[] | undefined;
}

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["authorize", "allowedHosts"]);
const GRANT_FIELDS: ReadonlySet<string> = new Set(["user", "access", "roles"]);

/**
 * Returns a handler for Express or `node:http`. It ignores the path, so it can be mounted anywhere. Throws
 * INVALID_ARGUMENT without `authorize`, or unless `engine` was opened by Engine.open. Requests wait for a promised
 * engine, and get status 503 if it fails to open.
 *
 *   const authorize = ({ user }) => user?.isAdmin && { user: user.email, access: "write" };
 *   app.use("/admin", createDashboardHandler(engine, { authorize }));
 */
export function createDashboardHandler<Request extends IncomingMessage = IncomingMessage>(
  engine: Client | PromiseLike<Client>,
  options: DashboardOptions<Request>,
): (request: Request, response: ServerResponse) => void {
  const handle = mountWhenOpen(engine, options);
  return (request, response) => void handle(request, request, response);
}

/** The parts of Fastify that the plugin uses. Importing its types would break applications that do not install it. */
interface FastifyScope<Request> {
  addContentTypeParser(type: string, parse: (request: unknown, body: unknown, done: (error: null) => void) => void): void;
  all(path: string, handle: (request: Request, reply: { readonly raw: ServerResponse; hijack(): void }) => void): void;
}

/**
 * Returns the dashboard as a Fastify plugin. The application's hooks run first, and `authorize` receives Fastify's request.
 *
 *   await app.register(createDashboardPlugin(engine, { authorize }), { prefix: "/admin" });
 */
export function createDashboardPlugin<
  Request extends { readonly raw: IncomingMessage; readonly headers: IncomingMessage["headers"] },
>(engine: Client | PromiseLike<Client>, options: DashboardOptions<Request>): (app: object) => Promise<void> {
  const handle = mountWhenOpen(engine, options);
  return async (app) => {
    const scope = app as FastifyScope<Request>;
    // The body stays unread until the request is authorized.
    scope.addContentTypeParser(CALL_CONTENT_TYPE, (_request, _body, done) => done(null));
    scope.all("/", (request, reply) => {
      reply.hijack();
      void handle(request, request.raw, reply.raw);
    });
  };
}

type Exchange = DashboardExchange & Pick<HttpCall, "host" | "isSecure" | "end">;

/** Requests wait for a promised engine, and fail if it could not be opened. */
function mountWhenOpen<Request>(engine: Client | PromiseLike<Client>, options: DashboardOptions<Request>) {
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { authorize, allowedHosts = [] }: Partial<typeof options> = options ?? {};
  if (typeof authorize !== "function") {
    const expected = "a function that returns { user, access } for a request that may use the dashboard, and otherwise false";
    throw invalidArgument("authorize", `must be ${expected}, got ${describeValue(authorize)}`);
  }
  if (!Array.isArray(allowedHosts) || allowedHosts.some((host) => typeof host !== "string"))
    throw invalidArgument("allowedHosts", "must be an array of host names");
  const mounted = whenOpen(engine, (opened) => mount(opened as Engine, options));
  return (request: Request, raw: IncomingMessage, response: ServerResponse): Promise<void> =>
    mounted
      .use((handle) => handle(request, raw, response))
      // The caller has not been authorized, so only the process's warning gives the reason.
      .catch(() => void (response.headersSent ? response : response.writeHead(503)).end());
}

/** Returns the handler of a request, which never rejects. `request` is the framework's, and `raw` that of node:http. */
function mount<Request>(engine: Engine, options: DashboardOptions<Request>) {
  const internals = internalsOf(engine);
  const advice = "with connect(), open the server's own dashboard instead";
  if (internals === undefined) throw invalidArgument("engine", `must be the result of await Engine.open(); ${advice}`);
  const { authorize, allowedHosts = [] } = options;
  const service = new DashboardService(engine);
  const logLimiter = new LogRateLimiter();

  const identify = async (request: Request, address = "local"): Promise<Viewer> => {
    const { user, access, roles } = checkGrant(await authorize(request));
    const caller = { ...createCaller({ user, roles: roles ?? [ROOT], alwaysAuthorize: roles !== undefined }), address };
    return { caller, client: createUserClient(engine, caller), isReadOnly: access !== "write" };
  };

  return async (request: Request, raw: IncomingMessage, response: ServerResponse): Promise<void> => {
    // Node.js sets this to null when the application stops reading the body midway, which `authorize` may also do.
    const socket = raw.socket as Socket | null;
    const exchange = toExchange(raw, response, socket);
    if (socket === null) return respondError(exchange, consumedBodyError());
    const closed = new Promise((resolve) => (response.destroyed ? resolve(undefined) : response.once("close", resolve)));
    let cleanUp: (() => void) | undefined;
    try {
      if (raw.method === "POST") checkMountedOrigin(exchange, allowedHosts);
      const viewer = await identify(request, socket.remoteAddress);
      if (raw.method === "GET" || raw.method === "HEAD") return service.serveFile(exchange);
      if (raw.method !== "POST") return exchange.respond(405, { allow: "GET, HEAD, POST" }, "");
      // The application's server does not limit the memory of slow clients, so a call counts until its response is sent.
      const release = service.admit(viewer);
      const timer = setTimeout(() => socket.destroy(), 2 * DASHBOARD_CALL_TIMEOUT_MS).unref();
      cleanUp = () => {
        clearTimeout(timer);
        release();
      };
      await service.serveCall(exchange, await readBody(raw), viewer);
    } catch (error) {
      const times = EngineError.is(error) || socket.destroyed ? 0 : logLimiter.record(messageOf(error), performance.now());
      if (times > 0) internals.status.log("error", "dashboard request failed", { error: messageOf(error), times });
      respondError(exchange, error);
    }
    if (cleanUp !== undefined) void untilSent(socket, closed).then(cleanUp);
  };
}

function checkMountedOrigin(exchange: Exchange, allowedHosts: readonly string[]): void {
  checkDashboardOrigin(exchange);
  if (checkRequestOrigin(exchange, { allowedHosts, allowedOrigins: [], advertised: () => [] }) === undefined) return;
  const message = "this host name is not allowed without TLS; add it to the dashboard's allowedHosts option";
  throw new EngineError("PERMISSION_DENIED", message, { access: "read" });
}

/** Fails closed: a misspelled or undefined `roles` must not grant access to all keys. */
function checkGrant(grant: DashboardGrant | false | undefined): DashboardGrant {
  if (!grant) throw new EngineError("PERMISSION_DENIED", "you are not authorized to use this dashboard", { access: "read" });
  const isValid =
    isAuthName(grant.user) &&
    (grant.access === "read" || grant.access === "write") &&
    Object.keys(grant).every((field) => GRANT_FIELDS.has(field)) &&
    (!("roles" in grant) || isListOf(grant.roles, USER_ROLES_MAX, isAuthName));
  if (isValid) return grant;
  throw invalidArgument("authorize", 'must return false or { user: string, access: "read" | "write", roles?: string[] }');
}

function toExchange(request: IncomingMessage, response: ServerResponse, socket: Socket | null): Exchange {
  const header = (name: string): string | undefined => request.headers[name]?.toString();
  return {
    query: parseRequestTarget(request.url ?? "/").query,
    host: header("host") ?? header(":authority") ?? "",
    // Behind a TLS-terminating proxy, only the origin shows that the browser has verified the host name.
    isSecure: (socket !== null && "encrypted" in socket) || header("origin")?.startsWith("https:") === true,
    header,
    respond: (status, headers, body) => void response.writeHead(status, headers).end(body),
    end: () => void response.end(),
    onDisconnect: (callback) => void response.once("close", callback),
  };
}

/** node:http emits no "close" on a pipelined response that was still queued when its connection closed. */
async function untilSent(socket: Socket, responseClosed: Promise<unknown>): Promise<void> {
  if (socket.destroyed) return;
  await new Promise((resolve) => {
    socket.once("close", resolve);
    void responseClosed.then(() => resolve(socket.off("close", resolve)));
  });
}

async function readBody(request: IncomingMessage): Promise<Uint8Array> {
  if (request.readableEnded || request.destroyed) throw consumedBodyError();
  const body = new ByteWriter();
  let bytes = 0;
  // The excess is discarded instead of closing the connection, so that the browser receives the error.
  for await (const chunk of request as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes <= DASHBOARD_BODY_BYTES_MAX) body.raw(chunk);
  }
  if (bytes > DASHBOARD_BODY_BYTES_MAX)
    throw invalidArgument("body", `exceeds ${DASHBOARD_BODY_BYTES_MAX} bytes; use the CLI instead`);
  return body.written();
}

function consumedBodyError(): EngineError {
  return invalidArgument("body", "already consumed; mount the dashboard before the application's body parser");
}
