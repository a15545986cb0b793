/**
 * The Cluster service, with etcd's checks, error messages and status codes. No-op requests are also
 * handled as in etcd: an already removed member is not found.
 */
import { EngineError } from "../../errors.ts";
import { areDialable } from "../../host/address.ts";
import type { Member as EngineMember, Members } from "../../client/cluster.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";

/**
 * etcd reports this URL for a member started without peer URLs, and its clients expect every member
 * to have one.
 */
const PEER_URL_DEFAULT = "http://localhost:2380";
const CALL_OPTIONS = { timeoutMs: SERVER_REQUEST_TIMEOUT_MS };

export function clusterService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Cluster"> {
  const clusterFor = (caller: Caller) => context.backend.clientFor(caller).cluster;
  const toResponse = ({ members }: Pick<Members, "members">): MessageInit<"etcdserverpb.MemberListResponse"> => ({
    header: context.header(0),
    members: members.map((member) => memberMessage(context, member)),
  });
  return {
    MemberAdd: async ({ peerURLs, isLearner }, call, caller) => {
      const peerAddress = parsePeerUrls(peerURLs);
      context.admit(call);
      const role = isLearner ? "learner" : "voter";
      const added = await clusterFor(caller).add({ peerAddress, role }, CALL_OPTIONS).catch(throwMembershipError);
      const { members } = context.backend.node.members;
      // A new voter is a learner until it has caught up. The response has the role that was requested, as in etcd.
      const member = { ...memberMessage(context, added), isLearner };
      return {
        header: context.header(0),
        member,
        members: members.map((other) => (other.id === added.id ? member : memberMessage(context, other))),
      };
    },
    MemberRemove: async ({ ID: id }, call, caller) => {
      context.admit(call);
      await requireMember(context, id);
      return clusterFor(caller).remove(id, CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberUpdate: async ({ ID: id, peerURLs }, call, caller) => {
      context.admit(call);
      await requireMember(context, id);
      const peerAddress = parsePeerUrls(peerURLs);
      return clusterFor(caller).updateAddress(id, peerAddress, CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberPromote: async ({ ID: id }, call, caller) => {
      context.admit(call);
      if ((await requireMember(context, id)).role === "voter") throw etcdError("notLearner");
      return clusterFor(caller).promote(id, CALL_OPTIONS).then(toResponse, throwMembershipError);
    },
    MemberList: async (request, call) => {
      context.admit(call);
      const { members } = await context.backend.members(request.linearizable);
      return toResponse({ members: members.toSorted((a, b) => (a.id < b.id ? -1 : 1)) });
    },
  };
}

/** Rejects with etcd's error if there is no such member. */
export async function requireMember(context: ServiceContext, id: string): Promise<EngineMember> {
  const { members } = await context.backend.members(true);
  const member = members.find((other) => other.id === id);
  if (member === undefined) throw etcdError("memberNotFound");
  return member;
}

/** Rethrows a rejected membership change as etcd's error, if there is one. */
export function throwMembershipError(error: unknown): never {
  if (!EngineError.is(error, "REJECTED")) throw error;
  const { reason } = error.details;
  if (/^member \S+ not found$/.test(reason)) throw etcdError("memberNotFound");
  if (/^member .+ already exists at /s.test(reason)) throw etcdError("peerUrlExists");
  if (reason.endsWith("has not caught up")) throw etcdError("learnerNotReady");
  if (reason.endsWith("voters are reachable")) throw etcdError("unhealthy");
  throw reason.endsWith("is the only voter") ? etcdError("notEnoughMembers") : error;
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
  const ownUrls = id === context.backend.memberId ? context.clientUrls() : [];
  return {
    ID: id,
    name,
    peerURLs:
      peerAddress === ""
        ? [PEER_URL_DEFAULT]
        : peerAddress.split(",").map((address) => addressToUrl(address, context.backend.hasPeerTls)),
    clientURLs: ownUrls.every((url) => publishedUrls.includes(url)) ? publishedUrls : ownUrls,
    isLearner: role === "learner",
  };
}

function addressToUrl(address: string, isSecure: boolean): string {
  if (address.startsWith("unix:")) return address.replace(/^unix:(?:\/\/)?/, "unix://");
  return address.includes("://") ? address : `http${isSecure ? "s" : ""}://${address}`;
}
