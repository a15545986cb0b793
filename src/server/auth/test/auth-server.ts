/** A real server with auth enabled, for authentication tests. */
import { RpcError } from "../../../rpc/index.ts";
import type { ServeOptions } from "../../index.ts";
import { bytes, startServed, type CleanupScope, type WireClient } from "../../test/wire.ts";
import type { AuthOptions } from "../auth-options.ts";

export const AUTH = "etcdserverpb.Auth";
export const BAD_TOKEN = "16 etcdserver: invalid auth token";
export const DENIED = "7 etcdserver: permission denied";
export const NO_USER = "3 etcdserver: user name is empty";
export const AUTH_FAILED = "3 etcdserver: authentication failed, invalid user ID or password";

/**
 * Adds the users root and ann, then enables auth. Ann's role "readers" may read the key "a". Each
 * password equals the user name.
 */
export async function setUpAuth(client: WireClient): Promise<void> {
  for (const name of ["root", "ann"]) await client.call(AUTH, "UserAdd", { name, password: name });
  await client.call(AUTH, "RoleAdd", { name: "readers" });
  await client.call(AUTH, "RoleGrantPermission", { name: "readers", perm: { key: bytes("a") } });
  await client.call(AUTH, "UserGrantRole", { user: "ann", role: "readers" });
  await client.call(AUTH, "UserGrantRole", { user: "root", role: "root" });
  await client.call(AUTH, "AuthEnable", {});
}

export async function startWithAuth(
  context: CleanupScope,
  auth: AuthOptions = {},
  options: ServeOptions = {},
): ReturnType<typeof startServed> {
  const served = await startServed(context, { auth: { bcryptCost: 4, ...auth }, ...options });
  await setUpAuth(served.client);
  return served;
}

export async function logIn(client: WireClient, name: string, password: string = name): Promise<string> {
  return (await client.call(AUTH, "Authenticate", { name, password })).token;
}

/** Resolves with "ok", or with the error's code and message. */
export function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => "ok",
    (error: unknown) => (RpcError.is(error) ? `${error.code} ${error.message}` : String(error)),
  );
}

/** Reads a key using a token or the given headers. */
export function readWith(client: WireClient, token: string | readonly string[], key = "a"): Promise<string> {
  const headers = typeof token === "string" ? ["token", token] : token;
  return outcomeOf(client.call("etcdserverpb.KV", "Range", { key: bytes(key) }, { headers }));
}

/** Logs out as a browser does, and resolves with the response body. */
export async function logOut(address: string, token: string): Promise<unknown> {
  return (await fetch(`http://${address}/logout`, { method: "POST", headers: { cookie: `d-engine-token=${token}` } })).json();
}
