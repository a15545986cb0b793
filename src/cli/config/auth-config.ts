/** Maps settings to the `auth` option of serve(): tokens, passwords and certificate users. */
import { TOKEN_TTL_MS_RANGE } from "../../server/limits.ts";
import type { AuthOptions, OidcOptions } from "../../server/auth/auth-options.ts";
import type { SignedTokenOptions } from "../../server/auth/token-keys.ts";
import { BCRYPT_COSTS } from "../../client/limits.ts";
import { parseDurationMs, parseList } from "../../options/setting-values.ts";
import { usageError } from "../exit.ts";
import type { SettingsReader } from "../../options/settings-reader.ts";

const JWT_OPTION_NAMES: readonly string[] = ["sign-method", "priv-key", "pub-key", "ttl"];

/** Throws ExitError (usage). */
export function parseAuthOptions(settings: SettingsReader): AuthOptions {
  const certificateUser = settings.text("client-cert-user") as AuthOptions["certificateUser"];
  if ((certificateUser ?? "none") !== "none" && settings.text("trusted-ca-file") === undefined)
    throw usageError("client-cert-user requires trusted-ca-file");
  return {
    ...parseTokenOptions(settings),
    oidc: parseOidcOptions(settings),
    bcryptCost: parseBcryptCost(settings),
    // As in etcd, trusted-ca-file alone admits client certificates but does not map them to users.
    certificateUser: certificateUser ?? (settings.flag("client-cert-auth") ? "cn" : "none"),
    endStreamsWithToken: settings.flag("auth-token-ends-streams"),
  };
}

function parseTokenOptions(settings: SettingsReader): Pick<AuthOptions, "signedTokens" | "tokenTtlMs"> {
  const [kind, ...pairs] = parseList(settings.text("auth-token") ?? "simple");
  if (kind === "simple") {
    // As in etcd, 0 means the default.
    return { tokenTtlMs: settings.number("auth-token-ttl") ? settings.number("auth-token-ttl", TOKEN_TTL_MS_RANGE) : undefined };
  }
  if (kind !== "jwt") throw usageError("auth-token must start with simple or jwt");
  const jwtOptions = new Map<string, string>();
  for (const pair of pairs) {
    const [, name = "", value = ""] = /^([^=]*?)\s*=\s*(.*)$/.exec(pair) ?? [];
    if (!JWT_OPTION_NAMES.includes(name) || jwtOptions.has(name))
      throw usageError(
        `auth-token: jwt options must be NAME=VALUE pairs, with each of ${JWT_OPTION_NAMES.join(", ")} at most once`,
      );
    if (value !== "") jwtOptions.set(name, value);
  }
  const ttl = jwtOptions.get("ttl");
  return {
    tokenTtlMs: ttl === undefined ? undefined : parseDurationMs(ttl, "ttl of auth-token"),
    signedTokens: {
      algorithm: jwtOptions.get("sign-method") as SignedTokenOptions["algorithm"],
      privateKey: jwtOptions.get("priv-key"),
      publicKey: jwtOptions.get("pub-key"),
    },
  };
}

/** As in etcd, an out-of-range cost falls back to the default. */
function parseBcryptCost(settings: SettingsReader): number {
  const { min, max, default: defaultCost } = BCRYPT_COSTS;
  const cost = settings.number("bcrypt-cost") ?? defaultCost;
  if (cost >= min && cost <= max) return cost;
  settings.warn(`bcrypt-cost ${cost} is outside the range ${min} to ${max}; using ${defaultCost}`);
  return defaultCost;
}

function parseOidcOptions(settings: SettingsReader): OidcOptions | undefined {
  const issuer = settings.text("oidc-issuer");
  const audience = settings.list("oidc-audience");
  const optional = {
    userClaim: settings.text("oidc-user-claim"),
    rolesClaim: settings.text("oidc-roles-claim"),
    allowRoot: settings.flag("oidc-allow-root") || undefined,
    ca: settings.text("oidc-ca-file"),
    issuerAliases: settings.list("oidc-issuer-aliases"),
    jwksUrl: settings.text("oidc-jwks-url"),
    jwksFile: settings.text("oidc-jwks-file"),
    bearerTokenFile: settings.text("oidc-bearer-token-file"),
    allowHttp: settings.flag("oidc-allow-http") || undefined,
  };
  if (issuer !== undefined && audience !== undefined) return { issuer, audience, ...optional };
  if ([issuer, audience, ...Object.values(optional)].every((value) => value === undefined)) return undefined;
  throw usageError("OpenID Connect requires both oidc-issuer and oidc-audience");
}
