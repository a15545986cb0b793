/**
 * Role-based access control (RBAC): users, roles and permissions. The model is etcd's, so
 * `etcdctl user` and `etcdctl role` operate on the same data. See docs/security.md.
 */
import type { CallOptions, Key, Target } from "./kv.ts";

/** Grants a role read or write access to a key or range. */
export interface Permission {
  readonly access: "read" | "write" | "readwrite";
  /** In responses, a key is a string if it is valid UTF-8, and a range is a prefix where possible. */
  readonly target: Target;
}

export interface AuthUser {
  readonly name: string;
  /** Sorted by name. The "root" role grants all permissions. */
  readonly roles: readonly string[];
}

export interface AuthRole {
  readonly name: string;
  readonly permissions: readonly Permission[];
}

export interface NewUser {
  /** 1 to 256 characters. */
  readonly name: string;
  /** 1 to 72 bytes. Omit it for users of client certificates, external token issuers or engine.as(). */
  readonly password?: string | undefined;
  readonly roles?: readonly string[] | undefined;
}

export interface AuthStatus {
  readonly enabled: boolean;
  /** Starts at 1 and increments with every change to a user or role. */
  readonly revision: number;
}

/**
 * The user or prefix that limits apply to. A prefix is 1 to 256 bytes; in responses it is a string
 * if it is valid UTF-8.
 */
export type LimitTarget = { readonly user: string } | { readonly prefix: Key };

/**
 * The limits of a user or a prefix. All are integers. An omitted limit has its default, or else is unlimited.
 *
 * A transaction counts by its net effect. Each key of `getMany` is an operation, a scan is one, and a watch is none. A
 * prefix with limits has at most 256 bytes. Deleting a user deletes its limits. OpenID Connect callers with a roles
 * claim have only the limits of prefixes and the defaults.
 */
export interface UsageLimits {
  /**
   * Maximum total size of live keys and values. For a prefix this counts the keys under it; for a
   * user, every key the user may write. A write that would exceed this or `maxKeys` rejects with
   * NO_SPACE.
   */
  readonly maxBytes?: number | undefined;
  readonly maxKeys?: number | undefined;
  /** Maximum open watches per member. Additional watches fail with OVERLOADED. */
  readonly maxWatches?: number | undefined;
  /**
   * Maximum rate of reads, writes and lease grants per member; at least 1. Bursts of up to one
   * second's worth are allowed, and the excess rejects with OVERLOADED. Deletes and lease
   * keep-alives are not counted.
   */
  readonly maxOperationsPerSecond?: number | undefined;
  /**
   * Maximum number of live leases created by the user, including those of keys with `ttlMs`.
   * Additional grants reject with OVERLOADED. Applies only to users. Defaults to 250,000, or
   * unlimited with the "root" role.
   */
  readonly maxLeases?: number | undefined;
  /**
   * Maximum number of deduplication sessions. Each connect() client that writes uses one;
   * additional clients still work, but do not retry writes. Applies only to users. Defaults to
   * 1,024, or unlimited with the "root" role.
   */
  readonly maxSessions?: number | undefined;
  /**
   * Maximum number of open scans and multi-page ranges per member. Additional ones reject with
   * OVERLOADED. Applies only to users. Defaults to 2,500, or unlimited with the "root" role.
   */
  readonly maxScans?: number | undefined;
}

export interface LimitStatus {
  readonly target: LimitTarget;
  readonly limits: UsageLimits;
  readonly used: {
    /**
     * `bytes` and `keys` are tracked only if `maxBytes` or `maxKeys` is set, and are the same on
     * all members.
     */
    readonly bytes: number | undefined;
    readonly keys: number | undefined;
    /** Each is present only if its limit is set. */
    readonly leases?: number;
    readonly sessions?: number;
    /**
     * These counts are local to the responding member. Operations are counted since the limits were
     * set or the member started.
     */
    readonly watches: number;
    readonly operations: number;
    readonly rejectedOperations: number;
  };
}

/**
 * Every change is replicated through the log and applies to all subsequent writes. All calls reject
 * with NOT_FOUND for a missing user, role or permission, with ALREADY_EXISTS for a name that is
 * taken, and with PERMISSION_DENIED unless the caller is the application or has the "root" role.
 *
 * A name has at most 256 characters. There can be 65,536 users with 256 roles each, and 65,536 roles with 4,096
 * permissions each, within 16 MiB in total. Adjacent ranges of permissions merge. While auth is enabled, `root` cannot
 * be deleted or lose its role.
 */
export interface Auth {
  /**
   * Enables auth, requiring the clients of all servers to authenticate. Rejects with REJECTED unless
   * the "root" user exists and has the "root" role. Neither can be removed while auth is enabled.
   */
  enable(options?: CallOptions): Promise<void>;
  /** Disables auth, restoring unrestricted access and invalidating all tokens. */
  disable(options?: CallOptions): Promise<void>;
  /** Available to every user. */
  status(options?: CallOptions): Promise<AuthStatus>;

  /** The password is hashed in this process; only the hash is sent and stored. */
  addUser(user: NewUser, options?: CallOptions): Promise<void>;
  /** Invalidates the user's tokens and closes the streams opened with them. */
  changePassword(name: string, password: string, options?: CallOptions): Promise<void>;
  /** Also invalidates the user's tokens. */
  deleteUser(name: string, options?: CallOptions): Promise<void>;
  /** Returns all users, sorted by name. */
  listUsers(options?: CallOptions): Promise<readonly AuthUser[]>;
  grantRole(name: string, role: string, options?: CallOptions): Promise<void>;
  revokeRole(name: string, role: string, options?: CallOptions): Promise<void>;

  addRole(
    role: { readonly name: string; readonly permissions?: readonly Permission[] | undefined },
    options?: CallOptions,
  ): Promise<void>;
  /** Also revokes the role from all users. */
  deleteRole(name: string, options?: CallOptions): Promise<void>;
  /** Returns all roles, sorted by name. */
  listRoles(options?: CallOptions): Promise<readonly AuthRole[]>;
  /**
   * Replaces any existing permission on the same target: granting "read" and then "write" leaves
   * only "write".
   */
  grantPermission(role: string, permission: Permission, options?: CallOptions): Promise<void>;
  /** The target must match a granted permission exactly; partial revocation is not supported. */
  revokePermission(role: string, target: Target, options?: CallOptions): Promise<void>;

  /**
   * Replaces all limits of a user or prefix; `{}` removes them. Limits apply even while auth is
   * disabled. Lowering a limit neither deletes keys nor cancels watches. Rejects with REJECTED if
   * 1,024 other users or prefixes already have limits.
   */
  setLimits(target: LimitTarget, limits: UsageLimits, options?: CallOptions): Promise<void>;
  /**
   * Returns all limits with their current usage, user limits first. A user without the "root" role
   * sees only their own.
   */
  listLimits(options?: CallOptions): Promise<readonly LimitStatus[]>;
}
