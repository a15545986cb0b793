/** The options of Engine.open. resolve-options.ts validates them and applies the defaults. */
import type { BackupOptions } from "../backup/options.ts";
import type { AuditOptions } from "./audit-options.ts";
import type { PeerTlsOptions } from "./peer-certificate.ts";
import type { Consistency } from "../protocol/public-types.ts";
import type { ModuleRef } from "../storage/records/record-store.ts";
import type { LogOption } from "../client/logger.ts";
import type { StoreSource } from "../client/backup-access.ts";

/** Where a node listens for other members, and how they authenticate. */
export interface PeerOptions {
  /**
   * The address to listen on for peer connections, such as "0.0.0.0:2380", or "unix:PATH" for an
   * unencrypted Unix socket. Like `advertise` and `bootstrap`, it accepts a comma-separated list,
   * which peers try in order. Required, except with `discovery`, where it defaults to "0.0.0.0:2380".
   *
   * False means that peers cannot connect to this node. It then works as a learner over its own connections, and
   * requires `discovery` or `join`. With `discovery`, that is the default in Render's workers and cron jobs.
   */
  readonly listen?: string | false | undefined;
  /**
   * The address that peers use to reach this node. Defaults to `listen`, and is required if that is
   * a wildcard address. With `discovery`, a wildcard is replaced by this machine's IP addresses.
   */
  readonly advertise?: string | undefined;
  /**
   * TLS for peer connections. Anyone admitted on this port can rewrite the log, so listening beyond
   * loopback requires `tls`, `joinKey` or `insecure`.
   */
  readonly tls?: PeerTlsOptions | undefined;
  /**
   * An alternative to `tls`: a random secret of at least 32 characters, shared by all members. It encrypts peer
   * connections, and only nodes that have it can connect or join. Given a list, the member presents the first key
   * and accepts any of them. It is the key itself, not a path, and has no spaces. Surrounding whitespace is ignored.
   */
  readonly joinKey?: string | readonly string[] | undefined;
  /**
   * Without `tls` or `joinKey`, admits every peer in plaintext, also beyond loopback. Anyone who can reach the port can then
   * rewrite the log. By default, such a member listens only on loopback, and admits only the processes of its own user.
   */
  readonly insecure?: true | undefined;
  /**
   * A voter that the leader cannot reach for this many milliseconds is demoted and replaced by a caught-up learner.
   * Defaults to 600,000 (ten minutes). With `discovery` it defaults to five election timeouts, and a voter whose
   * address refuses connections is replaced at once. Infinity disables it. The leader's setting applies. At least 1,000.
   */
  readonly replaceAfterMs?: number | undefined;
  /**
   * A learner that the leader cannot reach for this many milliseconds is permanently removed. Defaults to 86,400,000
   * (one day), or to 600,000 with `discovery`; Infinity disables it. The leader's setting applies. At least 1,000.
   */
  readonly removeAfterMs?: number | undefined;
  /**
   * Leadership priority, from 0 (the default) to 100. Leadership is transferred to the connected, caught-up voter
   * with the highest priority. That happens after ten election timeouts, and backs off to twenty minutes if the
   * voter keeps stepping down.
   */
  readonly priority?: number | undefined;
  /** This member's availability zone, such as "eu-west-1a". The leader spreads the voters over the declared zones. */
  readonly zone?: string | undefined;
}

export interface HistoryOptions {
  /**
   * Retains history newer than this many milliseconds. With Infinity, age is ignored. Defaults to one hour. Age is
   * accurate to a sixtieth of this, and a node that has just opened treats its history as new.
   */
  readonly maxAgeMs?: number | undefined;
  /** Retains this many revisions regardless of age, subject to the two maximums. Defaults to 10,000. */
  readonly minRevisions?: number | undefined;
  /** Retains at most this many revisions. Defaults to 1,000,000. */
  readonly maxRevisions?: number | undefined;
  /** Retains at most this many logical bytes. Defaults to half of `limits.maxDataBytes`. */
  readonly maxBytes?: number | undefined;
}

export interface LimitOptions {
  /**
   * Quota for keys, values and history, in logical bytes (docs/capacity.md). Once it is reached,
   * writes that grow the data reject with NO_SPACE. Defaults to a quarter of the process's
   * available memory after the first 96 MiB, capped at 2 GiB. The maximum is 4 GiB. Use the same
   * value on all members, because the leader's limit applies. A node also checks its own callers'
   * writes against its own limit.
   *
   * The default is lower in containers below 320 MiB, and also counts
   * the indexes of very many small keys (docs/capacity.md). The data keeps a larger quota
   * that it already has, as far as the memory allows (docs/processes.md). An explicit value always
   * applies, and lowering it evicts the finished jobs that no longer fit.
   */
  readonly maxDataBytes?: number | undefined;
  /** Maximum number of keys. The default and maximum is 16,777,216. Use the same value on all members. */
  readonly maxKeys?: number | undefined;
  /**
   * Maximum request size in bytes, including keys and values. Defaults to 1.5 MiB; at most 16 MiB. At least 1,024.
   * Each operation adds a few tens of bytes. A transaction with jobs, such as a flow, may be five times as large.
   */
  readonly maxRequestBytes?: number | undefined;
  /**
   * Maximum number of in-flight calls. Additional calls reject with OVERLOADED. Defaults to 100,000. At most
   * 10,000,000. Some calls have reserved capacity beyond it (docs/security.md).
   */
  readonly maxPendingCalls?: number | undefined;
  /**
   * Maximum number of watches. Defaults to one per 64 KiB of the process's available memory, clamped to between
   * 1,000 and 1,000,000. A warning is logged at 80%. Can be set from 0 to 10,000,000.
   */
  readonly maxWatches?: number | undefined;
  /**
   * Maximum number of comparisons in a transaction, and of operations in each branch. Defaults to
   * 128; at most 10,000.
   */
  readonly maxTxnOps?: number | undefined;
}

export interface EngineOptions {
  /**
   * The data directory, created if missing. Processes of one user on one host can share it: the first
   * runs the node, and the others attach to it. "memory:" persists nothing and is meant for tests.
   */
  readonly dataDir: string | URL;
  /**
   * Neither attaches to another process nor lets others attach, so a second open fails with IN_USE.
   * Defaults to false. An inline node is always exclusive.
   */
  readonly exclusive?: boolean | undefined;
  /**
   * Whether a framework's build step is evaluating this code. If so, the engine is empty and in memory,
   * joins no cluster and runs no tasks or jobs. Defaults to true during `next build`, and otherwise to false.
   */
  readonly buildStep?: boolean | undefined;
  /**
   * How long to wait for a process that does not share the directory to release it. Defaults to 0, which fails
   * immediately with IN_USE. At most 3,600,000.
   */
  readonly waitForDirMs?: number | undefined;
  /**
   * This member's name, which is stored with its data. Defaults to the hostname. 1 to 255 characters, without
   * control characters, "=" or ",". Reopening with another name rejects with INCOMPATIBLE.
   */
  readonly name?: string | undefined;
  /** If omitted, the node has no peer listener and forms a single-member cluster. */
  readonly peer?: PeerOptions | undefined;
  /**
   * The initial members of a new cluster and their addresses: { n1: "10.0.0.1:2380", ... }. Pass
   * the same list to each. All of them must be up for the initial bootstrap; afterward the option
   * may be kept or omitted. It lists 1 to 64 members, including this one.
   *
   * True makes this the first member of a new cluster, which the others then `join`. Pass it to one member only.
   */
  readonly bootstrap?: Readonly<Record<string, string>> | true | undefined;
  /**
   * Distinguishes clusters that are bootstrapped from the same list, as etcd's --initial-cluster-token
   * does. A member with an empty directory ignores members that run with another token, so a new
   * cluster can replace an old one at the same addresses. It is neither stored nor a credential.
   */
  readonly bootstrapToken?: string | undefined;
  /**
   * Addresses ("host:port") of members of the cluster that a node with a new data directory should
   * join. One reachable member is enough. The node catches up as a learner and is then promoted as
   * soon as that leaves an odd number of voters, up to five. Afterward the option may be kept or
   * omitted. Members on other machines require `peer.tls` or `peer.joinKey`. A directory that has started
   * a cluster alone, and has no other member, rejects it with INCOMPATIBLE. So does one of another cluster.
   */
  readonly join?: readonly string[] | undefined;
  /**
   * Lets identical replicas form one cluster: "s3://bucket/prefix", "postgres://…", "file:///directory" or
   * "dns:name[:port]", or a `pg` pool, a postgres.js instance or an ObjectStore, as in `backup.store`. It
   * replaces `bootstrap` and `join`. Engine.open then resolves only once this replica is ready, and close() leaves
   * the cluster. See docs/discovery.md. Not available with "memory:".
   */
  readonly discovery?: StoreSource | undefined;
  /**
   * With `discovery`, the ID of a cluster that vanished without being sealed. If it stays unreachable, a new cluster
   * starts from the backup, and later writes are lost. It has no effect on other clusters. It also ends the wait for
   * a bucket that was lost.
   */
  readonly abandonCluster?: string | undefined;
  /**
   * With `discovery` and `backup`, a time with its zone, such as "2026-03-01T14:02:00Z". The replica waits until the current
   * cluster has stopped, and then starts one from the backup as it was at that time. Each time is restored only once.
   */
  readonly restoreTo?: string | undefined;
  /**
   * With `discovery` and `backup`, what happens when the cluster has had no leader for 30 seconds, as after the loss of
   * its only replica. "wait", the default, never loses an acknowledged write, and may need an operator. "recover" starts a
   * new cluster from the most recent copy on a replica or in the backup, and loses later writes. Survivors rejoin it, and
   * lose their leases. With this setting, the cluster stops serving when it cannot reach the bucket for 17 to 27 seconds.
   * The leader's setting applies. With PostgreSQL, it also stops when a standby is promoted, until an operator confirms that
   * the old primary is gone. A new cluster or a lone replica recovers without this option, and without loss:
   * see `backup.synchronousForMs`.
   */
  readonly ifQuorumLost?: "wait" | "recover" | undefined;
  /** With `discovery`, aborts the wait for a cluster, so that Engine.open rejects with ABORTED. It has no effect afterward. */
  readonly signal?: AbortSignal | undefined;
  /**
   * "learner" prevents a joining node from being promoted. With `discovery`, a replica fills a vacant vote at once, but
   * takes that of a healthy voter only after ten seconds. "voter" skips this probation, and makes Engine.open wait for the vote.
   */
  readonly role?: "voter" | "learner" | undefined;
  /**
   * What a member does when it restarts with an empty directory. With "fail" (the default), it
   * does not participate. With "replace", it joins as a new member and takes over the lost member's
   * vote, so containers need no volumes as long as a majority of members still have their disks.
   * "replace" also applies to a corrupt directory, whose files are moved to a subdirectory once a
   * quorum of the other members has admitted the replacement. With `discovery`, it is always "replace".
   *
   * With "replace", a closing member also gives up its vote if the running voters would otherwise be no majority
   * (docs/cluster.md#stop-several-members).
   */
  readonly ifWiped?: "fail" | "replace" | undefined;
  /**
   * "worker" (the default) runs the node on its own threads, so a blocked application does not cost it leadership.
   * "inline" runs it on this thread, for tests and bundles. Every fsync then blocks the application.
   */
  readonly thread?: "worker" | "inline" | undefined;
  /**
   * Location of the package's worker.mjs, if it was moved. disk-worker.mjs must be in the same directory.
   *
   * So should lease-worker.mjs, which renews the leases of attached processes and of `connect()`, backup-worker.mjs,
   * which uploads the backup, and password-worker.mjs, which hashes passwords.
   */
  readonly workerUrl?: string | URL | undefined;
  /** Acknowledges writes without fsync, so a power failure loses acknowledged writes. For tests only. */
  readonly unsafeNoFsync?: boolean | undefined;
  /**
   * The storage backend, which holds the member's log and state: "segments" (built in), "sqlite", or a module whose
   * default export opens a `RecordStore` of d-engine/storage. See docs/storage.md.
   *
   * If the directory uses another backend, opening first moves its data, which needs disk space for a second copy. If omitted,
   * the directory keeps its backend, and a new one gets "segments". A module's `options` must be JSON, and are stored on disk.
   *
   * "memory" is experimental. It is "segments" with periodic snapshots in place of records, which writes less but opens slowly.
   *
   * @example
   * const engine = await Engine.open({ dataDir: "./data", recordStore: "sqlite" });
   */
  readonly recordStore?: "segments" | "sqlite" | "memory" | ModuleRef | undefined;
  /**
   * A member starts an election after one to two times this long without a leader, or after a quarter of it (at
   * least 250 ms) if the leader's process has exited. Defaults to 1,000, or five times `heartbeatMs` if that is
   * more. From 10 to 600,000, and at least three times `heartbeatMs`.
   */
  readonly electionTimeoutMs?: number | undefined;
  /** The interval between the leader's heartbeats, from 1 to 60,000. Defaults to 100, at most a third of `electionTimeoutMs`. */
  readonly heartbeatMs?: number | undefined;
  /** The default read consistency. Defaults to "linearizable". */
  readonly consistency?: Consistency | undefined;
  /** If false, reads that request a different consistency are rejected. Defaults to true. */
  readonly allowConsistencyOverride?: boolean | undefined;
  /** Timeout for calls that do not set their own. Defaults to 5,000, or three election timeouts if that is more. */
  readonly timeoutMs?: number | undefined;
  /**
   * The default `leaseTtlMs` of locks, elections, tasks, distributions, presence keys and queue workers, and so the longest
   * wait for the work of a process that was killed. It does not apply to keys. Default: 10,000, or seven election timeouts
   * if that is more. Less than four election timeouts causes a warning, because
   * healthy holders can then lose their work in a failover.
   */
  readonly leaseTtlMs?: number | undefined;
  /**
   * Whether that work moves as soon as this process exits, even by an uncaught exception. Its signals abort first if the process
   * has child processes. Pass false if those or requests in flight need the TTL to end. Default: true.
   *
   * Nothing is released if another thread terminates the engine's thread, or after an uncaught exception on Deno. An
   * `exit` listener that needs a lock to be still held must be added with `process.prependListener()`.
   */
  readonly releaseOnExit?: boolean | undefined;
  /**
   * The deadline of close(), from 0 to 3,600,000. Running functions and `onShutdown` get the first half at most, so that the
   * rest is left for handing over the vote or sealing. Set it to a little less than the time between the stop
   * signal and the kill.
   *
   * Defaults to that time on a platform that Engine.open recognizes, such as 4,500 on Fly.io and 28,000 on Kubernetes.
   * Elsewhere it is 10,000, or 28,000 with `discovery` and `backup`, and a `graceMs` above 5,000 extends it.
   */
  readonly closeTimeoutMs?: number | undefined;
  /**
   * How long all members must have run a newer version before the cluster enables its new features.
   * Until then, any member can be downgraded. `cluster.finishUpgrade()` finalizes the upgrade
   * immediately. Defaults to 86,400,000 (one day); Infinity waits for that call.
   */
  readonly finishUpgradeAfterMs?: number | undefined;
  /** Requests that take at least this long are logged, with where the time went. `Infinity` disables that. Default: 300. */
  readonly slowRequestMs?: number | undefined;
  /**
   * Automatic compaction policy. Revisions newer than `maxAgeMs` (default: one hour) are retained, as are
   * the last `minRevisions` (10,000) of the older ones, subject to hard limits of `maxRevisions`
   * revisions (1,000,000) and `maxBytes` logical bytes (half of `limits.maxDataBytes`). "forever"
   * retains everything until it is compacted manually. Use the same value on all members, because
   * the leader's setting applies.
   */
  readonly history?: HistoryOptions | "forever" | undefined;
  /** The storage quota and other resource limits. See docs/capacity.md. */
  readonly limits?: LimitOptions | undefined;
  /**
   * The application's logger, such as pino's or Nest's, `console.log`, or a function that receives each record.
   * Without it, errors and long waits for a cluster are process warnings. Errors that it throws are ignored.
   */
  readonly log?: LogOption | undefined;
  /**
   * Enables the audit log: one JSON line for every change that a client or user makes through this
   * member, and for every denied call. Disabled by default.
   */
  readonly audit?: AuditOptions | undefined;
  /**
   * Backs up the cluster continuously, as in `{ url: "s3://bucket/prefix", encryptionKey }`. The leader
   * uploads, so use the same value on all members. See docs/backups.md.
   */
  readonly backup?: BackupOptions | undefined;
}

/**
 * The options that an application passes to Engine.open. `D_ENGINE_*` variables supply those that it omits. See
 * docs/reference/options.md.
 */
export interface OpenOptions extends Omit<EngineOptions, "dataDir" | "peer"> {
  /**
   * The data directory, created if missing: a path, a file: URL, or "memory:", which persists nothing. Defaults to
   * D_ENGINE_DATA_DIR, or else to ".d-engine-data" in the root of the project or its workspace. Do not store
   * other files in it. With NODE_ENV=production, the default is used only if it has a store already, or with `discovery` or
   * `ifWiped: "replace"`. A path with whitespace or a quote at either end, or that starts with "~" or a variable, is rejected.
   *
   * A process can have 16 engines on one directory, after which Engine.open returns one that has the same options. On a
   * network file system, the check for a second host needs distinct host names. On Windows, a copy of a directory that
   * is in use must skip the files named `lock`. If the path is too long for a socket and the system has no /proc, a
   * symbolic link to it exists for a moment in the temporary directory.
   */
  readonly dataDir?: string | URL | undefined;
  /**
   * If neither this nor a variable sets a peer option, the node forms a single-member cluster. With one, a new data directory
   * requires `discovery`, `join` or `bootstrap`.
   */
  readonly peer?: PeerOptions | undefined;
  /**
   * Stops the process on SIGINT or SIGTERM, unless the application listens for that signal too. It lets requests and jobs finish,
   * runs the functions of `Engine.onShutdown`, closes the engine within `closeTimeoutMs`, and exits, with status 1 if closing
   * failed. If Engine.open is still pending, it never settles. Further signals are ignored, except that a second Ctrl+C aborts
   * running functions. With a discovery bucket, the process also stops in this way if the engine fails.
   *
   * A process without background work, `onShutdown` or `ref()` counts as an interrupted script, and exits with 130 or 143.
   *
   * If the application does listen, it decides when the process ends. The engine moves leadership away, reports that it is not
   * ready, and keeps serving until the exit or close(). Set it for every data directory and client of the process. Defaults to
   * false. See docs/lifecycle.md.
   *
   * The deadline starts when Node.js delivers the signal, so a blocked event loop delays it. After a handler of
   * `process.once()`, a second signal starts d-engine's own stop.
   */
  readonly handleSignals?: boolean | undefined;
  /**
   * The variables to read, or false for none. Defaults to `process.env`, or to false if `dataDir` is
   * "memory:". The variables describe one member, so pass false for any other engine in the process. That also
   * ignores D_ENGINE_DATA_DIR.
   *
   * @example
   * const shared = await Engine.open(); // D_ENGINE_DATA_DIR, D_ENGINE_JOIN, ...
   * const local = await Engine.open({ dataDir: "./cache", env: false });
   */
  readonly env?: Readonly<Record<string, string | undefined>> | false | undefined;
}
