/**
 * The Cluster service, with etcd's checks, error messages and status codes. No-op requests are also
 * handled as in etcd: an already removed member is not found.
 */
import { EngineError } from "../../errors.ts";
import { areDialable } from "../../host/network/address.ts";
import type { Member as EngineMember, Members } from "../../client/cluster.ts";
import { SERVER_CALL_OPTIONS } from "../limits.ts";
import { etcdError, type EtcdErrorName } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { MemberRejectionKind } from "../../protocol/member-rejections.ts";

/**
 * etcd reports this URL for a member started without peer URLs, and its clients expect every member
 * to have one.
 */
const PEER_URL_DEFAULT = "http://localhost:2380";
const MEMBERSHIP_ERRORS: Readonly<Record<MemberRejectionKind, EtcdErrorName>> = {
  memberNotFound: "memberNotFound",
  addressInUse: "peerUrlExists",
  notCaughtUp: "learnerNotReady",
  noQuorum: "unhealthy",
  onlyVoter: "notEnoughMembers",
};

export function clusterService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Cluster"> {
  const { backend } = context;
  const clusterFor = (caller: Caller) => backend.clientFor(caller).cluster;
  const toResponse = ({ members }: Pick<Members, "members">): MessageInit<"etcdserverpb.MemberListResponse"> => ({
    header: context.header(0),
    members: members.map((member) => memberMessage(context, member)),
  });
  return {
    MemberAdd: async ({ peerURLs, isLearner }, _call, caller) => {
      const peerAddress = parsePeerUrls(peerURLs);
      const role = isLearner ? "learner" : "voter";
      const added = await clusterFor(caller).add({ peerAddress, role }, SERVER_CALL_OPTIONS).catch(throwMembershipError);
      // A new voter is a learner until it has caught up. The response has the role that was requested, as in etcd.
      const member = { ...memberMessage(context, added), isLearner };
      const members = backend.members.members.map((other) => (other.id === added.id ? member : memberMessage(context, other)));
      return { header: context.header(0), member, members };
    },
    MemberRemove: async ({ ID: id }, _call, caller) => {
      await requireMember(context, id);
      return clusterFor(caller).remove(id, SERVER_CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberUpdate: async ({ ID: id, peerURLs }, _call, caller) => {
      await requireMember(context, id);
      const peerAddress = parsePeerUrls(peerURLs);
      return clusterFor(caller).updateAddress(id, peerAddress, SERVER_CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberPromote: async ({ ID: id }, _call, caller) => {
      if ((await requireMember(context, id)).role === "voter") throw etcdError("notLearner");
      return clusterFor(caller).promote(id, SERVER_CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberList: async ({ linearizable }) => {
      const { members } = linearizable ? await backend.client.listMembers(SERVER_CALL_OPTIONS) : backend.members;
      return toResponse({ members: members.toSorted((a, b) => (a.id < b.id ? -1 : 1)) });
    },
  };
}

/** Rejects with etcd's error if there is no such member. */
export async function requireMember(context: ServiceContext, id: string): Promise<EngineMember> {
  const { members } = await context.backend.client.listMembers(SERVER_CALL_OPTIONS);
  const member = members.find((other) => other.id === id);
  if (member === undefined) throw etcdError("memberNotFound");
  return member;
}

/** Rethrows a rejected membership change as etcd's error, if there is one. */
export function throwMembershipError(error: unknown): never {
  const kind = EngineError.is(error, "REJECTED") ? error.details.kind : undefined;
  throw kind === undefined ? error : etcdError(MEMBERSHIP_ERRORS[kind]);
}

/**
 * Converts peer URLs to the engine's address format. Throws etcd's error for an invalid URL: as in
 * etcd, each must have a port and no path.
 */
export function parsePeerUrls(peerURLs: readonly string[]): string {
  const addresses = peerURLs.map((url) => {
    const [, scheme, target] = /^(https?|unixs?):\/\/(.+)$/.exec(url) ?? [];
    return scheme?.startsWith("unix") === true ? `unix:${target}` : target;
  });
  const address = addresses.join(",");
  if (addresses.length === 0 || addresses.includes(undefined) || !areDialable(address)) throw etcdError("memberBadUrls");
  return [...new Set(addresses)].join(",");
}

function memberMessage(context: ServiceContext, member: EngineMember): MessageInit<"etcdserverpb.Member"> {
  const { id, name, peerAddress, clientAddresses, role } = member;
  const publishedUrls = clientAddresses.map((address) => addressToUrl(address, false));
  // This server knows its own URLs before they reach the log. Other servers on the same engine may
  // have additional URLs.
  const ownUrls = id === context.backend.client.memberId ? context.clientUrls() : [];
  const { hasPeerTls } = context.backend.internals.settings;
  const peerURLs = peerAddress === "" ? [PEER_URL_DEFAULT] : peerAddress.split(",").map((each) => addressToUrl(each, hasPeerTls));
  const clientURLs = ownUrls.every((url) => publishedUrls.includes(url)) ? publishedUrls : ownUrls;
  return { ID: id, name, peerURLs, clientURLs, isLearner: role === "learner" };
}

function addressToUrl(address: string, isSecure: boolean): string {
  if (address.startsWith("unix:")) return address.replace(/^unix:(?:\/\/)?/, "unix://");
  return address.includes("://") ? address : `http${isSecure ? "s" : ""}://${address}`;
}
