/**
 * The identity of a data directory, persisted on first open so that nothing needs to be configured
 * twice and a directory is never used under another name.
 */
import { assert } from "../../../core/assert.ts";
import { decodeJson, encodeJson } from "../../../host/text.ts";
import { isDialOnly, type NodeOptions } from "../../context/node-options.ts";
import type { Identity } from "../../context/node-context.ts";
import { MEMBER_NAME_LENGTH_MAX } from "../../../core/limits.ts";
import type { MemberId, MemberRecord } from "../../../core/raft/configuration.ts";
import { incompatibleError, spellerOf, type Spell } from "../../../errors.ts";
import { isSameListener } from "../../../host/network/address.ts";
import { randomId, type Random } from "../../../host/random.ts";
import { checkFeatureLevel } from "../../../storage/storage-errors.ts";
import { formatBootstrapList, isSingleNodeList, listDigest } from "./bootstrap-list.ts";

/** 1.0.0-rc.4 would misread the directory. It rejects an identity with this field as INCOMPATIBLE, and 1.0.0-rc.5 ignores it. */
const NOT_FOR_RC4 = { state: "kv" } as const;

export function encodeIdentity(identity: Identity): Uint8Array {
  assert(identity.incarnation !== "", "a data directory has an incarnation from its creation");
  return encodeJson({ ...identity, ...NOT_FOR_RC4 });
}

/** Returns whether an earlier release stored this identity, so that it must be stored again. */
export function isOlderIdentity(bytes: Uint8Array): boolean {
  return !("state" in (decodeJson(bytes) as Identity));
}

/** The content is trusted, because storage has verified the file's checksum and version. Throws INCOMPATIBLE. */
export function decodeIdentity(bytes: Uint8Array): Identity {
  const { state: _, ...identity } = decodeJson(bytes) as Identity & Partial<typeof NOT_FOR_RC4>;
  const { bootstrap, initialBase } = identity;
  const level = initialBase?.configuration.featureLevel ?? identity.restored?.featureLevel;
  if (level !== undefined) checkFeatureLevel("the data directory", level);
  // JSON omits undefined fields.
  return { ...identity, bootstrap, initialBase };
}

/** Returns a member's initial identity. A multi-member cluster gets its ID later (bootstrap.ts). */
export function createIdentity(
  { name, bootstrap, restored }: Pick<Identity, "name" | "bootstrap" | "restored">,
  random: Random,
): Identity {
  const ids = {
    memberId: randomId(random),
    incarnation: randomId(random),
    clusterId: isSingleNodeList(bootstrap) ? randomId(random) : "",
  };
  const optional = restored === undefined ? {} : { restored };
  return { ...ids, name, bootstrap, phase: "bootstrapping", initialBase: undefined, ...optional };
}

/** Returns the identity of a node that has yet to join a cluster. IDs are never reused. */
export function joiningIdentity({ name, advertised }: Pick<Identity, "name" | "advertised">, random: Random): Identity {
  const ids = { memberId: randomId(random), incarnation: randomId(random), clusterId: "" };
  const optional = advertised === undefined ? {} : { advertised };
  return { ...ids, name, bootstrap: undefined, phase: "joining", initialBase: undefined, ...optional };
}

/**
 * Returns whether the member joined, or is about to join, a cluster that others bootstrapped, or
 * its cluster was recovered from a survivor. For such a member, a bootstrap list only supplies
 * addresses to contact.
 */
export function hasJoined({ phase, joinedIndex, restored }: Identity): boolean {
  return phase === "joining" || joinedIndex !== undefined || restored?.lostCluster !== undefined;
}

/**
 * Checks the directory's identity against the caller's options. The name may be repeated or
 * omitted, but not changed.
 */
export function checkIdentity(
  identity: Identity,
  options: {
    readonly name: string | undefined;
    readonly bootstrap: Readonly<Record<string, string>> | undefined;
    /** Member names according to the log, for an active member. */
    readonly members?: readonly string[] | undefined;
    readonly optionNames?: NodeOptions["optionNames"];
  },
): void {
  if (options.name !== undefined && ![options.name, uniqueName(options.name, identity.memberId)].includes(identity.name)) {
    const message =
      `the data directory belongs to member ${identity.name}, not ${options.name}: ` +
      `open it under its own name, or give ${options.name} a separate directory`;
    throw incompatibleError(message, "member name", identity.name, options.name);
  }
  const { bootstrap: configured } = options;
  const { bootstrap: stored } = identity;
  if (configured === undefined || hasJoined(identity)) return;
  if (stored !== undefined && listDigest(configured) === listDigest(stored)) return;
  // Both say that this member was the first.
  if (stored === undefined && isSingleNodeList(configured)) return;
  // Tolerate a changed list, because members join, leave and move. However, a list of only unknown members describes a
  // cluster that this directory will never be part of.
  if (options.members?.some((name) => name !== identity.name && Object.hasOwn(configured, name)) === true) return;
  const found = stored === undefined ? "none" : formatBootstrapList(stored);
  throw incompatibleError(
    describeListMismatch(identity, spellerOf(options)),
    "bootstrap list",
    found,
    formatBootstrapList(configured),
  );
}

function describeListMismatch({ bootstrap, phase }: Identity, spell: Spell): string {
  if (bootstrap === undefined)
    return (
      `the data directory contains a single-node cluster; a ${spell("bootstrap")} list cannot change its membership. ` +
      `To keep its data, omit the list and give the others ${spell("join")}. ` +
      "To be one of the listed members, use an empty directory"
    );
  if (phase === "bootstrapping")
    return (
      "the data directory was created to bootstrap a multi-member cluster that has not formed yet: " +
      "to start without the other members, empty the directory"
    );
  return (
    `the data directory belongs to a different cluster: its stored bootstrap list differs from ${spell("bootstrap")}; ` +
    "open it with its own list or none, or choose another directory"
  );
}

/**
 * Throws INCOMPATIBLE if a member that started a cluster alone, and still is alone, is told to join others. It would serve beside
 * their cluster, and grant its locks a second time. For any other member, `join` only supplies addresses to contact.
 */
export function checkJoinTarget(identity: Identity, members: readonly string[] | undefined, options: NodeOptions): void {
  const isAlone = !hasJoined(identity) && isSingleNodeList(identity.bootstrap) && (members?.length ?? 1) === 1;
  const others = options.join.filter((address) => !isSameListener(options.peer?.advertise ?? "", address));
  if (!isAlone || others.length === 0 || options.discovered !== undefined) return;
  const message =
    `the data directory contains a cluster of its own, ${identity.clusterId}, so it cannot join ${others.join(", ")}. ` +
    "To join them, use an empty directory, and keep this one until you have exported its data. " +
    `To keep this cluster, remove ${spellerOf(options)("join")}, and let the others join this member`;
  throw incompatibleError(message, "cluster", `cluster ${identity.clusterId}`, "an empty directory, or one that has joined");
}

/** Returns the name under which a replica joins if another member has its own. */
export function uniqueName(name: string, id: MemberId): string {
  const suffix = `-${id.slice(0, 6)}`;
  return name.slice(0, MEMBER_NAME_LENGTH_MAX - suffix.length) + suffix;
}

/** Throws INCOMPATIBLE if a node that only dials is given the directory of a member that may have a vote. */
export function checkDialOnly(identity: Identity | undefined, options: NodeOptions): void {
  if (!isDialOnly(options) || identity === undefined || identity.phase === "joining" || identity.advertised?.address === "")
    return;
  const message =
    `the data directory belongs to member ${identity.name}, which listens for peers, but this node only dials: ` +
    `set ${spellerOf(options)("peer.listen")}, or keep that directory and give this node an empty one`;
  throw incompatibleError(message, "member", "one that listens", "one that only dials");
}

/** Returns a member's record for a configuration, before it has announced any client addresses. */
export function initialRecord(
  { memberId: id, name, incarnation }: Identity,
  peerAddress: string,
  promotable = false,
): MemberRecord {
  return { id, name, peerAddress, clientAddresses: [], incarnation, promotable };
}
