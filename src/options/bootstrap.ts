/**
 * Validates `bootstrap` and `join` against this member's other options. Mismatched lists on different
 * members cannot be detected here; the members detect and log that while waiting for each other
 * (node/membership/formation/bootstrap-logger.ts).
 */
import { isIP } from "../host/node-builtins.ts";
import { isMemberName } from "../core/raft/configuration-codec.ts";
import { invalidArgument } from "../errors.ts";
import type { EngineOptions } from "./engine-options.ts";
import type { NodeOptions, PeerListener } from "../node/context/node-options.ts";
import { formatMemberEndpoints, isLoopback, parseMemberEndpoints, type MemberEndpoint } from "../host/network/address.ts";
import { describeValue, isPlainRecord } from "../client/validation.ts";
import { MEMBERS_MAX } from "../core/limits.ts";

/** Throws INVALID_ARGUMENT. */
export function checkMemberName(name: unknown, argument: string): void {
  const expected = 'a string of 1 to 255 characters without control characters, "=" or ","';
  if (!isMemberName(name)) throw invalidArgument(argument, `must be ${expected}, got ${describeValue(name)}`);
}

function isPeerAddress(text: unknown): boolean {
  return (
    typeof text === "string" &&
    parseMemberEndpoints(text)?.every((endpoint) => "path" in endpoint || endpoint.port !== 0) === true
  );
}

/** Throws INVALID_ARGUMENT. */
export function checkJoin(join: unknown): void {
  if (!Array.isArray(join) || join.length === 0 || join.length > MEMBERS_MAX || !join.every(isPeerAddress))
    throw invalidArgument("join", `must be an array of 1 to ${MEMBERS_MAX} "host:port" addresses, got ${describeValue(join)}`);
}

type Formation = Pick<NodeOptions, "bootstrap" | "bootstrapToken" | "join" | "staysLearner">;

/** Returns copies. Throws INVALID_ARGUMENT. */
export function resolveFormation(options: EngineOptions, peer: PeerListener | undefined): Formation {
  const { bootstrap, bootstrapToken, join, discovery, role } = options;
  if (join !== undefined && peer === undefined)
    throw invalidArgument("peer", (spell) => `${spell("peer.listen")} is required to join a cluster`);
  if (join !== undefined && bootstrap !== undefined)
    throw invalidArgument(
      "join",
      (spell) => `cannot be combined with ${spell("bootstrap")}: a node either creates a cluster or joins one`,
    );
  const onlyDials = peer?.advertise === "";
  if (onlyDials && ((discovery ?? join) === undefined || role === "voter"))
    throw invalidArgument(
      "peer.listen",
      (spell) =>
        `a node that does not listen is a learner: it requires ${spell("discovery")} or ${spell("join")}, ` +
        'and cannot have the role "voter"',
    );
  // Without a list, the node bootstraps alone.
  const members = bootstrap === true ? undefined : isPlainRecord(bootstrap) ? { ...bootstrap } : bootstrap;
  if (members !== undefined) checkBootstrap(members, options.name, peer);
  return { bootstrap: members, bootstrapToken, join: [...(join ?? [])], staysLearner: role === "learner" || onlyDials };
}

/** Throws INVALID_ARGUMENT. */
export function checkBootstrap(bootstrap: Readonly<Record<string, string>>, name?: string, peer?: PeerListener): void {
  if (!isPlainRecord(bootstrap))
    throw invalidArgument("bootstrap", `must be { name: "host:port", ... } or true, got ${describeValue(bootstrap)}`);
  const entries = Object.entries(bootstrap);
  if (entries.length === 0 || entries.length > MEMBERS_MAX)
    throw invalidArgument("bootstrap", `must have 1 to ${MEMBERS_MAX} members, got ${entries.length}`);
  for (const [member, address] of entries) {
    checkMemberName(member, "bootstrap");
    if (!isPeerAddress(address))
      throw invalidArgument("bootstrap", `address of ${member} must be "host:port", got ${describeValue(address)}`);
  }
  if (new Set(entries.map(([, address]) => address)).size !== entries.length)
    throw invalidArgument("bootstrap", "two members have the same address");
  if (name === undefined || !Object.hasOwn(bootstrap, name))
    throw invalidArgument(
      "name",
      (spell) => `must be one of the members in ${spell("bootstrap")}: ${entries.map(([member]) => member).join(", ")}`,
    );
  if (entries.length > 1 && peer === undefined)
    throw invalidArgument("peer", (spell) => `${spell("peer.listen")} is required for a multi-member cluster`);
  if (peer !== undefined) checkLocalAddress(name, bootstrap[name] ?? "", peer);
}

/** Peers dial the address in the list, so a member that listened elsewhere would wait for them forever. */
function checkLocalAddress(name: string, address: string, peer: PeerListener): void {
  const { isAdvertised } = peer;
  const configured = parseMemberEndpoints(isAdvertised ? peer.advertise : peer.listen!) ?? [];
  const matchesConfigured = (listed: MemberEndpoint): boolean =>
    configured.some((endpoint) => (isAdvertised ? isSameAddress(listed, endpoint) : mayBeSameAddress(listed, endpoint)));
  if (parseMemberEndpoints(address)?.every(matchesConfigured) === true) return;
  throw invalidArgument(isAdvertised ? "peer.advertise" : "peer.listen", (spell) => {
    const mismatch = `does not match ${address}, which ${spell("bootstrap")} lists for ${name} and peers will dial`;
    const movedHint =
      "if the member has moved since the cluster was created, " +
      `omit ${spell("bootstrap")} and it will advertise its new address`;
    if (isAdvertised) return `${peer.advertise} ${mismatch}; make them the same, or, ${movedHint}`;
    const remedy = `listen on that address, or set ${spell("peer.advertise", address)} if it routes to this node`;
    return `${peer.listen} ${mismatch}; ${remedy}; ${movedHint}`;
  });
}

function isSameAddress(a: MemberEndpoint, b: MemberEndpoint): boolean {
  return formatMemberEndpoints([a]) === formatMemberEndpoints([b]);
}

/** Returns whether two addresses may be the same. A hostname may resolve to any IP address. */
function mayBeSameAddress(a: MemberEndpoint, b: MemberEndpoint): boolean {
  if (isSameAddress(a, b)) return true;
  if ("path" in a || "path" in b || a.port !== b.port) return false;
  if (isLoopback(a.host) || isLoopback(b.host))
    return a.host === "localhost" ? isLoopback(b.host) : b.host === "localhost" && isLoopback(a.host);
  return isIP(a.host) === 0 || isIP(b.host) === 0;
}
