/** Changes to users and roles. Each is encoded as the JSON value of one command. */
import { mapKeyToBytes } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { ROLE_GRANTS_MAX, USER_ROLES_MAX } from "../../limits.ts";
import { asciiJson, parsedFields, isListOf, parseAsciiJson } from "../../ascii-json.ts";
import { isAuthName, isIssuerToken, isTokenId, type IssuerToken } from "./caller.ts";
import { isKeyBound, isGrant, type Grant } from "./grants.ts";
import type { LimitSubject } from "../rejections.ts";
import { readLimitValues, readLimitSubject, type LimitValues } from "./usage-limits.ts";

/** Maximum length of the token digest in a login command, which bounds what a login adds to the log. */
const TOKEN_DIGEST_LENGTH_MAX = 128;

export type AuthChange =
  /** The first `secret` becomes the key that obfuscates lease IDs (AuthStore.leaseCipher). */
  | { readonly kind: "enable"; readonly secret?: string | undefined }
  /** Sets that key, unless there is one, without enabling auth. */
  | { readonly kind: "initSecret"; readonly secret: string }
  | { readonly kind: "disable" }
  /** A user without a hash has no password. */
  | { readonly kind: "addUser"; readonly user: string; readonly hash: string | undefined; readonly roles: readonly string[] }
  | { readonly kind: "changePassword"; readonly user: string; readonly hash: string }
  | { readonly kind: "deleteUser"; readonly user: string }
  | { readonly kind: "grantRole" | "revokeRole"; readonly user: string; readonly role: string }
  | { readonly kind: "addRole"; readonly role: string; readonly grants: readonly Grant[] }
  | { readonly kind: "deleteRole"; readonly role: string }
  | { readonly kind: "grantPermission"; readonly role: string; readonly grant: Grant }
  | { readonly kind: "revokePermission"; readonly role: string; readonly key: string; readonly end: string }
  /** Replaces all limits of a user or a prefix. */
  | { readonly kind: "setLimits"; readonly of: LimitSubject; readonly values: LimitValues }
  /** Revokes one token. `revision` is the one at which it was issued. */
  | { readonly kind: "logOut"; readonly user: string; readonly token: string; readonly revision: number }
  /** Revokes one token of an external issuer. */
  | { readonly kind: "revokeIssuerToken"; readonly user: string; readonly token: IssuerToken }
  /** Asks the members that know this simple token to revoke it. Does not change the auth store. */
  | { readonly kind: "requestLogOut"; readonly digest: string }
  /** Announces the caller's simple token to all members. Does not change the auth store. */
  | { readonly kind: "logIn"; readonly digest: string };

/** Returns whether the value is a well-formed, verifiable bcrypt hash. */
export function isPasswordHash(hash: unknown): hash is string {
  return typeof hash === "string" && /^\$2[aby]\$(?:0[4-9]|[12]\d|3[01])\$[./A-Za-z\d]{53}$/.test(hash);
}

/** Returns whether the value is 128 bits in hex. */
export function isSecret(secret: unknown): secret is string {
  return typeof secret === "string" && /^[\da-f]{32}$/.test(secret);
}

/** Returns whether the change announces or revokes a token. Only members may propose these. */
export function isTokenChange({ kind }: AuthChange): boolean {
  return kind === "logIn" || kind === "logOut" || kind === "requestLogOut" || kind === "revokeIssuerToken";
}

export function packAuthChange(change: AuthChange): Uint8Array {
  return mapKeyToBytes(asciiJson(change));
}

/** Returns undefined if the bytes are not a valid change. Unknown fields are dropped. */
export function readAuthChange(bytes: Uint8Array): AuthChange | undefined {
  const { kind, user, role, hash, roles, grant, grants, key, end, digest, of, values, secret, token, revision } = parsedFields(
    parseAsciiJson(bytes),
  );
  switch (kind) {
    case "enable":
      return secret === undefined ? { kind } : isSecret(secret) ? { kind, secret } : undefined;
    case "initSecret":
      return isSecret(secret) ? { kind, secret } : undefined;
    case "logOut":
      return isAuthName(user) && isTokenId(token) && isCount(revision) ? { kind, user, token, revision } : undefined;
    case "disable":
      return { kind };
    case "addUser":
      if (!isAuthName(user) || !isListOf(roles, USER_ROLES_MAX, isAuthName)) return undefined;
      return hash === undefined || isPasswordHash(hash) ? { kind, user, hash, roles } : undefined;
    case "changePassword":
      return isAuthName(user) && isPasswordHash(hash) ? { kind, user, hash } : undefined;
    case "deleteUser":
      return isAuthName(user) ? { kind, user } : undefined;
    case "grantRole":
    case "revokeRole":
      return isAuthName(user) && isAuthName(role) ? { kind, user, role } : undefined;
    case "addRole":
      return isAuthName(role) && isListOf(grants, ROLE_GRANTS_MAX, isGrant) ? { kind, role, grants } : undefined;
    case "deleteRole":
      return isAuthName(role) ? { kind, role } : undefined;
    case "grantPermission":
      return isAuthName(role) && isGrant(grant) ? { kind, role, grant } : undefined;
    case "revokePermission":
      return isAuthName(role) && isKeyBound(key) && isKeyBound(end) ? { kind, role, key, end } : undefined;
    case "setLimits": {
      const subject = readLimitSubject(of);
      const limitValues = readLimitValues(values);
      return subject && limitValues && { kind, of: subject, values: limitValues };
    }
    case "revokeIssuerToken":
      return isAuthName(user) && isIssuerToken(token) ? { kind, user, token } : undefined;
    case "logIn":
    case "requestLogOut":
      return typeof digest === "string" && digest.length <= TOKEN_DIGEST_LENGTH_MAX ? { kind, digest } : undefined;
    default:
      return undefined;
  }
}
