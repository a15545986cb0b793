/**
 * Users, roles and permissions. They are etcd's, so `etcdctl user` and `etcdctl role` show and change
 * the same. docs/auth.md is the guide.
 */
import type { CallOptions, Key, Target } from "./kv.ts";

/** Allows a role to read or to write a key or a range. */
export interface Permission {
  readonly access: "read" | "write" | "readwrite";
  /** In answers, a key is text if it is UTF-8, and a range is a prefix if it can be one. */
  readonly target: Target;
}

export interface AuthUser {
  readonly name: string;
  /** The names are sorted. The role "root" allows everything. */
  readonly roles: readonly string[];
}

export interface AuthRole {
  readonly name: string;
  readonly permissions: readonly Permission[];
}

export interface NewUser {
  /** It has 1 to 256 characters. */
  readonly name: string;
  /** It has 1 to 72 bytes. A user without one is for certificates, outside issuers and engine.as(). */
  readonly password?: string | undefined;
  readonly roles?: readonly string[] | undefined;
}

export interface AuthStatus {
  readonly enabled: boolean;
  /** It begins at 1, and each change of a user or a role adds 1. */
  readonly revision: number;
}

/**
 * Names the user or the prefix that has limits. A prefix has 1 to 256 bytes. In answers it is text
 * if it is UTF-8.
 */
export type LimitsOf = { readonly user: string } | { readonly prefix: Key };

/** The limits of a user or a prefix. All are whole numbers. What is left out has its default, or else no limit. */
export interface UsageLimits {
  /**
   * The bytes of the live keys and their values. A prefix counts the keys under it, and a user all keys
   * that it may write. A write that would exceed this, or `keysMax`, rejects with NO_SPACE.
   */
  readonly bytesMax?: number | undefined;
  readonly keysMax?: number | undefined;
  /** The open watches on each member. One more ends with OVERLOADED. */
  readonly watchesMax?: number | undefined;
  /**
   * Reads, writes and grants of leases on each member. It is at least 1. Those of one second may come at
   * once, and more reject with OVERLOADED. Deletions and renewals of leases are not counted.
   */
  readonly operationsPerSecondMax?: number | undefined;
  /**
   * Only for users: the live leases that the user has created, including those of keys with `ttlMs`. One
   * more rejects with OVERLOADED. Default: 250,000, and no limit with the role "root".
   */
  readonly leasesMax?: number | undefined;
  /**
   * Only for users: the sessions that deduplicate retried writes, one for each client of connect() that
   * writes. A further client works without retries. Default: 1,024, and no limit with the role "root".
   */
  readonly sessionsMax?: number | undefined;
  /**
   * Only for users: the open scans and multi-page ranges on each member. One more rejects with OVERLOADED.
   * Default: 2,500, and no limit with the role "root".
   */
  readonly scansMax?: number | undefined;
}

export interface LimitStatus {
  readonly of: LimitsOf;
  readonly limits: UsageLimits;
  readonly used: {
    /** Both are counted only if there is `bytesMax` or `keysMax`. They are equal on all members. */
    readonly bytes: number | undefined;
    readonly keys: number | undefined;
    /** Each is present only if its limit is set. */
    readonly leases?: number;
    readonly sessions?: number;
    /** These are of the member that answers. Operations count from when the limits were set, or it started. */
    readonly watches: number;
    readonly operations: number;
    readonly refusedOperations: number;
  };
}

/**
 * Each change goes through the log, and holds for all writes behind it. All calls reject with
 * NOT_FOUND for a user, a role or a permission that is missing, with ALREADY_EXISTS for a name that is
 * taken, and with PERMISSION_DENIED unless the caller is the application or has the role "root".
 */
export interface Auth {
  /**
   * Turns auth on, so that the clients of all servers must log in. Rejects with REFUSED unless the
   * user "root" exists and has the role "root". While auth is on, neither can be taken away.
   */
  enable(options?: CallOptions): Promise<void>;
  /** Lets everybody do everything again. All tokens become bad. */
  disable(options?: CallOptions): Promise<void>;
  /** Every user may ask this. */
  status(options?: CallOptions): Promise<AuthStatus>;

  /** The password is hashed in this process. Only the hash is sent and stored. */
  addUser(user: NewUser, options?: CallOptions): Promise<void>;
  /** Ends the user's tokens, and the streams that were opened with them. */
  changePassword(name: string, password: string, options?: CallOptions): Promise<void>;
  deleteUser(name: string, options?: CallOptions): Promise<void>;
  /** Returns all users, sorted by name. */
  users(options?: CallOptions): Promise<readonly AuthUser[]>;
  grantRole(name: string, role: string, options?: CallOptions): Promise<void>;
  revokeRole(name: string, role: string, options?: CallOptions): Promise<void>;

  addRole(
    role: { readonly name: string; readonly permissions?: readonly Permission[] | undefined },
    options?: CallOptions,
  ): Promise<void>;
  /** Also takes the role from all users. */
  deleteRole(name: string, options?: CallOptions): Promise<void>;
  /** Returns all roles, sorted by name. */
  roles(options?: CallOptions): Promise<readonly AuthRole[]>;
  /** A permission for the same target is replaced: "read" and then "write" leaves only "write". */
  grantPermission(role: string, permission: Permission, options?: CallOptions): Promise<void>;
  /** The target must be that of a permission. A part of one cannot be revoked. */
  revokePermission(role: string, target: Target, options?: CallOptions): Promise<void>;

  /**
   * Replaces all limits of a user or a prefix, so `{}` removes them. They hold while auth is off, too.
   * A lower limit deletes no key and ends no watch. Rejects with REFUSED if 1,024 others have limits.
   */
  setLimits(of: LimitsOf, limits: UsageLimits, options?: CallOptions): Promise<void>;
  /** Returns all limits with their use, those of users first. A user without the role "root" gets its own. */
  limits(options?: CallOptions): Promise<readonly LimitStatus[]>;
}
