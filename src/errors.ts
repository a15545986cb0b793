/**
 * The single error class and its codes. Every error reports whether the write may have been
 * applied. Errors cross threads as plain objects (`toWire`) and are rebuilt on arrival.
 */

/** Maps each code to the type of its `details`. Each code's comment gives its causes and their remedies. */
export interface ErrorDetails {
  /**
   * The call can never succeed as it is written, for example because of an empty key or prefix, an oversized
   * value or an unknown option.
   *
   * `Engine.open` also rejects with this error if the port for other members is unprotected, or if its listen
   * address is not this machine's or is missing from `bootstrap`.
   *
   * A key-value's `key` and `text()` also throw this error if the bytes are not valid UTF-8. Use `keyBytes` and
   * `value` instead.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: fix the argument that `argument` names. `reason` says what is wrong with it.
   */
  INVALID_ARGUMENT: { readonly argument: string; readonly reason: string };
  /**
   * The cluster cannot currently serve the call. Most calls need a leader and a quorum. `reason` says what is missing:
   *
   * - `noQuorum`: This member has been without a quorum for longer than the call's `timeoutMs`. The call fails
   *   immediately and changes nothing.
   * - `noEndpoint`: `connect()` cannot reach any server, or has not reached one for longer than the call's
   *   `timeoutMs`. The message lists each address. Or the connection was lost during a write that cannot be
   *   retried, such as one to etcd.
   * - `noLeader`: The leader was lost while the call was in flight.
   * - `starting`: This member has not started yet, or is reopening
   *   (docs/lifecycle.md#when-the-member-fails).
   * - `failed`: This member has stopped, and cannot reopen by itself, for example because of a corrupt file. See
   *   `state`.
   * - `removed`: This member was removed from the cluster.
   * - `corrupt`: This member's data has diverged from the majority.
   * - `unsealed`: From `close()`: the last member has closed, but failed to seal the backup
   *   (docs/discovery.md#scaling-to-zero), that is, to mark it as complete. Start a member with its data
   *   directory. `mayHaveApplied` is set, because a late request may still complete the seal.
   * - `notLeft`: From `close({ leave: true })`: the engine has closed, but its member may still belong to the cluster. Keep its
   *   data directory, and either start it again or remove it (docs/cluster.md#remove-a-member). `mayHaveApplied` is set if
   *   the removal may still commit.
   * - `noProcess`: A caller without a state machine's code (docs/state-machines.md#call-a-machine-without-its-state) has found
   *   no process that has the machine open.
   *
   * A state machine (docs/state-machines.md#when-copies-diverge) that has diverged in this process
   * rejects its calls with the reason `corrupt`, until it has reloaded.
   *
   * `mayHaveApplied` is true if the leader was lost after the write was submitted.
   *
   * What to do:
   *
   * - For `noLeader` and `starting`, wait a moment, and retry if `isRetryable` is set.
   * - For `noProcess`, start the application, and retry.
   * - For `noEndpoint`, check the addresses in the message, and that the servers are running.
   * - For `noQuorum`, make a majority of the members reachable, and retry. Meanwhile, reads with `consistency:
   *   "eventual"` still work. On a member that has restarted during the outage, they also need `maxStalenessMs:
   *   Infinity`.
   * - For `failed`, see DISK_FAILED and CORRUPT, and then close and reopen the engine.
   * - For `removed`, add the member again (docs/cluster.md#add-a-member). With discovery, it
   *   rejoins by itself.
   * - For `corrupt`, use another member, and repair (docs/troubleshooting.md#repair-a-diverged-member) this
   *   one.
   */
  UNAVAILABLE: {
    readonly reason:
      | "noLeader"
      | "noQuorum"
      | "noEndpoint"
      | "starting"
      | "failed"
      | "removed"
      | "corrupt"
      | "unsealed"
      | "notLeft"
      | "noProcess";
    readonly leader?: string;
  };
  /**
   * The call did not complete within its `timeoutMs`, which is five seconds by default. `waitedFor` says what
   * held it up:
   *
   * - `leader`, `quorum`: Other members, or the bucket of a member that is alone
   *   (docs/discovery.md#a-replica-that-is-alone). The message says which are unreachable, and why.
   * - `queue`: Its turn behind other calls. This has nothing to do with job queues.
   * - `connection`: A server.
   * - `process`: A process that has a state machine open.
   * - `lock`: A lock or an election that another client held. `holder` is that client's `owner`.
   * - `function`: One of your functions, which was still running after the grace period of `close()`.
   * - `job`: A job, or one attempt at it.
   * - `rateLimit`: A rate limiter. If the turn is too far away, `wait()` rejects at once.
   *
   * Once a member has known of an outage for longer than `timeoutMs`, calls fail at once with UNAVAILABLE
   * instead. Calls to a member that has no cluster yet wait for their whole timeout. `waitReady()`,
   * `register()`, `view()` and `lease()` have no default timeout
   * (docs/membership.md#starting-in-any-order).
   *
   * `mayHaveApplied` is true once the write has been sent.
   *
   * What to do: for a leader or quorum, proceed as for UNAVAILABLE. If calls frequently time out in the queue,
   * the member is overloaded: reduce the request rate, or find out what is saturating the disk or CPU. For a
   * lock or a job, pass a longer `timeoutMs`. Make a function return when its `signal` aborts.
   */
  TIMEOUT: {
    readonly timeoutMs: number;
    readonly waitedFor: "leader" | "quorum" | "queue" | "lock" | "job" | "rateLimit" | "function" | "connection" | "process";
    readonly holder?: string;
  };
  /**
   * The `signal` that you passed was aborted. This cancels the wait, not the write.
   *
   * `mayHaveApplied` is true for a write that was in flight.
   *
   * What to do: nothing, if the abort was intentional.
   */
  ABORTED: { readonly reason: unknown };
  /**
   * The engine is closed or closing. Any loop that is still iterating over a watch fails with this error.
   *
   * `mayHaveApplied` is true for a write that was in flight.
   *
   * What to do: if this happens while the process stops, close your servers and workers before the engine
   * (docs/lifecycle.md). Otherwise, open a new engine.
   */
  CLOSED: Record<never, never>;
  /**
   * The call was rejected at once, so that work does not pile up without bound. `limit` names the limit that it
   * reached, such as that on pending calls or watches, and `max` is the limit's value.
   *
   * When you add a job, `maxBacklog` and `queueBytes` mean that the queue is full (docs/queues.md#space), and
   * `storeBytes` means that other data has left it no space. Check that its workers keep up.
   *
   * A backup fails with this error if it is read so slowly that the member would have to keep too many old
   * values for it.
   *
   * If the details include `user` or `prefix`, the call exceeded a user or prefix limit
   * (docs/security.md#limits-for-users-and-prefixes), and `limit` is `maxOperationsPerSecond` or `maxWatches`.
   * `user.maxLeases` and `user.maxScans` are the caller's limits.
   *
   * A write can return values, as a transaction with reads does. `limit: "responseBytes"` means that those
   * values exceed the limit on a response, which is between 8 and 64 MiB, or were compacted before a retry.
   * Unless `mayHaveApplied` is false, the write was applied, so do not retry it. The message has its revision,
   * and you can read the values at the preceding one.
   *
   * `mayHaveApplied` is true if a write was applied but its response could not be returned (`limit:
   * "responseBytes"`), and otherwise false.
   *
   * What to do: wait for `retryAfterMs`, then retry with lower concurrency. If `retryAfterMs` is 0, waiting is
   * unlikely to help; request less data by using `limit` or `scan()`.
   */
  OVERLOADED: {
    readonly limit: string;
    readonly max: number;
    readonly retryAfterMs: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  /**
   * The member is out of space. It is in the `full` state, and rejects everything that grows the data: puts,
   * compare-and-swaps, new locks and tasks, and transactions that can put. Deletes, compaction, leases and reads
   * still work, so it stays ready. `resource` says what has run out.
   *
   * **`quota`** means that the data and its history have reached `limits.maxDataBytes`
   * (docs/capacity.md), and **`keys`** that the number of keys has reached `limits.maxKeys`. Both the
   * leader's limits and this member's apply. d-engine discards old history early to avoid this. Writes resume by
   * themselves once the usage is below 95%.
   *
   * **`disk`** means that the disk is full on the member that received the call, on the leader, or on a majority
   * of the members. d-engine then keeps as much working as it can:
   *
   * - Elections, deletes, compaction and leases use disk space that was reserved for them. Once that is used up,
   *   they wait.
   * - A leader with a full disk transfers the leadership to a member that has space.
   * - The member checks for space every second, and meanwhile shrinks its own files. If keys filled the disk,
   *   deleting them is therefore enough.
   * - If history takes more than 1/64 of the member's files, all members discard it, including the current
   *   revision's events. With `history: "forever"`, you must compact it yourself.
   *
   * In these cases, the store as a whole is not full:
   *
   * - If the details have `user` or `prefix`, only the limit of that user or prefix
   *   (docs/security.md#limits-for-users-and-prefixes) was reached. Delete some of its keys, or raise that limit.
   * - From `Engine.open`, `disk` can mean that a swap of the storage backend
   *   (docs/storage.md#swap-the-backend) had no space for its copy. The data is intact.
   * - From `Engine.open`, `quota` means that the process has too little memory for the data
   *   (docs/processes.md#processes-with-different-amounts-of-memory).
   *
   * `mayHaveApplied` is false for a write that was rejected with this error.
   *
   * What to do: for `quota` and `keys`, delete data that you no longer need, or raise the limit on all members.
   * For `disk`, free up space or delete keys.
   */
  NO_SPACE: {
    readonly resource: "quota" | "disk" | "keys";
    readonly used: number;
    readonly max: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  /**
   * A file operation, such as a sync, failed, and the member has stopped. `Engine.open` rejects with this error.
   * An open engine reopens its member (docs/lifecycle.md#when-the-member-fails) until the disk
   * works again, and `d-engine serve` exits.
   *
   * With another storage backend (docs/storage.md), the message includes that backend's own, and `errno`
   * is the `code` of its error.
   *
   * If `errno` is `EMFILE` or `ENFILE`, the process or system was out of file descriptors for a full minute.
   * Raise the limit (`ulimit -n`) or find the program that is leaking them.
   *
   * `mayHaveApplied` is true for writes that were in flight.
   *
   * What to do: check the disk and the kernel's log.
   */
  DISK_FAILED: { readonly operation: string; readonly path: string; readonly errno: string };
  /**
   * A file is damaged, in a way that a crash during a write cannot explain. Skipping the damage could silently
   * lose acknowledged writes, so the member stops, or fails to start.
   *
   * If the path is `backup`, the backup being restored is truncated or has been modified, and nothing was
   * restored. A data directory is also rejected if a crash interrupted its restore; delete the directory and
   * restore again. If the message refers to a recovery, run the recovery again instead.
   *
   * **With `unsafeNoFsync`**, a power failure can cause this error, or lose acknowledged writes across the
   * cluster undetected. Use it only in tests.
   *
   * `mayHaveApplied` is true for writes that were in flight.
   *
   * What to do: do not edit the file. Keep a copy of the directory, and check the machine's disk and memory.
   *
   * - In a single-member cluster, restore from a backup. To start over without the data, stop the process and
   *   delete the whole directory.
   * - Otherwise, restart the member with `ifWiped: "replace"` (`--if-wiped replace`), so that it joins as a new
   *   member (docs/cluster.md#replace-a-dead-member). If the member found the damage
   *   while it was running, move its directory aside first, because a start reads only the records that are
   *   still in use.
   */
  CORRUPT: { readonly path: string; readonly offset: number; readonly expected: string; readonly found: string };
  /**
   * The store keeps old values (docs/concepts.md#history) only for a while, and then discards, or
   * *compacts*, them. A read, watch or compaction requested a revision that has already been compacted.
   * `compactRevision` is the oldest revision that can be read or watched. A watch through `connect()` also fails
   * with this error if its cluster was restored from a backup, in which case `compactRevision` is the revision
   * of the restored data.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: read the current state and watch from there. A watch with `ifCompacted: "reset"` does this
   * automatically. If your readers often need older revisions, keep more with the `history` option.
   */
  COMPACTED: { readonly compactRevision: number };
  /**
   * The call requested a revision that does not exist yet, for example one from another cluster or from before a
   * restore.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: request a revision no higher than `currentRevision`, or use `minRevision`, which waits.
   */
  FUTURE_REVISION: { readonly currentRevision: number };
  /**
   * The specified lease, member, user, role, permission, schedule or job does not exist or no longer exists.
   * From `Engine.open`, it means that the bucket does not exist.
   *
   * A missing key causes this error only if the call tries to keep its value or lease (`ignoreValue`,
   * `ignoreLease`); in a transaction, `id` is then empty. Otherwise, a missing key is not an error, and `get`
   * returns `undefined`.
   *
   * With `resource: "backup"`, the bucket of a continuous backup (docs/backups.md) does not exist, holds
   * no backup, lacks an object, or does not cover the requested revision or time. `id` is the URL, the object's
   * name or the timeline.
   *
   * The `resource` is `machine` for a state machine that does not exist, or was deleted while it was open.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: a lease that is not found has expired, so grant a new one. For a backup, `d-engine backup list`
   * shows what can be restored.
   */
  NOT_FOUND: {
    readonly resource: "key" | "lease" | "member" | "user" | "role" | "permission" | "job" | "schedule" | "backup" | "machine";
    readonly id: string;
  };
  /**
   * The call tried to create a key, lease, member, user or role that already exists. `resource` and `id`
   * identify it.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: use the existing one, or choose a different ID.
   */
  ALREADY_EXISTS: { readonly resource: "key" | "lease" | "member" | "user" | "role"; readonly id: string };
  /**
   * The call is valid, but the cluster does not allow it in its current state. For example:
   *
   * - The job whose result you are waiting for has failed (`jobFailed`) or was canceled (`jobCanceled`).
   * - A job cannot be retried because another has taken its place (`superseded`).
   * - A job cannot be removed while it is running (`active`), or while it belongs to a BullMQ scheduler
   *   (`scheduled`).
   * - A job staged a transaction whose condition did not hold (`comparison`).
   * - A queue cannot be destroyed while it has workers (`hasWorkers`).
   * - A flow or transaction could rewrite more than 16 MiB of existing jobs (`tooCostly`). Name each job once,
   *   or split it.
   * - An import from Redis (docs/bullmq.md#if-the-import-fails) cannot start (`import`). The
   *   message lists each reason with its remedy.
   * - Another membership change is in progress, or the change would cause quorum loss.
   * - The target of a leadership transfer is not a voter, is unresponsive, or is lagging.
   * - The call tried to disarm an alarm whose cause persists.
   * - A proxy (docs/production.md#behind-a-proxy) rejected a large request from `connect()`. For a
   *   write, `mayHaveApplied` is set.
   * - The call tried to enable auth without the `root` user and its role, or to remove either while auth is
   *   enabled.
   * - The member fell behind and received a full copy of the data, so it can no longer tell what became of a
   *   pending write (`sessionNotFound`, `sessionWindow`). It may have been applied, and is not applied again.
   *
   * `mayHaveApplied` is true for `sessionNotFound` and `sessionWindow`, and for a leadership transfer that a
   * previous leader may have started, and otherwise false.
   *
   * What to do: `reason` identifies the unmet precondition. For a membership change it is a sentence, and `kind`
   * identifies the common cases. After `sessionNotFound` or `sessionWindow`, read the data before retrying the write.
   */
  REJECTED: {
    readonly reason: string;
    readonly kind?: "memberNotFound" | "addressInUse" | "notCaughtUp" | "noQuorum" | "onlyVoter";
  };
  /**
   * You no longer hold a lease (docs/concepts.md#leases), lock, leadership, permit, item, job or registered key,
   * and another process may have it by now. It was not renewed in time, was revoked, or was closed by its
   * holder.
   *
   * A renewal can be late because of quorum loss, or because the application thread was blocked for longer than
   * `maxAppLagMs`. A lock is also lost when its key is deleted, when `maxHoldMs` elapses, or when its client
   * closes.
   *
   * `mayHaveApplied` is false for a write that was rejected with this error.
   *
   * What to do: stop any work that depends on it, and try to reacquire it.
   */
  LOST: {
    readonly resource: "lease" | "lock" | "leadership" | "permit" | "item" | "job" | "key";
    readonly name: string;
    readonly token?: number;
  };
  /**
   * Auth is enabled, and the caller provided no credentials, a wrong password or an invalid token. A token can
   * become invalid before it expires (docs/security.md#authentication).
   *
   * From `Engine.open`, this error means that the join key is wrong, or there are no credentials for the bucket.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: check the password or certificate, and authenticate again.
   */
  UNAUTHENTICATED: { readonly reason: string };
  /**
   * The caller is authenticated, but none of its roles permits the operation. `access` is `read`, `write` or
   * `admin`, and `target` identifies the key or range. If any of several keys could be the cause, as in a
   * transaction or a write with a lease, the message lists them instead. A watch fails with this error when its
   * permission is revoked. From `Engine.open`, it means that the bucket denies access.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: ask an administrator for the permission. docs/security.md#required-permissions lists the permissions
   * that each call requires.
   */
  PERMISSION_DENIED: { readonly access: "read" | "write" | "admin"; readonly target?: string };
  /**
   * A running process, possibly your own, is using the port, or has the data directory open and cannot share it
   * (docs/processes.md#limits). Nothing was changed. The directory lock is released when its process
   * exits, so a stale lock file is harmless. The exception is the lock of another host on a network file system,
   * where the message names the file to delete.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: stop the other process (`pid`, if known), or choose a different directory or port.
   */
  IN_USE: { readonly resource: "dataDir" | "port"; readonly location: string; readonly pid?: number };
  /**
   * The data, or another member, does not fit this engine, and continuing could damage the data. The message
   * says which of these applies:
   *
   * - The data directory belongs to another member or cluster, or was written by a newer version.
   * - The data directory is a copy (docs/guarantees.md#copied-disks), or its replica was superseded
   *   (docs/troubleshooting.md#a-replica-was-superseded).
   * - The data directory needs a storage backend (docs/storage.md#what-can-go-wrong) that cannot be
   *   loaded.
   * - A member uses a different protocol version.
   * - The backup was created by a newer version, or it holds data from etcd that exceeds a limit of d-engine.
   * - A member restarted under its old name with an empty disk
   *   (docs/cluster.md#replace-a-dead-member).
   *
   * `machine()` and the calls of a state machine reject with this error if the process lacks the version that
   * the machine needs (docs/state-machines.md#release-a-second-version).
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: check `dataDir`, `name` and `bootstrap`. If a member's disk was wiped, restore its directory
   * before opening it. If the directory or backup was written by a newer version, use the version given in the
   * message (see Upgrading (docs/cluster.md#upgrading)).
   */
  INCOMPATIBLE: { readonly resource: string; readonly found: string; readonly supported: string };
  /**
   * The server or cluster does not support this feature. Connecting over the network
   * (docs/etcd.md#connecting-to-etcd) lists the features that are unavailable with etcd. If `server`
   * is "Node.js", it is older than version 26. If it is "Deno", the runtime lacks the feature or a permission
   * (docs/production.md#bun-and-deno).
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: upgrade the server or cluster, or avoid the feature.
   */
  UNSUPPORTED: { readonly feature: string; readonly server: string };
  /**
   * A value is not valid for the operation. Each issue has a `message` and, optionally, a `path` into the
   * document.
   *
   * - `increment` found a value that is not a decimal integer, or the sum would not be a safe integer. In a
   *   transaction, `key` is empty.
   * - A document written to or read from a collection does not conform to the schema or codec.
   *
   * `mayHaveApplied` is always false.
   *
   * What to do: fix the document. If the stored value is invalid, overwrite it with `put` or delete it.
   */
  INVALID_VALUE: { readonly key: string; readonly issues: readonly ValueIssue[] };
  /**
   * One of d-engine's checks of its own state has failed, which points to a bug. The member has stopped to
   * protect the data. Unless the error names a log `entry`, the engine reopens it.
   *
   * `mayHaveApplied` is true for writes that were in flight.
   *
   * What to do: please report the error with the invariant text and the version, and keep a copy of the data
   * directory. It is safe to close and reopen the engine. If the error names a log `entry`, it will probably
   * recur at every start, and you must recover the state before that entry
   * (docs/troubleshooting.md#an-entry-cannot-be-applied).
   */
  INTERNAL: { readonly invariant: string; readonly entry?: number };
}

/** One validation problem with a value, in the shape of a Standard Schema issue. */
export interface ValueIssue {
  readonly message: string;
  /** Path from the document root to the invalid part, for example `["address", "zip"]`. */
  readonly path?: readonly PropertyKey[] | undefined;
}

export type ErrorCode = keyof ErrorDetails;

/** A union discriminated by code, so that `switch (error.code)` narrows the type of `details`. */
export type AnyEngineError = { [C in ErrorCode]: EngineError<C> }[ErrorCode];

/** An error as plain data, for sending to another thread. */
export interface WireError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly mayHaveApplied: boolean;
  readonly details: object;
}

const BRAND = Symbol.for("d-engine.EngineError");

/** The error of every failed call. See docs/reference/errors.md for each code and what to do about it. */
export class EngineError<C extends ErrorCode = ErrorCode> extends Error {
  /** "AbortError" for ABORTED, "TimeoutError" for TIMEOUT, and otherwise "EngineError". */
  override readonly name: "EngineError" | "AbortError" | "TimeoutError";
  readonly code: C;
  /**
   * If true, the write may have been applied. If false, it was not and never will be. Always false
   * for reads.
   */
  readonly mayHaveApplied: boolean;
  readonly details: ErrorDetails[C];

  constructor(
    code: C,
    message: string,
    details: ErrorDetails[C],
    options?: { readonly mayHaveApplied?: boolean; readonly cause?: unknown },
  ) {
    super(message, options !== undefined && "cause" in options ? { cause: options.cause } : undefined);
    this.name = code === "ABORTED" ? "AbortError" : code === "TIMEOUT" ? "TimeoutError" : "EngineError";
    this.code = code;
    this.mayHaveApplied = options?.mayHaveApplied ?? false;
    this.details = details;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /**
   * Whether the same call may succeed later and can be retried without being applied twice. True
   * for UNAVAILABLE, TIMEOUT and OVERLOADED, unless the write may have been applied, the node has
   * stopped permanently, or the call asks for more than one response can hold.
   */
  get isRetryable(): boolean {
    const error = this as AnyEngineError;
    if (error.mayHaveApplied) return false;
    if (error.code === "UNAVAILABLE") return !["failed", "removed", "notLeft"].includes(error.details.reason);
    return error.code === "OVERLOADED" ? error.details.retryAfterMs > 0 : error.code === "TIMEOUT";
  }

  /** Also recognizes errors from another copy of the package. */
  static is(error: unknown): error is AnyEngineError;
  static is<C extends ErrorCode>(error: unknown, code: C): error is EngineError<C>;
  static is(error: unknown, code?: ErrorCode): boolean {
    if (typeof error !== "object" || error === null || !(BRAND in error)) return false;
    return code === undefined || (error as { code?: unknown }).code === code;
  }
}

export function toWire(error: EngineError): WireError {
  return { code: error.code, message: error.message, mayHaveApplied: error.mayHaveApplied, details: error.details };
}

export function fromWire({ code, message, mayHaveApplied, details }: WireError): EngineError {
  return new EngineError(code, message, details as ErrorDetails[ErrorCode], { mayHaveApplied });
}

/** Converts a thrown value to an EngineError. Any other type of error is a bug and becomes INTERNAL. */
export function asEngineError(error: unknown): EngineError {
  return EngineError.is(error)
    ? error
    : new EngineError("INTERNAL", `internal error: ${String(error)}`, { invariant: String(error) }, { cause: error });
}

/** Creates the error for a write that was rejected, without effect, for lack of space. */
export function noSpaceError(resource: "quota" | "disk" | "keys", used: number, max: number): EngineError<"NO_SPACE"> {
  const unit = resource === "keys" ? "keys" : "bytes of data and history";
  const option = resource === "keys" ? "limits.maxKeys" : "limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES)";
  const message =
    resource === "disk"
      ? `disk full on this node or on too many members (data files use ${used} bytes)`
      : `quota exceeded (${used} ${unit}, limit ${max}; raise it with ${option})`;
  return new EngineError(
    "NO_SPACE",
    `${message}: writes that grow the data are rejected; deletions, compaction and lease operations still work`,
    { resource, used, max },
  );
}

export function incompatibleError(
  message: string,
  resource: string,
  found: string,
  supported: string,
): EngineError<"INCOMPATIBLE"> {
  return new EngineError("INCOMPATIBLE", message, { resource, found, supported });
}

/** Returns an option as the interface that was used spells it, or with `value` how to set it to that there. */
export type Spell = (option: string, value?: string | boolean) => string;

/** An interface's names for the options that it spells otherwise than the API, such as --if-wiped for `ifWiped`. */
export type OptionNames = Readonly<Record<string, string>>;

export function spellerOf({ optionNames }: { readonly optionNames?: OptionNames | undefined }): Spell {
  return (option, value) => {
    const name = optionNames?.[option];
    if (name !== undefined) return value === undefined ? name : `${name}=${value}`;
    if (value !== undefined) return `${option}: ${JSON.stringify(value)}`;
    // An ordinary word would not look like an option.
    return /^[a-z]+$/.test(option) ? `\`${option}\`` : option;
  };
}

/** The reasons that name other options, for spelledMessageOf(). */
const wordings = /* @__PURE__ */ new WeakMap<EngineError, (spell: Spell) => string>();

/** A `reason` that names other options is a function, so that each interface can word it in its own spelling. */
export function invalidArgument(
  argument: string,
  reason: string | ((spell: Spell) => string),
  options?: ErrorOptions,
): EngineError<"INVALID_ARGUMENT"> {
  if (typeof reason === "string")
    return new EngineError("INVALID_ARGUMENT", `${argument}: ${reason}`, { argument, reason }, options);
  const error = invalidArgument(argument, reason(spellerOf({})), options);
  wordings.set(error, reason);
  return error;
}

/** Like messageOf(), but words INVALID_ARGUMENT with an interface's names. */
export function spelledMessageOf(error: unknown, optionNames: OptionNames = {}): string {
  if (!EngineError.is(error, "INVALID_ARGUMENT")) return messageOf(error);
  const { argument, reason } = error.details;
  // A message that was worded separately has advice which the reason lacks.
  if (error.message !== `${argument}: ${reason}`) return error.message;
  return `${optionNames[argument] ?? argument}: ${wordings.get(error)?.(spellerOf({ optionNames })) ?? reason}`;
}

/** Reports whatever `use` throws as INVALID_ARGUMENT. The reason is the error's message, after `context` if there is one. */
export function blameArgument<T>(argument: string, use: () => T, context?: string): T {
  try {
    return use();
  } catch (error) {
    throw invalidArgument(argument, context === undefined ? messageOf(error) : `${context}: ${messageOf(error)}`);
  }
}

export function rejectUnknownOptions(options: object, known: ReadonlySet<string>, argument: string): void {
  for (const name of Object.keys(options)) {
    if (!known.has(name)) throw invalidArgument(argument, `unknown option ${name}; valid options are ${[...known].join(", ")}`);
  }
}

/** `key` is empty if unknown. The message lists the first three issues. */
export function invalidValue(key: string, issues: readonly ValueIssue[], subject = "value"): EngineError<"INVALID_VALUE"> {
  const descriptions = issues
    .slice(0, 3)
    .map(({ message, path = [] }) => (path.length > 0 ? `${path.map(String).join(".")}: ` : "") + message);
  const message = `the ${subject} of ${key === "" ? "a key" : key} is invalid: ${descriptions.join("; ")}`;
  return new EngineError("INVALID_VALUE", message, { key, issues });
}

/**
 * Rewrites a step's TIMEOUT error to name the timeout of the whole call. For multi-step calls,
 * which give each step the remaining time.
 */
export function withOverallTimeout(error: unknown, timeoutMs: number): unknown {
  if (!EngineError.is(error, "TIMEOUT") || error.details.timeoutMs === timeoutMs) return error;
  const { details, mayHaveApplied, cause } = error;
  const message = error.message.replace(`${details.timeoutMs} ms`, `${timeoutMs} ms`);
  return new EngineError("TIMEOUT", message, { ...details, timeoutMs }, { mayHaveApplied, cause });
}

/** Returns the message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** `limit` names the limit that was reached, and `max` is its value. */
export function overLimitError(message: string, limit: string, max: number, retryAfterMs: number): EngineError<"OVERLOADED"> {
  return new EngineError("OVERLOADED", message, { limit, max, retryAfterMs });
}
