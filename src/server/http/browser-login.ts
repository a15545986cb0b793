/**
 * POST /login and POST /logout, for browsers. Logging in stores the token in an HttpOnly cookie,
 * which the browser then sends with every same-origin request, event stream and WebSocket.
 */
import { parseJson } from "../../wire/codec/json-codec.ts";
import type { ServedMethod } from "../grpc/handlers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { CallContext } from "../../rpc/index.ts";
import { formatTokenCookie } from "./credentials.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import { isSameOrigin } from "./origin-guard.ts";

/** Maximum body size of POST /login. It fits the longest user name and password with every character escaped. */
const LOGIN_BODY_BYTES_MAX = 4_096;

/** Authenticates with etcd's Authenticate method, and rejects with its errors. */
export async function logIn(call: HttpCall, context: CallContext, authenticate: ServedMethod): Promise<void> {
  checkSameOrigin(call);
  const request = parseLoginRequest(call.body);
  const { token } = (await authenticate.handler(request, context)) as { readonly token: string };
  respond(call, token, { user: request.name });
}

/** Revokes the token and removes the cookie. If the revocation fails, the cookie stays, so that it can be retried. */
export async function logOut(call: HttpCall, context: CallContext, authenticator: Authenticator): Promise<void> {
  checkSameOrigin(call);
  respond(call, undefined, { revoked: await authenticator.revokeToken(context) });
}

/** Prevents CSRF: a cross-origin page could otherwise log its visitor out, or in as another user. */
function checkSameOrigin(call: HttpCall): void {
  const reason = "cookie login is allowed only from a same-origin page";
  if (!isSameOrigin(call)) throw new EngineError("UNAUTHENTICATED", reason, { reason });
}

/** Errors never quote the body, because it contains the password. */
function parseLoginRequest(body: Uint8Array): { readonly name: string; readonly password: string } {
  try {
    const text = body.length <= LOGIN_BODY_BYTES_MAX ? Buffer.from(body).toString() : "";
    const { name, password } = parseJson(text) as Readonly<Record<string, unknown>>;
    if (typeof name === "string" && typeof password === "string") return { name, password };
  } catch {
    // The error below describes the expected format.
  }
  throw invalidArgument("body", `must be {"name": "...", "password": "..."} and at most ${LOGIN_BODY_BYTES_MAX} bytes`);
}

function respond(call: HttpCall, token: string | undefined, body: object): void {
  call.respond(
    200,
    { ...JSON_TYPE, "cache-control": "no-store", "set-cookie": formatTokenCookie(call, token) },
    `${JSON.stringify(body)}\n`,
  );
}
