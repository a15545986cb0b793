/**
 * Reads from the disk who this member is and where its log stands. When a member is made, its
 * identity comes first, as "pending". Then comes the log. Then the identity says "active". So an
 * active member without a log has lost something that others may count on. The same is true of a
 * log without an identity. Both are refused.
 */
import { markOf, type ClockMark } from "../../core/raft/lease-clock.ts";
import { configurationOf } from "../../core/raft/membership.ts";
import type { RecoveredLog } from "../../core/raft/ready.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { parseMemberPlaces } from "../../host/address.ts";
import type { Random } from "../../host/random.ts";
import type { Storage } from "../../storage/storage.ts";
import { isAlone } from "./founding-list.ts";
import { foundingMeta, isSameFounding } from "./founding.ts";
import { checkIdentity, decodeIdentity, encodeIdentity, newIdentity } from "./identity.ts";
import { joiningIdentity } from "./joining.ts";
import type { Identity, RestoredBackup } from "../context/node-context.ts";
import type { Environment } from "../context/environment.ts";
import type { NodeOptions, PeerListener } from "../context/node-options.ts";

/** `log` is undefined while the cluster is being founded. Rejects with CORRUPT or INCOMPATIBLE. */
export async function recoverMember(
  storage: Storage,
  options: NodeOptions,
  environment: Pick<Environment, "random" | "machineAddresses">,
): Promise<{ readonly identity: Identity; readonly log: RecoveredLog | undefined }> {
  const { identity: bytes, log } = storage.recovered;
  if (bytes === undefined && log !== undefined) throw lost("identity", "a log is there, and no identity file");
  const stored =
    bytes === undefined
      ? await beginIdentity(storage, options, environment.random)
      : withCorrectedList(decodeIdentity(bytes), options);
  // The others learn the present address when they take this member in.
  const isKnown = stored.phase === "active" || options.peer === undefined;
  const identity = isKnown ? stored : { ...stored, advertised: advertisedBy(options.peer, environment) };
  const state = stateKind(options);
  const members = identity.phase === "active" && log !== undefined ? memberNames(log) : undefined;
  checkIdentity(identity, { name: options.name === "" ? undefined : options.name, bootstrap: options.bootstrap, state, members });
  if (identity.phase === "active") {
    if (log === undefined) throw lost("log", "the member has taken part, and its log is gone");
    return { identity, log };
  }
  // The identity says that the member begins with a backup, and the log does not.
  if (identity.restored !== undefined && log?.base.lastIncludedIndex !== identity.restored.index)
    throw unfinishedRestore(identity.restored);
  // A member that is not active has no entries and has not voted.
  const hasData = storage.store !== undefined && identity.restored === undefined;
  if (log !== undefined && (hasData || log.lastIndex !== log.base.lastIncludedIndex || log.vote.votedFor !== undefined))
    throw lost("identity", "the member has taken part, and its identity is of before that");
  const hasOthers =
    options.join.length > 0 || Object.keys(options.bootstrap ?? identity.bootstrap ?? {}).some((name) => name !== identity.name);
  if (identity.phase === "joining" && !hasOthers && (identity.removedFrom ?? []).length === 0)
    throw invalidArgument("join", "the data directory was made to join a cluster, and has not done so yet: say whom to ask");
  // This node was founded alone, so it waits for nobody.
  if (identity.phase === "pending" && identity.founding!.configuration.members.length === 1) {
    const founded = await foundLog(storage, identity);
    const active: Identity = { ...identity, phase: "active" };
    await storage.saveIdentity(encodeIdentity(active));
    return { identity: active, log: founded };
  }
  return { identity, log: undefined };
}

/**
 * Until a member has accepted a proposed cluster, no other member depends on its bootstrap list, so a
 * typo can still be corrected. The new list is stored with that proposal.
 */
function withCorrectedList(identity: Identity, { bootstrap }: NodeOptions): Identity {
  const isOpen = identity.phase === "founding" && !isAlone(identity.bootstrap) && !isAlone(bootstrap);
  return isOpen && Object.hasOwn(bootstrap!, identity.name) ? { ...identity, bootstrap } : identity;
}

function memberNames({ base, configurationEntries }: RecoveredLog): readonly string[] | undefined {
  const last = configurationEntries.at(-1);
  return (last === undefined ? base.configuration : configurationOf(last))?.members.map(({ name }) => name);
}

/** Returns what the identity says of the address in the options. */
export function advertisedBy(
  { advertise: address, isAdvertised: isGiven }: PeerListener,
  { machineAddresses }: Pick<Environment, "machineAddresses">,
): NonNullable<Identity["advertised"]> {
  const own = machineAddresses?.() ?? [];
  return {
    address,
    isGiven,
    isOwn: parseMemberPlaces(address)?.some((place) => "host" in place && own.includes(place.host)) === true,
  };
}

/**
 * Returns the options of a member that was here before. It has to say only once that others reach it
 * elsewhere than where it listens. Etcd's settings for this are also only for the first start.
 */
export function withAdvertised(options: NodeOptions, { phase, advertised }: Identity): NodeOptions {
  const { peer } = options;
  if (peer === undefined || peer.isAdvertised || phase !== "active" || advertised?.isGiven !== true) return options;
  return { ...options, peer: { ...peer, advertise: advertised.address, isAdvertised: true } };
}

/** Without this refusal, the wiped first node of a cluster would found a second one beside it. */
const NOBODY_TO_ASK =
  "the data directory is empty, and there is nobody to ask for its cluster. Name other members with `join`. " +
  'To found a new cluster, start once without ifWiped: "replace"';

async function beginIdentity(storage: Storage, options: NodeOptions, random: Random): Promise<Identity> {
  const { bootstrap, join, peer, defaultName } = options;
  const name = options.name === "" ? defaultName : options.name;
  const state = stateKind(options);
  let identity = join.length > 0 ? joiningIdentity({ name, state }, random) : newIdentity({ name, bootstrap, state }, random);
  if (join.length === 0 && isAlone(bootstrap)) {
    if (options.replacesLostDisk && peer !== undefined) throw invalidArgument("ifWiped", NOBODY_TO_ASK);
    const { memberId, incarnation } = identity;
    const peerAddress = bootstrap?.[name] ?? peer?.advertise ?? "";
    const founding = foundingMeta([{ id: memberId, name, peerAddress, clientAddresses: [], incarnation, promotable: false }]);
    identity = { ...identity, phase: "pending", founding };
  }
  await storage.saveIdentity(encodeIdentity(identity));
  return identity;
}

/**
 * Begins the log of a new member with the founding configuration. After a crash, it may have been
 * begun already. It may even have been begun with an earlier founding that another one has replaced
 * meanwhile:
 *
 *   1. The founder A has begun its log with A1, B1 and C1, and loses power before its identity says
 *      "active".
 *   2. B is wiped. When A is up again, it hears of B2, and all accept A1, B2 and C1.
 *
 * A log with B1 in it would refuse B, and count a vote that is lost. The log of a restored backup
 * exists already too, but has no configuration yet.
 */
export async function foundLog(storage: Storage, identity: Identity): Promise<RecoveredLog> {
  const { log } = storage.recovered;
  const base = identity.founding!;
  if (log !== undefined && isSameFounding(log.base, base)) return log;
  await storage.found(base);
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
 * Returns what the log says about the lease clock in its last term. It comes from the entry with
 * which the term began. If the log no longer has that entry, it comes from the log's base.
 */
export async function readClockMark(storage: Storage, log: RecoveredLog): Promise<ClockMark | undefined> {
  const { index } = log.terms.at(-1)!;
  // The first run of a log may have begun before it.
  if (log.terms.length < 2 || index < log.firstIndex) return log.base.clockMark;
  const known = log.tail.find((entry) => entry.index === index);
  const termStart = known ?? (await storage.read({ from: index, through: index, bytesMax: 1 }))[0];
  return termStart === undefined ? undefined : markOf(termStart);
}

export const RESTORED_LOG = "the log of a restored backup";

function unfinishedRestore({ lostCluster }: RestoredBackup): EngineError {
  const found = `a ${lostCluster === undefined ? "restore" : "recovery"} that was not finished, or has lost its log`;
  const advice =
    lostCluster === undefined
      ? "remove it and restore the backup again"
      : "recover it again (Engine.recover, `d-engine recover`)";
  return new EngineError("CORRUPT", `the data directory holds ${found}: ${advice}`, {
    path: "log",
    offset: 0,
    expected: RESTORED_LOG,
    found,
  });
}

export function stateKind(options: NodeOptions): "user" | undefined {
  return options.stateMachine === undefined ? undefined : "user";
}

function lost(what: string, found: string): EngineError {
  return new EngineError("CORRUPT", `the data directory is incomplete: ${found}`, {
    path: what,
    offset: 0,
    expected: "identity and log of one member",
    found,
  });
}
