/** Starts an in-process server with auth enabled, for connect() tests. */
import { createNodeRandom } from "../../host/node-random.ts";
import { AuthCalls } from "../../client/auth/auth-calls.ts";
import { hashPassword } from "../../client/auth/passwords.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import type { Auth, Target } from "../../index.ts";
import type { ServeOptions } from "../../server/index.ts";
import { startServed, type CleanupScope } from "../../server/test/wire.ts";

export const ROOT_CREDENTIALS = { username: "root", password: "right" } as const;
export const APP_CREDENTIALS = { username: "app", password: "right" } as const;

/** The user "app" has the role "app", which may read and write `target`. `auth` hashes at the lowest cost. */
export async function startServerWithUsers(
  context: CleanupScope,
  target: Target,
  options: ServeOptions = {},
): Promise<Awaited<ReturnType<typeof startServed>> & { readonly auth: Auth }> {
  const served = await startServed(context, { ...options, auth: { bcryptCost: 4, ...options.auth } }, { thread: "inline" });
  const auth = new AuthCalls(internalsOf(served.engine)!.context, createNodeRandom(), (password) => hashPassword(password, 4));
  await auth.addRole({ name: "app", permissions: [{ access: "readwrite", target }] });
  for (const { username: name, password } of [ROOT_CREDENTIALS, APP_CREDENTIALS])
    await auth.addUser({ name, password, roles: [name] });
  await auth.enable();
  return { ...served, auth };
}
