/**
 * Recovers a member's identity and log position from disk. A new member first writes its identity
 * as "pending", then its log, and then marks the identity "active". An active member without a log,
 * or a log without an identity, has therefore lost something that others may rely on, and both are
 * rejected.
 */
import { assert } from "../../../core/assert.ts";
import { decodeClockMark, type ClockMark } from "../../../core/raft/lease-clock.ts";
import type { Configuration } from "../../../core/raft/configuration.ts";
import { configurationOf } from "../../../core/raft/membership.ts";
import type { RecoveredLog } from "../../../core/raft/ready.ts";
import { EngineError, fromWire, invalidArgument, incompatibleError, spellerOf, type Spell } from "../../../errors.ts";
import { parseMemberEndpoints } from "../../../host/network/address.ts";
import type { Random } from "../../../host/random.ts";
import type { Storage } from "../../../storage/storage.ts";
import { isSingleNodeList } from "./bootstrap-list.ts";
import { createInitialBase, isSameInitialBase } from "./initial-base.ts";
import {
  checkDialOnly,
  checkIdentity,
  checkJoinTarget,
  decodeIdentity,
  encodeIdentity,
  createIdentity,
  initialRecord,
  isOlderIdentity,
  joiningIdentity,
} from "./identity.ts";
import type { Identity, RestoredBackup } from "../../context/node-context.ts";
import type { Environment } from "../../context/environment.ts";
import type { NodeOptions, PeerListener } from "../../context/node-options.ts";
import { corruptDataError } from "../../../storage/storage-errors.ts";

/** `log` is undefined while the cluster is bootstrapping. Rejects with CORRUPT or INCOMPATIBLE. */
export async function recoverMember(
  storage: Storage,
  options: NodeOptions,
  environment: Pick<Environment, "random" | "machineAddresses">,
): Promise<{ readonly identity: Identity; readonly log: RecoveredLog | undefined }> {
  const { identity: bytes, log } = storage.recovered;
  if (bytes === undefined && log !== undefined)
    throw incompleteDirectoryError("identity", "the log exists, but the identity file is missing");
  const stored =
    bytes === undefined
      ? await initializeIdentity(storage, options, environment.random)
      : withCorrectedList(decodeIdentity(bytes), options);
  checkDialOnly(stored, options);
  // A member that is not active yet adopts the configured address, which the other members learn when they admit it.
  // One that discovery has prepared is admitted already, and announces a move like any member.
  const keepsStoredAddress = stored.phase === "active" || stored.generation !== undefined || options.peer === undefined;
  const identity = keepsStoredAddress ? stored : { ...stored, advertised: toAdvertised(options.peer, environment) };
  const members = identity.phase === "active" ? log && lastConfiguration(log)?.members.map(({ name }) => name) : undefined;
  const { bootstrap, optionNames } = options;
  checkIdentity(identity, { name: options.name || undefined, bootstrap, members, optionNames });
  checkDiscovered(identity, log, options);
  checkJoinTarget(identity, members, options);
  if (identity.phase === "active") {
    if (log === undefined) throw incompleteDirectoryError("log", "the member was active, but its log is missing");
    if (identity.contradiction !== undefined) throw contradictionError(identity.contradiction);
    // On a full disk, storage saves it once there is space. It reports other failures itself.
    if (isOlderIdentity(bytes!)) await storage.saveIdentity(encodeIdentity(identity)).catch(() => {});
    return { identity, log };
  }
  // The identity says that the member was restored from a backup, but the log does not. A start revision rises in the
  // identity before it does in the log.
  const { restored } = identity;
  const hasRestoredLog =
    restored?.startRevision === undefined ? log?.base.lastIncludedIndex === restored?.index : storage.store !== undefined;
  if (restored !== undefined && !hasRestoredLog) throw unfinishedRestoreError(restored);
  // An inactive member has no entries and has not voted.
  const hasData = storage.store !== undefined && identity.restored === undefined;
  if (log !== undefined && (hasData || log.lastIndex !== log.base.lastIncludedIndex || log.vote.votedFor !== undefined))
    throw incompleteDirectoryError("identity", "the member was active, but its identity file predates that");
  const hasOthers =
    options.join.length > 0 || Object.keys(options.bootstrap ?? identity.bootstrap ?? {}).some((name) => name !== identity.name);
  if (identity.phase === "joining" && !hasOthers && (identity.removedFrom ?? []).length === 0)
    throw invalidArgument(
      "join",
      "the data directory was created to join a cluster and has not joined yet: list the members to contact",
    );
  // A single-node bootstrap has no peers to wait for.
  const initialMembers = identity.initialBase?.configuration.members;
  if (identity.phase === "pending" && initialMembers?.length === 1) {
    const initialLog = await createInitialLog(storage, identity);
    const active: Identity = { ...identity, phase: "active" };
    await storage.saveIdentity(encodeIdentity(active));
    return { identity: active, log: initialLog };
  }
  return { identity, log: undefined };
}

/**
 * Until a member has accepted a proposed cluster, no other member depends on its bootstrap list, so a
 * typo can still be corrected. The new list is stored with that proposal.
 */
function withCorrectedList(identity: Identity, { bootstrap }: NodeOptions): Identity {
  const isCorrectable =
    identity.phase === "bootstrapping" && !isSingleNodeList(identity.bootstrap) && !isSingleNodeList(bootstrap);
  return isCorrectable && Object.hasOwn(bootstrap!, identity.name) ? { ...identity, bootstrap } : identity;
}

export function lastConfiguration({ base, configurationEntries }: RecoveredLog): Configuration | undefined {
  const last = configurationEntries.at(-1);
  return last === undefined ? base.configuration : configurationOf(last);
}

/**
 * Only discovery knows whether an unclaimed or sealed cluster may run. It chooses the cluster before
 * the directory is locked, so another process may have changed the directory since.
 */
function checkDiscovered({ clusterId, phase, generation }: Identity, log: RecoveredLog | undefined, options: NodeOptions): void {
  const { discovered } = options;
  if (discovered === undefined) {
    const isSealed = log !== undefined && lastConfiguration(log)?.isSealed === true;
    if (!isSealed && (generation === undefined || phase === "active")) return;
    const found = isSealed ? "a sealed cluster, which never serves again" : "a cluster that has not started yet";
    const spell = spellerOf(options);
    const message = `the data directory contains ${found}: open it with ${spell("discovery")}, which finds the current cluster`;
    throw incompatibleError(message, "cluster", found, "a running cluster");
  }
  if (clusterId !== "" && clusterId !== (discovered.clusterId ?? clusterId))
    throw new EngineError("IN_USE", `another process has prepared the data directory for cluster ${clusterId}`, {
      resource: "dataDir",
      location: options.directory ?? "",
    });
}

/** Returns the identity's record of the configured address. */
export function toAdvertised(
  { advertise: address, isAdvertised: isConfigured }: PeerListener,
  { machineAddresses }: Pick<Environment, "machineAddresses">,
): NonNullable<Identity["advertised"]> {
  const localAddresses = machineAddresses?.() ?? [];
  return {
    address,
    isConfigured,
    isLocal:
      parseMemberEndpoints(address)?.some((endpoint) => "host" in endpoint && localAddresses.includes(endpoint.host)) === true,
  };
}

/**
 * Returns the options for a restarted member, so that an advertised address that differs from the
 * listen address needs to be configured only once. The corresponding etcd settings also apply only
 * to the first start.
 */
export function withAdvertised(options: NodeOptions, { phase, advertised }: Identity): NodeOptions {
  const { peer } = options;
  if (peer === undefined || peer.isAdvertised || phase !== "active" || advertised?.isConfigured !== true) return options;
  return { ...options, peer: { ...peer, advertise: advertised.address, isAdvertised: true } };
}

/** Without this check, a cluster's wiped first node would bootstrap a second cluster alongside it. */
function describeNoJoinTarget(spell: Spell): string {
  return (
    `the data directory is empty, and there is no member to contact. List other members in ${spell("join")}. ` +
    `To bootstrap a new cluster, start once without ${spell("ifWiped", "replace")}, and with ${spell("bootstrap")}`
  );
}

async function initializeIdentity(storage: Storage, options: NodeOptions, random: Random): Promise<Identity> {
  const { bootstrap, join, peer, defaultName } = options;
  const name = options.name === "" ? defaultName : options.name;
  let identity = join.length > 0 ? joiningIdentity({ name }, random) : createIdentity({ name, bootstrap }, random);
  if (join.length === 0 && isSingleNodeList(bootstrap)) {
    if (options.replacesLostDisk && peer !== undefined)
      throw invalidArgument("ifWiped", describeNoJoinTarget(spellerOf(options)));
    if (options.bootstrapError !== undefined) throw fromWire(options.bootstrapError);
    const initialBase = createInitialBase([initialRecord(identity, bootstrap?.[name] ?? peer?.advertise ?? "")]);
    identity = { ...identity, phase: "pending", initialBase };
  }
  await storage.saveIdentity(encodeIdentity(identity));
  return identity;
}

/**
 * Creates a new member's log from the initial configuration. After a crash the log may already
 * exist, possibly from an earlier bootstrap that has since been superseded:
 *
 *   1. Coordinator A creates its log with A1, B1 and C1, and loses power before its identity
 *      becomes "active".
 *   2. B is wiped. When A comes back it learns of B2, and all accept A1, B2 and C1.
 *
 * A log containing B1 would reject B and count a lost vote. The log of a restored backup also
 * exists already, but has no configuration yet.
 */
export async function createInitialLog(storage: Storage, identity: Identity): Promise<RecoveredLog> {
  const { log } = storage.recovered;
  const base = identity.initialBase;
  assert(base !== undefined, "a member knows its initial configuration before it has a log");
  if (log !== undefined && isSameInitialBase(log.base, base)) return log;
  await storage.bootstrap(base);
  return {
    vote: { term: base.lastIncludedTerm, votedFor: undefined },
    base,
    firstIndex: base.lastIncludedIndex + 1,
    lastIndex: base.lastIncludedIndex,
    terms: [{ index: base.lastIncludedIndex, term: base.lastIncludedTerm }],
    configurationEntries: [],
    tail: [],
  };
}

/**
 * Returns the lease clock mark of the log's last term, from the term's first entry, or from the
 * log's base if that entry has been compacted.
 */
export async function readClockMark(storage: Storage, log: RecoveredLog): Promise<ClockMark | undefined> {
  const { index } = log.terms.at(-1)!;
  // The term's first entry may have been compacted. This is always possible if the log holds only one term.
  if (log.terms.length < 2 || index < log.firstIndex) return log.base.clockMark;
  const cached = log.tail.find((entry) => entry.index === index);
  const termStart = cached ?? (await storage.read({ from: index, through: index, maxBytes: 1 }))[0];
  return termStart === undefined ? undefined : decodeClockMark(termStart);
}

export const RESTORED_LOG = "the log of a restored backup";

function unfinishedRestoreError({ lostCluster }: RestoredBackup): EngineError {
  const found = `a ${lostCluster === undefined ? "restore" : "recovery"} that is unfinished or has lost its log`;
  const advice =
    lostCluster === undefined
      ? "remove it and restore the backup again"
      : "recover it again (Engine.recover, `d-engine recover`)";
  return corruptDataError(`the data directory contains ${found}: ${advice}`, "log", RESTORED_LOG, found);
}

export function contradictionError(problem: string): EngineError {
  const message = `${problem}. This directory may have acknowledged writes that the cluster lacks, so keep a copy of it`;
  return corruptDataError(message, "log", "the cluster's entries", "other entries");
}

function incompleteDirectoryError(path: string, found: string): EngineError {
  return corruptDataError(`the data directory is incomplete: ${found}`, path, "identity and log of one member", found);
}
