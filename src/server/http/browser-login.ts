/**
 * POST /login and POST /logout, for browsers. Logging in stores the token in an HttpOnly cookie,
 * which the browser then sends with every same-origin request, event stream and WebSocket.
 */
import { parseJson } from "../../wire/codec/json-codec.ts";
import type { ServedMethod } from "../grpc/handlers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { formatTokenCookie } from "./credentials.ts";
import { respondJson, type HttpCall } from "./http-call.ts";
import { isSameOrigin } from "./origin-guard.ts";
import { OPEN_RULE } from "../auth/rule.ts";
import type { Route } from "./route.ts";
import { bestEffort } from "../../host/best-effort.ts";

/** Maximum body size of POST /login. It fits the longest user name and password with every character escaped. */
const LOGIN_BODY_BYTES_MAX = 4_096;

/** Logging in calls etcd's Authenticate method, and fails with its errors. */
export function createLoginRoutes(authenticator: Authenticator, methods: readonly ServedMethod[]): Route[] {
  const authenticate = methods.find(({ method }) => method.path === "/etcdserverpb.Auth/Authenticate")!;
  const logIn: Route["handle"] = async ({ call, context }) => {
    checkSameOrigin(call);
    const request = parseLoginRequest(call.body);
    const { token } = (await authenticate.handler(request, context)) as { readonly token: string };
    respond(call, token, { user: request.name });
  };
  // If the revocation fails, the cookie stays, so that it can be retried.
  const logOut: Route["handle"] = async ({ call, context }) => {
    checkSameOrigin(call);
    respond(call, undefined, { revoked: await authenticator.revokeToken(context) });
  };
  return [
    { operation: "Authenticate", path: /^\/login$/, method: "POST", rule: OPEN_RULE, handle: logIn },
    { operation: "LogOut", path: /^\/logout$/, method: "POST", rule: OPEN_RULE, handle: logOut },
  ];
}

function respond(call: HttpCall, token: string | undefined, body: object): void {
  respondJson(call, 200, body, { "cache-control": "no-store", "set-cookie": formatTokenCookie(call, token) });
}

/** Prevents CSRF: a cross-origin page could otherwise log its visitor out, or in as another user. */
function checkSameOrigin(call: HttpCall): void {
  const reason = "cookie login is allowed only from a same-origin page";
  if (!isSameOrigin(call)) throw new EngineError("UNAUTHENTICATED", reason, { reason });
}

/** Errors never quote the body, because it contains the password. */
function parseLoginRequest(body: Uint8Array): { readonly name: string; readonly password: string } {
  const text = body.length <= LOGIN_BODY_BYTES_MAX ? Buffer.from(body).toString() : "";
  const { name, password } = (bestEffort(() => parseJson(text)) ?? {}) as Readonly<Record<string, unknown>>;
  if (typeof name === "string" && typeof password === "string") return { name, password };
  throw invalidArgument("body", `must be {"name": "...", "password": "..."} and at most ${LOGIN_BODY_BYTES_MAX} bytes`);
}
