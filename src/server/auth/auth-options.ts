/** Defines and validates the `auth` option of serve(), which configures client authentication. */
import { checkAltNamesSupported } from "../../host/tls/certificate-rules.ts";
import { accessSync, constants } from "node:fs";
import { BCRYPT_COSTS } from "../../client/limits.ts";
import { readPem } from "../../host/tls/node-pem.ts";
import { readProxyVariables, type ProxyVariables } from "../../host/network/node-proxy.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions } from "../../client/validation.ts";
import { invalidArgument } from "../../errors.ts";
import { isLoopback } from "../../host/network/address.ts";
import { resolveKeySource, type KeySource, type SignedTokenOptions } from "./token-keys.ts";
import { TOKEN_TTL_MS_RANGE } from "../limits.ts";
import { TOKEN_TTL_MS_DEFAULT } from "../../options/limits.ts";

/**
 * An external OpenID Connect token issuer.
 *
 * A token needs `exp` and `iat`, and is rejected if its `email` is unverified. One with an unknown key waits up to
 * five seconds for the keys to be refreshed. While the issuer is unreachable, cached keys last for a day, after which
 * calls fail with UNAVAILABLE. Requests to the issuer follow up to five redirects, and honor HTTPS_PROXY, HTTP_PROXY
 * and NO_PROXY.
 */
export interface OidcOptions {
  /**
   * The issuer, exactly as it appears in the `iss` claim. Unless `jwksUrl` or `jwksFile` is set, it
   * is also the base URL for discovery, and must use https except on a loopback address.
   */
  readonly issuer: string;
  /** Other values of `iss` to accept with the same keys, such as that of Entra's v1 tokens. */
  readonly issuerAliases?: readonly string[] | undefined;
  /**
   * Accepted values of `aud`, or of `client_id` for a token without `aud`. Usually a client ID
   * registered with the issuer.
   */
  readonly audience: string | readonly string[];
  /** Fetches the key set (JWKS) from this URL, without discovery. */
  readonly jwksUrl?: string | undefined;
  /** Reads the key set (JWKS) from this file. The file is reread at each refresh. */
  readonly jwksFile?: string | undefined;
  /** A file containing the bearer token for fetching the discovery document and key set. Reread at each refresh. */
  readonly bearerTokenFile?: string | undefined;
  /** Permits fetching keys over plain http. Anyone on that network can then forge tokens. Default false. */
  readonly allowHttp?: boolean | undefined;
  /** The claim that holds the user name. Default "sub". Dots select nested properties, as in "a.b". */
  readonly userClaim?: string | undefined;
  /**
   * The claim that lists the roles. If set, callers need no local user and are named "oidc:NAME".
   * If omitted, the user claim names a local user, whose roles apply.
   *
   * The claim may be a string, a list, or an object whose values are `true` or objects. Of more than 256 roles, only
   * those that exist count. Entra omits `groups` above 200 groups, and such a token is rejected.
   */
  readonly rolesClaim?: string | undefined;
  /** Honors the root role for this issuer's tokens. Default false. */
  readonly allowRoot?: boolean | undefined;
  /** CAs for verifying the issuer's certificate, as a path or PEM. Default: those that Node.js trusts. */
  readonly ca?: string | Uint8Array | undefined;
}

/** The client certificate fields that can supply the user name. */
export const CERTIFICATE_USERS = ["cn", "dns", "uri", "email", "none"] as const;

/** Client authentication settings. They should be the same on all members. */
export interface AuthOptions {
  /**
   * Token TTL in milliseconds, from 1,000 to one year. Default 300,000. Measured from the last use
   * of a simple token, and from the issue time of a signed one.
   *
   * On other members, a simple token can expire a quarter of the TTL early. A member keeps the newest 100,000 simple
   * tokens, and at most 10,000 per user.
   */
  readonly tokenTtlMs?: number | undefined;
  /** Issues signed tokens (JWT). Default: etcd's simple tokens. */
  readonly signedTokens?: SignedTokenOptions | undefined;
  /** Also accepts tokens from this issuer. */
  readonly oidc?: OidcOptions | undefined;
  /**
   * bcrypt cost for passwords that clients set, from 4 to 31. Default 10.
   *
   * An attempt that would wait more than five seconds for its hash fails with `too many requests`. An unknown user takes
   * as long as a wrong password only if the stored hashes have this cost.
   */
  readonly bcryptCost?: number | undefined;
  /**
   * Source of the user name for a call with a verified certificate and no token: the common name,
   * the first subject alternative name of the given type, or none. Default "cn".
   */
  readonly certificateUser?: (typeof CERTIFICATE_USERS)[number] | undefined;
  /**
   * Terminates a stream with UNAVAILABLE when its token expires. Default false, as in etcd.
   *
   * With it, a simple token expires one TTL after the stream opened.
   */
  readonly endStreamsWithToken?: boolean | undefined;
}

/** Validated options with defaults applied. Can be sent to another thread. */
export interface ResolvedAuthOptions extends WithDefaults<Omit<AuthOptions, "signedTokens" | "oidc">> {
  readonly signedTokens: KeySource | undefined;
  readonly oidc: ResolvedOidcOptions | undefined;
}

export type WithDefaults<Options> = { readonly [Name in keyof Options]-?: NonNullable<Options[Name]> };

export interface ResolvedOidcOptions extends OidcOptions {
  readonly issuerAliases: readonly string[];
  readonly audience: readonly string[];
  readonly proxy: ProxyVariables;
  readonly userClaim: string;
  readonly ca: string | undefined;
}

const AUTH_OPTION_NAMES = new Set(["tokenTtlMs", "signedTokens", "oidc", "bcryptCost", "certificateUser", "endStreamsWithToken"]);
const OIDC_OPTION_NAMES = new Set([
  ...["issuer", "issuerAliases", "audience", "userClaim", "rolesClaim", "allowRoot"],
  ...["jwksUrl", "jwksFile", "bearerTokenFile", "allowHttp", "ca"],
]);

/** Validates the options and loads the keys. Throws INVALID_ARGUMENT. */
export function resolveAuthOptions(options: AuthOptions = {}): ResolvedAuthOptions {
  checkOptions(options, AUTH_OPTION_NAMES, "auth");
  const { tokenTtlMs = TOKEN_TTL_MS_DEFAULT, bcryptCost = BCRYPT_COSTS.default, certificateUser = "cn" } = options;
  const { signedTokens, oidc, endStreamsWithToken = false } = options;
  checkNumber(tokenTtlMs, "auth.tokenTtlMs", TOKEN_TTL_MS_RANGE);
  checkNumber(bcryptCost, "auth.bcryptCost", BCRYPT_COSTS);
  checkChoice(certificateUser, "auth.certificateUser", CERTIFICATE_USERS);
  if (["dns", "uri", "email"].includes(certificateUser)) checkAltNamesSupported("auth.certificateUser");
  checkFlag(endStreamsWithToken, "auth.endStreamsWithToken");
  return {
    tokenTtlMs,
    signedTokens: signedTokens === undefined ? undefined : resolveKeySource(signedTokens),
    oidc: oidc === undefined ? undefined : resolveOidc(oidc),
    bcryptCost,
    certificateUser,
    endStreamsWithToken,
  };
}

function resolveOidc(options: OidcOptions): ResolvedOidcOptions {
  checkOptions(options, OIDC_OPTION_NAMES, "auth.oidc");
  const { issuer, userClaim = "sub", rolesClaim, allowRoot, allowHttp, ca, jwksUrl, jwksFile, bearerTokenFile } = options;
  const audience = toStringList(options.audience, "audience");
  const issuerAliases = toStringList(options.issuerAliases ?? [], "issuerAliases");
  if (audience.length === 0) throw invalidArgument("auth.oidc.audience", "at least one audience is required");
  checkNonEmptyString(issuer, "issuer");
  for (const [name, text] of Object.entries({ userClaim, rolesClaim, jwksUrl, jwksFile, bearerTokenFile }))
    if (text !== undefined) checkNonEmptyString(text, name);
  checkFlag(allowRoot, "auth.oidc.allowRoot");
  checkFlag(allowHttp, "auth.oidc.allowHttp");
  if (jwksFile !== undefined && (jwksUrl ?? bearerTokenFile) !== undefined)
    throw invalidArgument(
      "auth.oidc.jwksFile",
      (spell) => `cannot be combined with ${spell("auth.oidc.jwksUrl")} or ${spell("auth.oidc.bearerTokenFile")}`,
    );
  if (jwksFile === undefined && !isSafeUrl(jwksUrl ?? issuer, allowHttp))
    throw invalidArgument(
      jwksUrl === undefined ? "auth.oidc.issuer" : "auth.oidc.jwksUrl",
      (spell) =>
        "must be an https URL, or an http URL of a loopback address; " +
        `on a trusted network, set ${spell("auth.oidc.allowHttp")} to permit http`,
    );
  for (const [name, file] of Object.entries({ jwksFile, bearerTokenFile })) if (file !== undefined) checkReadable(file, name);
  return {
    ...{ issuer, issuerAliases, audience, userClaim, rolesClaim, allowRoot, allowHttp, jwksUrl, jwksFile, bearerTokenFile },
    ca: ca === undefined ? undefined : readPem(ca, "auth.oidc.ca"),
    // The variables are read here because server threads have no environment.
    // oxlint-disable-next-line node/no-process-env -- the convention of all HTTP clients
    proxy: readProxyVariables(process.env),
  };
}

function checkNonEmptyString(text: unknown, name: string): void {
  if (typeof text !== "string" || text === "") throw invalidArgument(`auth.oidc.${name}`, "must be a non-empty string");
}

function toStringList(value: string | readonly string[], name: string): readonly string[] {
  const values = [value].flat();
  for (const text of values) checkNonEmptyString(text, name);
  return values;
}

function checkReadable(file: string, name: string): void {
  try {
    accessSync(file, constants.R_OK);
  } catch (error) {
    // Omit the system's error message, which quotes the value. A token may have been passed in place of the path.
    throw invalidArgument(`auth.oidc.${name}`, `must be the path of a readable file (${(error as NodeJS.ErrnoException).code})`);
  }
}

/**
 * Returns whether keys may be fetched from this URL: they cannot be tampered with in transit, or
 * the operator accepts that risk.
 */
export function isSafeUrl(text: string, allowHttp = false): boolean {
  const url = URL.parse(text);
  return url?.protocol === "https:" || (url?.protocol === "http:" && (allowHttp || isLoopback(url.hostname)));
}
