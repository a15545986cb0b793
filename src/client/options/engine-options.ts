/** The options of Engine.open: their types, their checks and their defaults. */
import { SNAPSHOT_LOG_BYTES } from "../../node/stored/snapshots.ts";
import { existsSync, readFileSync, statSync, type Stats } from "node:fs";
import { hostname } from "node:os";
import { resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { DATA_BYTES_MAX, KEYS_MAX, REQUEST_BYTES_MAX, TXN_OPS_CEILING } from "../../core/kv/limits.ts";
import { TXN_OPS_MAX } from "../../core/kv/commands/txn-command.ts";
import { invalidArgument } from "../../errors.ts";
import { usableMemory } from "../../host/node-memory.ts";
import { PRIORITY_MAX } from "../../node/frames/cluster-frames.ts";
import type { NodeOptions, PeerListener } from "../../node/context/node-options.ts";
import { isLoopback, isWildcard, parseMemberPlaces } from "../../host/address.ts";
import type { JoinKeys } from "../../transport/join-key.ts";
import { resolveAudit, type AuditOptions } from "../audit/audit-options.ts";
import type { ThreadAuditSettings } from "../audit/audit-writer.ts";
import { linkTls, readLinkCertificate, type LinkCertificate, type TlsOptions } from "../certificates/link-certificate.ts";
import type { PeerAdmission } from "../certificates/peer-port.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, checkTimeout, describeValue } from "../checks.ts";
import { checkBootstrap, checkJoin, checkName } from "./bootstrap.ts";
import type { Consistency } from "../../node/context/boundary.ts";
import { memoryBounds, WATCHERS_CEILING } from "./memory-bounds.ts";
import type { ModuleRef } from "../../storage/records/record-store.ts";
import { resolveStore } from "./store-option.ts";

export interface PeerOptions {
  /**
   * Where this node listens for other members, such as "0.0.0.0:2380", or "unix:PATH" for a socket
   * in the file system, in clear text. There may be several with commas between them, also in
   * `advertise` and `bootstrap`. The others try one after the other.
   */
  readonly listen: string;
  /**
   * Where the others reach this node. The default is `listen`. It is required if `listen` is a
   * wildcard.
   */
  readonly advertise?: string | undefined;
  /**
   * The certificates of the links. Anybody who is let in at this port can rewrite the log. So
   * beyond loopback it needs `tls`, `joinKey` or `insecure`.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * A random secret of at least 32 characters that all members share, in place of `tls`. It
   * encrypts the links, and only nodes that have it can connect or join. If it is a list, the
   * member shows the first key and accepts all.
   */
  readonly joinKey?: string | readonly string[] | undefined;
  readonly insecure?: true | undefined;
  /**
   * When a voter has not answered the leader for this many milliseconds, a learner that has caught
   * up votes in its place, and the voter becomes a learner. The default is 600,000, which is ten
   * minutes. Infinity means never. The leader's option decides.
   */
  readonly replaceAfterMs?: number | undefined;
  /**
   * A learner that has not answered the leader for this many milliseconds is removed for good. The
   * default is 86,400,000, which is a day. Infinity means never. The leader's option decides.
   */
  readonly removeAfterMs?: number | undefined;
  /**
   * Leadership moves to the voter with the highest priority that is connected and has caught up. From
   * 0, which is the default, to 100.
   */
  readonly priority?: number | undefined;
}

export interface LogRecord {
  readonly level: "debug" | "info" | "warn" | "error";
  readonly message: string;
  readonly fields: Readonly<Record<string, string | number | boolean>>;
}

export interface HistoryOptions {
  /** Keeps what is younger than this many milliseconds. Infinity means that age does not count. */
  readonly ms?: number | undefined;
  readonly revisionsMin?: number | undefined;
  readonly revisionsMax?: number | undefined;
  readonly bytesMax?: number | undefined;
}

export interface LimitOptions {
  /**
   * How many logical bytes (docs/formats.md) the keys, values and history may have. Beyond that,
   * writes that make the data grow reject with NO_SPACE. The default is a quarter of the memory
   * that this process may use beyond the first 96 MiB, and 2 GiB at most. At most 4 GiB are
   * allowed. Give all members the same, because the limit of the leader decides. A node also
   * checks its own callers' writes against its own limit.
   */
  readonly dataBytesMax?: number | undefined;
  /**
   * How many keys there may be. The default is 16,777,216, which is also the largest value. Give
   * all members the same.
   */
  readonly keysMax?: number | undefined;
  /**
   * How many bytes one request may have, with its keys and values. The default is 1.5 MiB, and 16
   * MiB is the most.
   */
  readonly requestBytesMax?: number | undefined;
  /**
   * How many calls may wait for their answers. One more is refused with OVERLOADED. The default is
   * 100,000.
   */
  readonly pendingCallsMax?: number | undefined;
  /**
   * How many watches there may be. The default is one for each 64 KiB that this process may use,
   * from 1,000 to 1,000,000. The log warns at 80 %.
   */
  readonly watchersMax?: number | undefined;
  /**
   * How many comparisons a transaction may have, and how many operations each of its branches. The
   * default is 128, and 10,000 is the most.
   */
  readonly txnOpsMax?: number | undefined;
}

export interface EngineOptions {
  /**
   * The data directory. It is made if it does not exist, and locked while it is open. IN_USE names
   * the process that has it. "memory:" keeps nothing, which is for tests.
   */
  readonly dataDir: string | URL;
  /**
   * How long to wait for another process that still has the directory open. The default is 0,
   * which means IN_USE at once.
   */
  readonly waitForDirMs?: number | undefined;
  /** The name of this member, which is kept with its data. The default is the host's name. */
  readonly name?: string | undefined;
  /** Without this option, the node listens nowhere and is a cluster of one. */
  readonly peer?: PeerOptions | undefined;
  /**
   * The members of a new cluster with their addresses: { n1: "10.0.0.1:2380", ... }. Give the same
   * list to each. All of them must be up once, when the cluster is founded. When it exists, the
   * option may be given again or left out. Without it, a new data directory begins a cluster of
   * this node alone.
   */
  readonly bootstrap?: Readonly<Record<string, string>> | undefined;
  /**
   * Distinguishes clusters that are bootstrapped from the same list, as etcd's --initial-cluster-token
   * does. A member with an empty directory ignores members that run with another token, so a new
   * cluster can replace an old one at the same addresses. It is neither stored nor a credential.
   */
  readonly bootstrapToken?: string | undefined;
  /**
   * The addresses of members ("host:port"), whose cluster a node with a new data directory joins.
   * One that can be reached is enough. The node receives all data as a learner. It becomes a voter
   * as soon as it has them and the number of voters is odd then, five at most. Later the option may
   * be given again or left out. Members on other machines need `peer.tls` or `peer.joinKey`.
   */
  readonly join?: readonly string[] | undefined;
  /** "learner" keeps a node that joins from becoming a voter. The default is "voter". */
  readonly role?: "voter" | "learner" | undefined;
  /**
   * Says what a member does that comes back with an empty directory. With "refuse", the default, it
   * takes no part. With "replace" it joins as a new member and takes over the vote of the lost one,
   * so containers need no volumes. A majority of the members must still have their disks.
   * "replace" also applies to a corrupt directory, whose files are moved to a subdirectory once a
   * quorum of the other members has admitted the replacement.
   */
  readonly ifWiped?: "refuse" | "replace" | undefined;
  /**
   * "worker", the default, runs the node in threads of its own. Then a blocked application costs
   * no leadership. "inline" runs it in this thread, for tests and bundles.
   */
  readonly thread?: "worker" | "inline" | undefined;
  /**
   * Where the package's file worker.mjs is, if it was moved. disk-worker.mjs must lie beside it.
   */
  readonly workerUrl?: string | URL | undefined;
  /**
   * Acknowledges writes before they are on disk. A power cut then loses acknowledged writes, so
   * this is for tests.
   */
  readonly unsafeNoFsync?: boolean | undefined;
  /**
   * Where the data lie beside the log. "segments", the default, is a record store in plain files.
   * "memory" keeps them in memory, and writes an image from time to time. A module is a store of
   * your own (RecordStore in d-engine/storage).
   */
  readonly store?: "segments" | "memory" | ModuleRef | undefined;
  /** The defaults are 1,000 and 100. */
  readonly electionTimeoutMs?: number | undefined;
  readonly heartbeatMs?: number | undefined;
  /** The default is "linearizable". */
  readonly consistency?: Consistency | undefined;
  /** If it is false, a read that asks for another consistency is refused. The default is true. */
  readonly allowConsistencyOverride?: boolean | undefined;
  /** The deadline of every call that has none of its own. The default is 5,000. */
  readonly timeoutMs?: number | undefined;
  /** The default is 10,000. */
  readonly closeTimeoutMs?: number | undefined;
  /**
   * How long all members must have run a newer version before the cluster uses what is new in it.
   * Until then each member can go back to the older version. `cluster.finishUpgrade()` does the
   * same at once. The default is 86,400,000, which is a day. Infinity waits for that call.
   */
  readonly finishUpgradeAfterMs?: number | undefined;
  /**
   * How much history is kept. Revisions that are younger than `ms` are kept, by default those of
   * the last hour. Of the older ones, the last `revisionsMin` are kept (10,000). In any case no
   * more than `revisionsMax` revisions (1,000,000) and `bytesMax` logical bytes (half of
   * `limits.dataBytesMax`) are kept. "forever" keeps everything until it is compacted by hand.
   * Give all members the same, because the leader's option decides.
   */
  readonly history?: HistoryOptions | "forever" | undefined;
  readonly limits?: LimitOptions | undefined;
  /**
   * Gets the messages of the log. Without it nothing is printed. An error that it throws is
   * ignored.
   */
  readonly log?: ((record: LogRecord) => void) | undefined;
  /**
   * Writes a line of JSON for each change that a client or a user makes through this member, and
   * for each call that is denied. Without it there is no audit log.
   */
  readonly audit?: AuditOptions | undefined;
}

/** The settings for the caller's thread. */
export interface EngineSettings {
  readonly consistency: Consistency;
  readonly allowConsistencyOverride: boolean;
  readonly timeoutMs: number;
  readonly closeTimeoutMs: number;
  readonly pendingCallsMax: number;
  readonly requestBytesMax: number;
  readonly txnOpsMax: number;
  /** The results of one entry of the log may have this many bytes on this node. */
  readonly answerBytesMax: number;
  readonly watchersMax: number;
  /** The node sends at most this many bytes to one watch before they are read. */
  readonly watchCreditBytes: number;
  /** A scan holds about this many bytes at a time. */
  readonly scanPageBytes: number;
  /** The shortest time to live of a lease that is kept alive. */
  readonly keptTtlMsMin: number;
  readonly log: ((record: LogRecord) => void) | undefined;
  /**
   * The certificate for links between members. The thread that opened the node watches its files.
   */
  readonly linkCertificate: LinkCertificate | undefined;
  /** Says whether links between members use TLS. */
  readonly isLinkSecure: boolean;
  /** Says who is let in at the port for members. Only the thread that opened the node has it. */
  readonly peerAdmission?: PeerAdmission | undefined;
  readonly audit?: ThreadAuditSettings | undefined;
  /** For an attached thread: the memory in which the member counts for limits (auth/limit-meters.ts). */
  readonly meterMemory?: SharedArrayBuffer | undefined;
}

const KNOWN: ReadonlySet<string> = new Set([
  "dataDir",
  "name",
  "peer",
  "bootstrap",
  "bootstrapToken",
  "join",
  "role",
  "ifWiped",
  "thread",
  "workerUrl",
  "waitForDirMs",
  "unsafeNoFsync",
  "store",
  "electionTimeoutMs",
  "heartbeatMs",
  "consistency",
  "allowConsistencyOverride",
  "timeoutMs",
  "closeTimeoutMs",
  "finishUpgradeAfterMs",
  "history",
  "limits",
  "log",
  "audit",
]);
const KNOWN_HISTORY: ReadonlySet<string> = new Set(["ms", "revisionsMin", "revisionsMax", "bytesMax"]);
const FINISH_UPGRADE_AFTER_MS = 86_400_000;
/** The log begins a new file after this many bytes. */
const LOG_SEGMENT_BYTES = 64 << 20;
/** The node sends a watch this many bytes of events, and then waits until they are taken. */
const WATCH_CREDIT_BYTES = 256 << 10;
/** One page of a scan has about this many bytes. */
const SCAN_PAGE_BYTES = 256 << 10;
/** The defaults of `history`. */
const HISTORY_MS = 3_600_000;
const HISTORY_REVISIONS_MIN = 10_000;
const HISTORY_REVISIONS_MAX = 1_000_000;
/** The defaults of `peer.replaceAfterMs` and `peer.removeAfterMs`. */
const REPLACE_AFTER_MS = 600_000;
const REMOVE_AFTER_MS = 86_400_000;
const KNOWN_PEER: ReadonlySet<string> = new Set([
  "listen",
  "advertise",
  "tls",
  "joinKey",
  "insecure",
  "replaceAfterMs",
  "removeAfterMs",
  "priority",
]);
const KNOWN_LIMITS: ReadonlySet<string> = new Set([
  "dataBytesMax",
  "keysMax",
  "requestBytesMax",
  "pendingCallsMax",
  "watchersMax",
  "txnOpsMax",
]);

/** The result of checking the options. */
export interface ResolvedOptions {
  readonly node: NodeOptions;
  readonly settings: EngineSettings;
  readonly thread: "worker" | "inline";
  readonly workerUrl: URL | undefined;
}

/**
 * Throws INVALID_ARGUMENT. The result is plain data. The caller's objects are not read again, so a
 * later change of them has no effect.
 */
export function resolveOptions(given: EngineOptions): ResolvedOptions {
  if (typeof given !== "object" || given === null) throw invalidArgument("options", "it must be an object with at least dataDir");
  checkOptions(given, KNOWN, "options");
  const options: EngineOptions = { ...given };
  checkOptions(options.limits, KNOWN_LIMITS, "limits");
  const { name, consistency = "linearizable", thread = "worker", log } = options;
  const limits = { ...options.limits };
  const bootstrap = isRecord(options.bootstrap) ? { ...options.bootstrap } : options.bootstrap;
  const { electionTimeoutMs = 1_000, heartbeatMs = 100, timeoutMs = 5_000, closeTimeoutMs = 10_000 } = options;
  const { finishUpgradeAfterMs = FINISH_UPGRADE_AFTER_MS } = options;
  const { requestBytesMax = REQUEST_BYTES_MAX, pendingCallsMax = 100_000, txnOpsMax = TXN_OPS_MAX } = limits;
  const memory = memoryBounds(usableMemory());
  const { dataBytesMax = memory.dataBytesMax, keysMax = KEYS_MAX, watchersMax = memory.watchersMax } = limits;
  checkNumber(dataBytesMax, "limits.dataBytesMax", { min: 1, max: DATA_BYTES_MAX });
  checkNumber(keysMax, "limits.keysMax", { min: 1, max: KEYS_MAX });
  checkChoice(thread, "thread", ["worker", "inline"]);
  // The text "false" counts as true in JavaScript. It must not switch off the syncing of the disk.
  checkFlag(options.unsafeNoFsync, "unsafeNoFsync");
  checkNumber(options.waitForDirMs, "waitForDirMs", { min: 0, max: 3_600_000, integer: false });
  checkFlag(options.allowConsistencyOverride, "allowConsistencyOverride");
  checkChoice(consistency, "consistency", ["linearizable", "lease", "eventual"]);
  checkNumber(heartbeatMs, "heartbeatMs", { min: 1, max: 60_000, integer: false });
  checkNumber(electionTimeoutMs, "electionTimeoutMs", { min: 10, max: 600_000, integer: false });
  if (electionTimeoutMs < 3 * heartbeatMs)
    throw invalidArgument(
      "electionTimeoutMs",
      `it must be at least three times heartbeatMs (${heartbeatMs}), or one late heartbeat costs the leader its place`,
    );
  checkTimeout(timeoutMs);
  checkNumber(closeTimeoutMs, "closeTimeoutMs", { min: 0, max: 3_600_000, integer: false });
  if (finishUpgradeAfterMs !== Number.POSITIVE_INFINITY)
    checkNumber(finishUpgradeAfterMs, "finishUpgradeAfterMs", { min: 0, integer: false });
  checkNumber(requestBytesMax, "limits.requestBytesMax", { min: 1_024, max: 16 << 20 });
  checkNumber(pendingCallsMax, "limits.pendingCallsMax", { min: 1, max: 10_000_000 });
  checkNumber(txnOpsMax, "limits.txnOpsMax", { min: 1, max: TXN_OPS_CEILING });
  checkNumber(watchersMax, "limits.watchersMax", { min: 0, max: WATCHERS_CEILING });
  if (log !== undefined && typeof log !== "function")
    throw invalidArgument("log", `it must be a function, not ${describeValue(log)}`);
  if (name !== undefined) checkName(name, "name");
  const directory = resolveDirectory(options.dataDir);
  const { listener: peer, certificate: linkCertificate } = resolvePeer(options.peer);
  const join = options.join === undefined ? [] : checkJoin(options.join, { peer, bootstrap });
  checkChoice(options.role, "role", ["voter", "learner"]);
  checkChoice(options.ifWiped, "ifWiped", ["refuse", "replace"]);
  if (bootstrap !== undefined) checkBootstrap(bootstrap, { name, peer });
  const { bootstrapToken } = options;
  if (bootstrapToken !== undefined && (typeof bootstrapToken !== "string" || bootstrapToken === ""))
    throw invalidArgument("bootstrapToken", `it must be a non-empty string, not ${describeValue(bootstrapToken)}`);
  return {
    node: {
      directory,
      name: name ?? "",
      defaultName: hostname().slice(0, 255) || "node",
      peer,
      bootstrap,
      bootstrapToken,
      join,
      staysLearner: options.role === "learner",
      replacesLostDisk: options.ifWiped === "replace",
      replaceAfterMs: goneMs(options.peer, "replaceAfterMs", REPLACE_AFTER_MS),
      removeAfterMs: goneMs(options.peer, "removeAfterMs", REMOVE_AFTER_MS),
      priority: options.peer?.priority ?? 0,
      finishUpgradeAfterMs,
      unsafeNoFsync: options.unsafeNoFsync ?? false,
      waitForDirMs: options.waitForDirMs ?? 0,
      electionTimeoutMs,
      heartbeatMs,
      consistency,
      ...resolveHistory(options.history, dataBytesMax),
      dataBytesMax,
      keysMax,
      logMemoryBytesMax: memory.logMemoryBytesMax,
      storeLagBytesMax: memory.storeLagBytesMax,
      pendingBytesMax: memory.pendingBytesMax,
      requestBytesMax,
      watchersMax,
      answerBytesMax: memory.answerBytesMax,
      // Without a directory the whole log lies in memory.
      snapshotLogBytesMin: directory === undefined ? memory.logMemoryBytesMax : SNAPSHOT_LOG_BYTES,
      logSegmentBytes: LOG_SEGMENT_BYTES,
      store: resolveStore(options.store),
      stateMachine: undefined,
      searchDomains: peer === undefined ? [] : readSearchDomains(),
    },
    settings: {
      consistency,
      allowConsistencyOverride: options.allowConsistencyOverride ?? true,
      watchersMax,
      watchCreditBytes: WATCH_CREDIT_BYTES,
      scanPageBytes: SCAN_PAGE_BYTES,
      timeoutMs: timeoutMs === Number.POSITIVE_INFINITY ? Number.MAX_SAFE_INTEGER : timeoutMs,
      closeTimeoutMs,
      pendingCallsMax,
      requestBytesMax,
      txnOpsMax,
      answerBytesMax: memory.answerBytesMax,
      keptTtlMsMin: Math.ceil(3 * heartbeatMs),
      log,
      linkCertificate,
      isLinkSecure: peer?.tls !== undefined && linkCertificate?.optional !== true,
      peerAdmission: admissionOf(options.peer),
      audit: resolveAudit(options.audit),
    },
    thread,
    workerUrl: resolveWorkerUrl(options.workerUrl),
  };
}

function admissionOf(peer: PeerOptions | undefined): PeerAdmission {
  if (peer === undefined || peer.joinKey !== undefined) return "members";
  if (peer.tls === undefined || peer.tls.rejectUnauthorized === false || peer.tls.optional === true) return "anybody";
  return (peer.tls.certNames ?? peer.tls.certHosts ?? peer.tls.certUris) === undefined ? "authority" : "members";
}

function isRecord(value: unknown): boolean {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

type HistorySettings = Pick<NodeOptions, "historyMs" | "historyRevisionsMin" | "historyRevisionsMax" | "historyBytesMax">;

function resolveHistory(history: HistoryOptions | "forever" | undefined, dataBytesMax: number): HistorySettings {
  if (history === "forever") {
    const all = Number.MAX_SAFE_INTEGER;
    return { historyMs: Number.POSITIVE_INFINITY, historyRevisionsMin: 0, historyRevisionsMax: all, historyBytesMax: all };
  }
  if (history !== undefined && (typeof history !== "object" || history === null))
    throw invalidArgument(
      "history",
      `it must be { ms, revisionsMin, revisionsMax, bytesMax } or "forever", not ${describeValue(history)}`,
    );
  checkOptions(history, KNOWN_HISTORY, "history");
  const { ms = HISTORY_MS, revisionsMax = HISTORY_REVISIONS_MAX, bytesMax = Math.floor(dataBytesMax / 2) } = history ?? {};
  if (ms !== Number.POSITIVE_INFINITY) checkNumber(ms, "history.ms", { min: 0, integer: false });
  checkNumber(revisionsMax, "history.revisionsMax", { min: 1 });
  const { revisionsMin = Math.min(HISTORY_REVISIONS_MIN, revisionsMax) } = history ?? {};
  checkNumber(revisionsMin, "history.revisionsMin", { min: 0, max: revisionsMax });
  checkNumber(bytesMax, "history.bytesMax", { min: 0 });
  return { historyMs: ms, historyRevisionsMin: revisionsMin, historyRevisionsMax: revisionsMax, historyBytesMax: bytesMax };
}

function resolveWorkerUrl(workerUrl: string | URL | undefined): URL | undefined {
  if (workerUrl === undefined) return undefined;
  try {
    const url = workerUrl instanceof URL || workerUrl.startsWith("file:") ? new URL(workerUrl) : pathToFileURL(workerUrl);
    if (statSync(url).isFile()) return url;
  } catch {
    // The error is thrown below.
  }
  throw invalidArgument("workerUrl", `it must be the path or the file: URL of a file, not ${describeValue(workerUrl)}`);
}

/** Returns an absolute path, or undefined for "memory:". Throws INVALID_ARGUMENT. */
export function resolveDirectory(dataDir: string | URL): string | undefined {
  if (dataDir instanceof URL) {
    let path: string;
    try {
      path = fileURLToPath(dataDir);
    } catch {
      throw invalidArgument("dataDir", `it must be a file: URL, not ${dataDir.href}`);
    }
    return checkDirectory(path);
  }
  if (typeof dataDir !== "string" || dataDir === "" || dataDir.includes("\0"))
    throw invalidArgument("dataDir", 'it must be a path, a file: URL or "memory:"');
  return dataDir === "memory:" ? undefined : checkDirectory(resolve(dataDir));
}

/**
 * Throws INVALID_ARGUMENT if the path exists and is no directory. The disk's thread finds all
 * other faults.
 */
function checkDirectory(path: string): string {
  let found: Stats | undefined;
  try {
    // With `throwIfNoEntry: false`, later versions of Node.js also return undefined for a path
    // below a file.
    found = statSync(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOTDIR")
      throw invalidArgument("dataDir", `${path} lies below a file: it must be a directory`);
  }
  if (found !== undefined && !found.isDirectory()) throw invalidArgument("dataDir", `${path} is a file: it must be a directory`);
  return path;
}

function goneMs(peer: PeerOptions | undefined, option: "replaceAfterMs" | "removeAfterMs", otherwise: number): number {
  const ms = peer?.[option] ?? otherwise;
  if (ms !== Number.POSITIVE_INFINITY) checkNumber(ms, `peer.${option}`, { min: 1_000, integer: false });
  return ms;
}

interface ResolvedPeer {
  readonly listener: PeerListener | undefined;
  readonly certificate: LinkCertificate | undefined;
}

function resolvePeer(peer: PeerOptions | undefined): ResolvedPeer {
  if (peer === undefined) return { listener: undefined, certificate: undefined };
  checkOptions(peer, KNOWN_PEER, "peer");
  checkFlag(peer.insecure, "peer.insecure");
  checkNumber(peer.priority, "peer.priority", { min: 0, max: PRIORITY_MAX });
  const listen = typeof peer.listen === "string" ? parseMemberPlaces(peer.listen) : undefined;
  if (listen === undefined) throw invalidArgument("peer.listen", `it must be "host:port", not ${describeValue(peer.listen)}`);
  const advertise = peer.advertise ?? peer.listen;
  const advertised = typeof advertise === "string" ? parseMemberPlaces(advertise) : undefined;
  if (advertised === undefined)
    throw invalidArgument("peer.advertise", `it must be "host:port", not ${describeValue(peer.advertise)}`);
  const hosts = advertised.flatMap((place) => ("host" in place ? [place.host] : []));
  if (hosts.some(isWildcard))
    throw invalidArgument("peer.advertise", "others cannot reach a wildcard address: say where they find this node");
  const isOpen = listen.some((place) => "host" in place && !isLoopback(place.host));
  const joinKeys = checkJoinKeys(peer);
  const isEncrypted = peer.tls !== undefined || joinKeys !== undefined;
  if (isOpen && !isEncrypted && peer.insecure !== true) {
    throw invalidArgument(
      "peer.tls",
      "whoever reaches a peer listener can rewrite the log: beyond loopback it needs tls, a joinKey, or insecure: true",
    );
  }
  if (isOpen && peer.tls?.optional === true && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls.optional",
      "true lets anybody who reaches the port rewrite the log: that needs insecure: true",
    );
  if (peer.tls?.rejectUnauthorized === false && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls.rejectUnauthorized",
      "false lets anybody who reaches the port rewrite the log: that needs insecure: true",
    );
  if (isEncrypted && [...listen, ...advertised].some((place) => "path" in place))
    throw invalidArgument(
      joinKeys === undefined ? "peer.tls" : "peer.joinKey",
      "links through a socket in the file system are not encrypted: leave it out, or listen at an address",
    );
  const certificate = peer.tls === undefined ? undefined : readLinkCertificate(peer.tls, hosts[0] ?? "");
  return {
    listener: {
      listen: peer.listen,
      advertise,
      isAdvertised: peer.advertise !== undefined,
      tls: certificate === undefined ? joinKeys : linkTls(certificate),
    },
    certificate,
  };
}

/** A shorter key could be guessed by somebody who has recorded a handshake. */
const JOIN_KEY_LENGTH_MIN = 32;

/** Throws INVALID_ARGUMENT. The error never shows the key. */
function checkJoinKeys({ joinKey, tls }: PeerOptions): JoinKeys | undefined {
  if (joinKey === undefined) return undefined;
  if (tls !== undefined) throw invalidArgument("peer.joinKey", "it takes the place of certificates: give only one of the two");
  const joinKeys = [joinKey].flat().map((key) => (typeof key === "string" ? key.trim() : ""));
  // Each key lets its holder in. Others can guess a path, a comment or the first line of a PEM file.
  if (joinKeys.some((key) => existsSync(key)))
    throw invalidArgument("peer.joinKey", "it is the path of a file: give the text in the file");
  if (joinKeys.length > 0 && joinKeys.every((key) => key.length >= JOIN_KEY_LENGTH_MIN && !/^#|\s/.test(key)))
    return { joinKeys };
  const reason = `it must be a random text of at least ${JOIN_KEY_LENGTH_MIN} characters, without blanks or comments; \`openssl rand -hex 32\` makes one`;
  throw invalidArgument("peer.joinKey", reason);
}

function readSearchDomains(): readonly string[] {
  try {
    const lines = readFileSync("/etc/resolv.conf", "utf8").split("\n");
    return (
      lines
        .findLast((line) => /^\s*search\s/.test(line))
        ?.trim()
        .split(/\s+/)
        .slice(1) ?? []
    );
  } catch {
    return []; // This system has no such file. Names are asked as they are.
  }
}
