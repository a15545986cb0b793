/** d-engine/server serves etcd's API and HTTP for an embedded engine. */
export { serve, type ServeOptions, type Server, type ServerTlsOptions } from "./serve.ts";
export type { AuthOptions, OidcOptions } from "./auth/auth-options.ts";
export type { SignedTokenOptions } from "./auth/token-keys.ts";
