/** At least one request for each HTTP route (http/routes.ts), with its required permissions. */
import { request as httpRequest, type IncomingMessage } from "node:http";
import { CALL_CONTENT_TYPE } from "../../../dashboard/protocol.ts";
import { until } from "../../../host/test/until.ts";
import type { HttpCall } from "../../http/http-call.ts";
import { passwordOf } from "./auth-fixture.ts";
import { ENDED_CLAIM, KEY, reseed, type Attempt, type Expectation, type SeededServer, type Reply } from "./permission-matrix.ts";
import { DENIED, OK } from "./outcomes.ts";
import { SERVER_INTERNALS } from "../../server-internals.ts";

const reveals = { reveals: true };
const LOGIN = JSON.stringify({ name: "plain", password: passwordOf("plain") });
const RUN = `POST /v1/queues/q/claims/${ENDED_CLAIM}`;
const ended = { served: "409" };

/** Each request is a method, a path and an optional body. */
const CASES: readonly (readonly [required: Expectation["required"], request: string, extra?: Omit<Expectation, "required">])[] = [
  ["read", `GET /kv/${KEY}`, reveals],
  ["read", `GET /kv/${KEY}?json&consistency=eventual`, reveals],
  ["read", `HEAD /kv/${KEY}`],
  ["read", "GET /kv/s%2fk", reveals],
  ["read", "GET /kv/s/?prefix", reveals],
  ["root", "GET /kv/s?prefix", reveals],
  ["root", "GET /kv/?prefix", reveals],
  ["read", "GET /kv/s/?prefix&watch&revision=2", reveals],
  ["root", "GET /kv/?prefix&watch&revision=2", reveals],
  ["write", `PUT /kv/${KEY}`, reseed],
  ["write", `DELETE /kv/${KEY}`, reseed],
  ["write", "DELETE /kv/s/?prefix", reseed],
  ["root", "DELETE /kv/?prefix", reseed],
  ["write", 'POST /v1/queues/q/jobs?namespace=s/ {"data":1}'],
  ["root", 'POST /v1/queues/q/jobs {"data":1}'],
  ["read", "GET /v1/queues/q/jobs/j?namespace=s/", reveals],
  ["write", "POST /v1/queues/q/jobs/none/cancel?namespace=s/"],
  ["write", 'POST /v1/queues/q/jobs/none/retry?namespace=s/ {"data":1}'],
  ["write", "POST /v1/queues/q/schedules/none/run?namespace=s/", { served: "404" }],
  ["write", "POST /v1/queues/q/schedules/none/pause?namespace=s/", { served: "404" }],
  ["write", "POST /v1/queues/q/schedules/none/resume?namespace=s/", { served: "404" }],
  ["read and write", 'POST /v1/queues/empty/claims?namespace=s/ {"waitMs":0}'],
  ["read and write", `${RUN}/heartbeat?namespace=s/`, ended],
  ["read and write", `${RUN}/progress?namespace=s/ {"progress":1}`, ended],
  ["read and write", `${RUN}/complete?namespace=s/`, ended],
  ["read and write", `${RUN}/fail?namespace=s/`, ended],
  ["read and write", `${RUN}/snooze?namespace=s/ {"delayMs":1}`, ended],
  ["read and write", 'POST /v1/rate-limiters/l/consume?namespace=s/ {"key":"k","max":100,"windowMs":1000}'],
  ["write", 'POST /v1/channels/c/messages?namespace=s/ {"data":1}'],
  ["root", 'POST /v1/channels/c/messages {"data":1}'],
  ["read", "GET /v1/channels/c/messages?namespace=s/&prefix=true"],
  ["root", "GET /v1/channels/c/messages"],
  ["read", "GET /v1/machines/none/state?namespace=s/", { served: "404" }],
  ["read and write", "POST /v1/machines/none/commands/c?namespace=s/", { served: "404" }],
  ["nothing", "GET /v1/openapi.json"],
  ["nothing", "GET /"],
  ["read", "POST /?call=export", reveals],
  ["nothing", "POST /login"],
  ["nothing", "POST /logout"],
  ["nothing", "GET /metrics"],
  ["nothing", "GET /health"],
  ["nothing", "GET /livez?verbose"],
  ["nothing", "GET /readyz?verbose"],
  ["nothing", "GET /version"],
];

/** At least one request for each route, as routesWithoutCase() verifies. */
export const ROUTE_REQUESTS: readonly { readonly method: string; readonly path: string; readonly isOpen: boolean }[] = CASES.map(
  ([required, request]) => ({
    method: request.split(" ")[0]!,
    path: request.split(" ")[1]!,
    // Admission control goes by path, and the dashboard's page shares its path with calls that require a user.
    isOpen: required === "nothing" && request !== "GET /",
  }),
);

async function send(server: SeededServer, request: string, token: string | undefined): Promise<Reply> {
  const [method, path, body] = request.split(" ") as [string, string, string?];
  const isDashboardCall = path.startsWith("/?call=");
  const headers = {
    ...(token !== undefined && { authorization: token }),
    ...(isDashboardCall && { "content-type": CALL_CONTENT_TYPE }),
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    httpRequest(`http://${server.address}${path}`, { method, headers, agent: false }, resolve)
      .on("error", reject)
      .end(path === "/login" ? LOGIN : isDashboardCall ? JSON.stringify({ prefix: "s/" }) : body);
  });
  let received = response.rawHeaders.join("\n");
  response.on("data", (chunk: Buffer) => (received += chunk.toString())).on("error", () => {});
  await until(() => response.readableEnded || /event: put|id: 1\n\n/.test(received));
  const outcome = response.statusCode === 200 ? OK : String(response.statusCode);
  return { outcome, shows: (secret) => received.includes(secret), close: () => void response.destroy() };
}

export function routeAttempts(server: SeededServer): readonly Attempt[] {
  return CASES.map(([required, request, extra]) => ({
    name: request,
    required,
    send: (token) => send(server, request, token),
    rejection: (outcome) => (outcome === DENIED ? "403" : "401"),
    ...extra,
  }));
}

/** Returns the routes that no case reaches. The server uses the first matching route. */
export function routesWithoutCase({ server }: SeededServer): readonly string[] {
  const { table } = SERVER_INTERNALS.get(server)!.routes;
  const reached = CASES.map(([, request]) => {
    const [requestMethod, url] = request.split(" ");
    const { pathname, searchParams: query } = new URL(url!, "http://host");
    const call = { query, header: () => undefined } as unknown as HttpCall;
    return table.find(({ method, path, when }) => method === requestMethod && path.test(pathname) && when?.(call) !== false);
  });
  return table
    .filter((route) => !reached.includes(route))
    .map(({ operation, method, path }) => `${operation}: ${method} ${path}`);
}
