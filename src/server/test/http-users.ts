/** A server with users, for HTTP and audit log tests. */
import type { EngineOptions } from "../../index.ts";
import { createCertificate, generatePrivateKey, type CertificateRequest, type KeyPair } from "../../host/tls/node-x509.ts";
import type { ServeOptions } from "../serve.ts";
import { startServed, type CleanupScope } from "./wire.ts";

const AUTH = "etcdserverpb.Auth";

/**
 * Starts a server with auth enabled. The user ann may read and write the prefix "a/", and bob has
 * no role. Each password equals the user name.
 */
export async function startWithUsers(
  context: CleanupScope,
  options: ServeOptions = {},
  engineOptions: Partial<EngineOptions> = {},
): ReturnType<typeof startServed> {
  const served = await startServed(context, { auth: { bcryptCost: 4 }, ...options }, engineOptions);
  const { auth } = served.engine;
  for (const name of ["root", "ann", "bob"]) await served.client.call(AUTH, "UserAdd", { name, password: name });
  await auth.addRole({ name: "team", permissions: [{ access: "readwrite", target: { prefix: "a/" } }] });
  await auth.grantRole("ann", "team");
  await auth.grantRole("root", "root");
  await auth.enable();
  return served;
}

/** Authenticates through the JSON gateway. */
export async function fetchAuthToken(address: string, name: string, password: string = name): Promise<string> {
  const response = await fetch(`http://${address}/v3/auth/authenticate`, {
    method: "POST",
    body: JSON.stringify({ name, password }),
  });
  return ((await response.json()) as { readonly token: string }).token;
}

/** Creates a certificate for 127.0.0.1, self-signed unless `issuer` is given. */
export function certificateFor(name: string, kind: CertificateRequest["kind"], issuer?: KeyPair): KeyPair {
  const key = generatePrivateKey();
  const hosts = kind === "server" ? ["127.0.0.1"] : [];
  return { key, cert: createCertificate({ name, kind, hosts, validityMs: 365 * 86_400_000 }, key, issuer) };
}
