/**
 * The auth store: a cluster's users and roles, with etcd's rules for changing them. It is part of
 * the replicated state. Threads that authorize calls keep a copy and apply the same changes to it.
 * authorizer.ts decides what a caller may do.
 */
import { isCount } from "../../count.ts";
import {
  AUTH_STORE_BYTES_MAX,
  ROLE_GRANTS_MAX,
  ROLES_MAX,
  USER_REVOCATIONS_MAX,
  USER_ROLES_MAX,
  USERS_MAX,
} from "../../limits.ts";
import type { RejectionCode } from "../rejections.ts";
import { wordsToHex } from "../../bytes.ts";
import { isPasswordHash, isSecret, type AuthChange } from "./auth-change.ts";
import { asciiJson, parsedFields, isListOf } from "../../ascii-json.ts";
import { isAuthName, isTokenId } from "./caller.ts";
import { UsageLimitTable } from "./usage-limits.ts";
import { compareGrants, isGrant, type Grant } from "./grants.ts";
import { IssuerRevocations } from "./issuer-revocations.ts";
import { KeyRangeSet } from "./key-range-set.ts";
import { SpeckCipher } from "./speck-cipher.ts";

/** The high word of the cipher blocks from which a restore derives its new key. Never used for a lease ID. */
const SECRET_BLOCK = 0xffffffff;

/** The auth revision bump applied by a restore. It exceeds any plausible number of changes since the backup. */
export const RESTORE_REVISION_STEP = 1_000_000_000;
/** An offset has 48 bits, so revisions remain safe integers. */
const OFFSET_HEX_DIGITS = 12;

/** The name of the first administrator and of the administrator role. The role need not exist. */
export const ROOT = "root";

/** A user. Immutable: a change creates a new object. */
export interface UserRecord {
  readonly name: string;
  /** A bcrypt hash, or undefined if the user has no password. */
  readonly passwordHash: string | undefined;
  /** Tokens from an earlier auth revision are invalid. Set on creation and password change. */
  readonly since: number;
  /** The IDs of revoked tokens, each with the revision at which it was issued. The oldest revocation is first. */
  readonly revoked: ReadonlyMap<string, number>;
  /** Sorted by name. */
  readonly roles: readonly string[];
  /** The serialized form used in snapshots. */
  readonly text: string;
}

const NONE_REVOKED: ReadonlyMap<string, number> = new Map();

/** A role. Immutable: a change creates a new object. */
export class RoleRecord {
  readonly name: string;
  readonly read: KeyRangeSet;
  readonly write: KeyRangeSet;
  /** The serialized form used in snapshots. */
  readonly text: string;

  /** The grants must be sorted. */
  constructor(name: string, grants: readonly Grant[]) {
    this.name = name;
    this.read = new KeyRangeSet(grants, "read");
    this.write = grants.every(([access]) => access === "readwrite") ? this.read : new KeyRangeSet(grants, "write");
    this.text = asciiJson({ role: name, grants });
  }

  /** Sorted by key. Parsed on every access, because retaining them would double memory use. */
  get grants(): readonly Grant[] {
    return (JSON.parse(this.text) as { readonly grants: readonly Grant[] }).grants;
  }
}

export class AuthStore {
  isEnabled = false;
  /** etcd's authRevision. Incremented by every change except enabling auth. */
  revision = 1;
  /** The revision at which auth was last disabled. Earlier tokens are invalid. */
  tokensFrom = 1;
  /** Encrypts the IDs of the leases that puts create, so that users cannot predict them. */
  leaseCipher: SpeckCipher | undefined = undefined;
  #secret: string | undefined = undefined;
  /** Only apply() and restore() may modify these. */
  readonly limits: UsageLimitTable = new UsageLimitTable();
  readonly issuerRevocations: IssuerRevocations = new IssuerRevocations();
  readonly #users = new Map<string, UserRecord>();
  readonly #roles = new Map<string, RoleRecord>();
  #bytes = 0;

  /** Increases with every change, including enabling auth. */
  get version(): number {
    return 2 * this.revision + (this.isEnabled ? 1 : 0);
  }

  /**
   * Returns the offset added to auth revisions in AuthStatus and in signed tokens. Two clusters
   * restored from the same backup have the same revisions but different IDs, so the offset prevents
   * a token issued by one from being valid in the other.
   */
  revisionOffset(clusterId: string): number {
    return this.tokensFrom > RESTORE_REVISION_STEP ? Number.parseInt(`0${clusterId.slice(-OFFSET_HEX_DIGITS)}`, 16) : 0;
  }

  user(name: string): UserRecord | undefined {
    return this.#users.get(name);
  }

  role(name: string): RoleRecord | undefined {
    return this.#roles.get(name);
  }

  /** Returns the users in insertion order. */
  users(): IterableIterator<UserRecord> {
    return this.#users.values();
  }

  roles(): IterableIterator<RoleRecord> {
    return this.#roles.values();
  }

  /** Applies a change, or returns why it is rejected, in which case nothing changes. */
  apply(change: AuthChange): RejectionCode | undefined {
    if (change.kind === "logIn" || change.kind === "requestLogOut") return this.isEnabled ? undefined : "authDisabled";
    if (change.kind === "enable") return this.#enable(change.secret);
    if (change.kind === "disable" && !this.isEnabled) return undefined;
    if (change.kind === "initSecret" && this.#secret !== undefined) return undefined;
    const rejection = this.#applyChange(change);
    if (rejection === undefined) this.revision++;
    return rejection;
  }

  #enable(secret: string | undefined): RejectionCode | undefined {
    const root = this.#users.get(ROOT);
    if (root === undefined) return "rootMissing";
    if (!root.roles.includes(ROOT)) return "rootRoleMissing";
    this.isEnabled = true;
    this.#initSecret(secret);
    return undefined;
  }

  #initSecret(secret: string | undefined): void {
    if (secret === undefined || this.#secret !== undefined) return;
    this.#secret = secret;
    this.leaseCipher = new SpeckCipher(secret);
  }

  /** Invalidates all tokens after a restore, including those issued up to `revisions` changes after the backup. */
  invalidateTokens(revisions: number): void {
    this.revision += revisions;
    this.tokensFrom = this.revision;
    // The log is rewound too, so the old key would repeat lease IDs that users have already seen.
    const cipher = this.leaseCipher;
    if (cipher === undefined) return;
    const secret = [1, 2].map((block) => cipher.encrypt(SECRET_BLOCK, block)).map(({ high, low }) => wordsToHex(high, low));
    this.#secret = undefined;
    this.#initSecret(secret.join(""));
  }

  #applyChange(change: AuthChange): RejectionCode | undefined {
    if (this.isEnabled && removesRoot(change)) return "rootRequired";
    if (change.kind === "initSecret") {
      this.#initSecret(change.secret);
      return undefined;
    }
    if (change.kind === "setLimits") {
      const { of, values } = change;
      return "user" in of && !this.#users.has(of.user) ? "userNotFound" : this.limits.set(of, values, this.revision + 1);
    }
    if (change.kind === "revokeIssuerToken") {
      this.issuerRevocations.add(change.user, change.token);
      return undefined;
    }
    if ("user" in change) return this.#changeUser(change);
    if ("role" in change) return this.#changeRole(change);
    this.isEnabled = false;
    this.tokensFrom = this.revision + 1;
    return undefined;
  }

  #changeUser(change: AuthChange & { readonly user: string }): RejectionCode | undefined {
    const user = this.#users.get(change.user);
    const since = this.revision + 1;
    if (change.kind === "addUser") {
      if (user !== undefined) return "userExists";
      if (!change.roles.every((role) => this.#isGrantable(role))) return "roleNotFound";
      return this.#setUser({ name: change.user, passwordHash: change.hash, since, revoked: NONE_REVOKED, roles: change.roles });
    }
    if (user === undefined) return "userNotFound";
    switch (change.kind) {
      case "changePassword":
        return this.#setUser({ ...user, passwordHash: change.hash, since, revoked: NONE_REVOKED });
      case "logOut":
        return this.#logOut(user, change.token, change.revision);
      case "grantRole":
        return this.#isGrantable(change.role) ? this.#setUser({ ...user, roles: [...user.roles, change.role] }) : "roleNotFound";
      case "revokeRole":
        return user.roles.includes(change.role) ? this.#revoke(user, change.role) : "roleNotGranted";
      default:
        this.#remove(this.#users, user);
        this.limits.remove({ user: user.name });
        return undefined;
    }
  }

  /**
   * Revokes a token. The revocation list is bounded without a clock: evicting an entry raises
   * `since` above that token's revision. Each logout increments the revision, so later tokens stay
   * valid.
   */
  #logOut(user: UserRecord, token: string, issuedAt: number): RejectionCode | undefined {
    const revoked = new Map(user.revoked).set(token, Math.min(issuedAt, this.revision));
    // Revocations must leave space for users and roles.
    const maxRevocations =
      this.#bytes > AUTH_STORE_BYTES_MAX / 2 ? Math.min(user.revoked.size, USER_REVOCATIONS_MAX) : USER_REVOCATIONS_MAX;
    let { since } = user;
    for (const [oldest, revision] of revoked) {
      if (revoked.size <= maxRevocations) break;
      revoked.delete(oldest);
      since = Math.max(since, revision + 1);
    }
    return this.#setUser({ ...user, since, revoked });
  }

  #changeRole(change: AuthChange & { readonly role: string }): RejectionCode | undefined {
    const role = this.#roles.get(change.role);
    if (change.kind === "addRole") return role === undefined ? this.#setRole(change.role, change.grants) : "roleExists";
    if (role === undefined) return "roleNotFound";
    switch (change.kind) {
      case "grantPermission":
        return this.#setRole(role.name, [...role.grants, change.grant]);
      case "revokePermission": {
        const { grants } = role;
        const remaining = grants.filter(([, key, end]) => key !== change.key || end !== change.end);
        return remaining.length === grants.length ? "permissionNotFound" : this.#setRole(role.name, remaining);
      }
      default:
        this.#remove(this.#roles, role);
        for (const user of this.#users.values()) if (user.roles.includes(role.name)) this.#revoke(user, role.name);
        return undefined;
    }
  }

  #isGrantable(role: string): boolean {
    return role === ROOT || this.#roles.has(role);
  }

  #revoke(user: UserRecord, role: string): RejectionCode | undefined {
    return this.#setUser({ ...user, roles: user.roles.filter((other) => other !== role) });
  }

  #setUser({ name, passwordHash, since, revoked, roles: roleNames }: Omit<UserRecord, "text">): RejectionCode | undefined {
    const roles = [...new Set(roleNames)].toSorted();
    if (roles.length > USER_ROLES_MAX) return "authStoreFull";
    const pairs = revoked.size === 0 ? undefined : [...revoked];
    const text = asciiJson({ user: name, hash: passwordHash, since, roles, revoked: pairs });
    return this.#set(this.#users, USERS_MAX, { name, passwordHash, since, revoked, roles, text });
  }

  /** Sets a role's grants. If several cover the same range, the last one wins. */
  #setRole(name: string, unsortedGrants: readonly Grant[]): RejectionCode | undefined {
    const grants = unsortedGrants
      .toSorted(compareGrants)
      .filter((grant, at, sorted) => at + 1 === sorted.length || compareGrants(grant, sorted[at + 1]!) !== 0);
    if (grants.length > ROLE_GRANTS_MAX) return "authStoreFull";
    return this.#set(this.#roles, ROLES_MAX, new RoleRecord(name, grants));
  }

  #set<T extends UserRecord | RoleRecord>(records: Map<string, T>, maxCount: number, record: T): RejectionCode | undefined {
    const previous = records.get(record.name);
    const bytes = this.#bytes + record.text.length - (previous?.text.length ?? 0);
    if ((previous === undefined && records.size >= maxCount) || bytes > AUTH_STORE_BYTES_MAX) return "authStoreFull";
    this.#bytes = bytes;
    records.set(record.name, record);
    return undefined;
  }

  #remove(records: Map<string, unknown>, { name, text }: UserRecord | RoleRecord): void {
    records.delete(name);
    this.#bytes -= text.length;
  }

  /** Serializes the store as JSON strings. A store that was never changed yields none. */
  copy(): string[] {
    if (this.revision === 1) return [];
    const texts = [
      asciiJson({ revision: this.revision, isEnabled: this.isEnabled, tokensFrom: this.tokensFrom, secret: this.#secret }),
    ];
    for (const { text } of this.#roles.values()) texts.push(text);
    for (const { text } of this.#users.values()) texts.push(text);
    texts.push(...this.limits.copy(), ...this.issuerRevocations.copy());
    return texts;
  }

  /** Restores one parsed string from copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const fields = parsedFields(parsed);
    const { user, role, grants, revision, isEnabled, tokensFrom, of, issuerUser, secret } = fields;
    if (of !== undefined) return this.limits.restore(parsed);
    if (issuerUser !== undefined) return this.issuerRevocations.restore(parsed);
    if (isAuthName(role)) return isListOf(grants, ROLE_GRANTS_MAX, isGrant) && this.#setRole(role, grants) === undefined;
    if (isAuthName(user)) {
      const { hash, since, roles, revoked: pairs = [] } = fields;
      if (!(hash === undefined || isPasswordHash(hash)) || !isCount(since)) return false;
      if (!isListOf(roles, USER_ROLES_MAX, isAuthName) || !isListOf(pairs, USER_REVOCATIONS_MAX, isRevocation)) return false;
      const revoked = pairs.length === 0 ? NONE_REVOKED : new Map(pairs);
      return this.#setUser({ name: user, passwordHash: hash, since, revoked, roles }) === undefined;
    }
    // A store at revision 1 serializes to nothing, so it would be missing from the next snapshot.
    if (!isCount(revision) || revision < 2 || typeof isEnabled !== "boolean" || !isCount(tokensFrom) || tokensFrom < 1)
      return false;
    if (secret !== undefined && !isSecret(secret)) return false;
    this.#initSecret(secret);
    Object.assign(this, { revision, isEnabled, tokensFrom });
    return true;
  }
}

function isRevocation(item: unknown): item is readonly [token: string, revision: number] {
  return Array.isArray(item) && item.length === 2 && isTokenId(item[0]) && isCount(item[1]);
}

/** Returns whether the change would remove the root user or its root role. */
function removesRoot(change: AuthChange): boolean {
  if (change.kind === "deleteUser") return change.user === ROOT;
  if (change.kind === "deleteRole") return change.role === ROOT;
  return change.kind === "revokeRole" && change.user === ROOT && change.role === ROOT;
}
