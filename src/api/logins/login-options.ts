/** The option `auth` of serve(): how clients show who they are. It is checked here. */
import { isIPv4 } from "node:net";
import { BCRYPT_COSTS } from "../../client/auth/passwords.ts";
import { readPem } from "../../client/certificates/certificate.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions } from "../../client/checks.ts";
import { invalidArgument } from "../../errors.ts";
import { resolveKeySource, type KeySource, type SignedTokenOptions } from "./token-keys.ts";

/** An outside issuer of tokens, which speaks OpenID Connect. */
export interface OidcOptions {
  /**
   * The URL of the issuer, exactly as its tokens name it. It needs https, unless it is on this
   * machine.
   */
  readonly issuer: string;
  /** A token must name this audience. It is usually the id of a client at the issuer. */
  readonly audience: string;
  /** The claim that names the user. Default "sub". Dots lead into objects, as in "a.b". */
  readonly userClaim?: string | undefined;
  /**
   * The claim that lists the roles. A person then needs no account, and is called "oidc:NAME". If
   * this option is missing, the user claim names an account, and that account's roles count.
   */
  readonly rolesClaim?: string | undefined;
  /** Lets the role root count for the issuer's tokens. Default false. */
  readonly allowRoot?: boolean | undefined;
  /** The authorities of the issuer's certificate, as a path or PEM. Default: those of Node.js. */
  readonly ca?: string | Uint8Array | undefined;
}

/** The parts of a client's certificate that can name its user. */
export const CERTIFICATE_USERS = ["cn", "dns", "uri", "email", "none"] as const;

/** How clients log in. All members of a cluster should have the same. */
export interface AuthOptions {
  /**
   * The life of a token, in milliseconds, from 1,000 to a year. Default 300,000. It counts from
   * the last use of a simple token, and from the issue of a signed one.
   */
  readonly tokenTtlMs?: number | undefined;
  /** Issues signed tokens (JWT). Default: etcd's simple tokens. */
  readonly signedTokens?: SignedTokenOptions | undefined;
  /** Also accepts the tokens of this issuer. */
  readonly oidc?: OidcOptions | undefined;
  /** The cost of the passwords that clients set, from 4 to 31. Default 10. */
  readonly bcryptCost?: number | undefined;
  /**
   * Chooses the name of the user when a call has a verified certificate and no token: the common
   * name, the first alternative name of one kind, or nothing. Default "cn".
   */
  readonly certificateUser?: (typeof CERTIFICATE_USERS)[number] | undefined;
  /** Ends a stream with UNAVAILABLE when its token expires. Default false, as with etcd. */
  readonly endStreamsWithToken?: boolean | undefined;
}

/** The options after all checks, with defaults. They can be sent to another thread. */
export interface LoginOptions {
  readonly tokenTtlMs: number;
  readonly signedTokens: KeySource | undefined;
  readonly oidc: IssuerOptions | undefined;
  readonly bcryptCost: number;
  readonly certificateUser: (typeof CERTIFICATE_USERS)[number];
  readonly endStreamsWithToken: boolean;
}

export interface IssuerOptions extends OidcOptions {
  readonly userClaim: string;
  readonly ca: string | undefined;
}

const KNOWN = new Set(["tokenTtlMs", "signedTokens", "oidc", "bcryptCost", "certificateUser", "endStreamsWithToken"]);
const KNOWN_OIDC = new Set(["issuer", "audience", "userClaim", "rolesClaim", "allowRoot", "ca"]);
/** Etcd has the same default. */
const TOKEN_TTL_MS = 300_000;
/** The shortest and the longest life of a token, in milliseconds. */
export const TOKEN_TTLS = { min: 1_000, max: 31_536_000_000 } as const;

/** Checks the options, and reads the keys. Throws INVALID_ARGUMENT. */
export function resolveLoginOptions(options: AuthOptions = {}): LoginOptions {
  checkOptions(options, KNOWN, "auth");
  const { tokenTtlMs = TOKEN_TTL_MS, bcryptCost = BCRYPT_COSTS.usual, certificateUser = "cn" } = options;
  const { signedTokens, oidc, endStreamsWithToken = false } = options;
  checkNumber(tokenTtlMs, "auth.tokenTtlMs", TOKEN_TTLS);
  checkNumber(bcryptCost, "auth.bcryptCost", BCRYPT_COSTS);
  checkChoice(certificateUser, "auth.certificateUser", CERTIFICATE_USERS);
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

function resolveOidc(options: OidcOptions): IssuerOptions {
  checkOptions(options, KNOWN_OIDC, "auth.oidc");
  const { issuer, audience, userClaim = "sub", rolesClaim, allowRoot, ca } = options;
  for (const [name, text] of Object.entries({ issuer, audience, userClaim, ...(rolesClaim === undefined ? {} : { rolesClaim }) }))
    if (typeof text !== "string" || text === "")
      throw invalidArgument(`auth.oidc.${name}`, "it must be a text that is not empty");
  if (!isSafeUrl(issuer)) throw invalidArgument("auth.oidc.issuer", "it must be a URL with https, or with http on this machine");
  checkFlag(allowRoot, "auth.oidc.allowRoot");
  return { issuer, audience, userClaim, rolesClaim, allowRoot, ca: ca === undefined ? undefined : readPem(ca, "auth.oidc.ca") };
}

/** Tells whether nobody on the network can change what is read from this URL. */
export function isSafeUrl(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, hostname } = new URL(text);
  const isLoopback = hostname === "localhost" || hostname === "[::1]" || (isIPv4(hostname) && hostname.startsWith("127."));
  return protocol === "https:" || (protocol === "http:" && isLoopback);
}
