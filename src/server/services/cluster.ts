/**
 * The Cluster service, with etcd's checks, error messages and status codes. No-op requests are also
 * handled as in etcd: an already removed member is not found.
 */
import { EngineError } from "../../errors.ts";
import { areDialable } from "../../host/address.ts";
import type { Member as EngineMember, Members } from "../../client/cluster.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

/**
 * etcd reports this URL for a member started without peer URLs, and its clients expect every member
 * to have one.
 */
const PEER_URL_DEFAULT = "http://localhost:2380";

export function clusterService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Cluster"> {
  return {
    MemberAdd: async ({ peerURLs, isLearner }, call, caller) => {
      const peerAddress = parsePeerUrls(peerURLs);
      context.admit(call);
      try {
        const role = isLearner ? "learner" : "voter";
        const added = await context.backend
          .clientFor(caller)
          .cluster.add({ peerAddress, role }, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS });
        const { members } = context.backend.node.members;
        // A new voter is a learner until it has caught up. The response has the role that was requested, as in etcd.
        const member = { ...memberMessage(context, added), isLearner };
        return {
          header: context.header(0),
          member,
          members: members.map((other) => (other.id === added.id ? member : memberMessage(context, other))),
        };
      } catch (error) {
        throw toMembershipError(error);
      }
    },
    MemberRemove: async ({ ID: id }, call, caller) => {
      context.admit(call);
      await requireMember(context, id);
      return changeMembership(context, () =>
        context.backend.clientFor(caller).cluster.remove(id, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS }),
      );
    },
    MemberUpdate: async ({ ID: id, peerURLs }, call, caller) => {
      context.admit(call);
      await requireMember(context, id);
      const peerAddress = parsePeerUrls(peerURLs);
      return changeMembership(context, () =>
        context.backend.clientFor(caller).cluster.updateAddress(id, peerAddress, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS }),
      );
    },
    MemberPromote: async ({ ID: id }, call, caller) => {
      context.admit(call);
      if ((await requireMember(context, id)).role === "voter") throw etcdError("notLearner");
      return changeMembership(context, () =>
        context.backend.clientFor(caller).cluster.promote(id, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS }),
      );
    },
    MemberList: async (request, call) => {
      context.admit(call);
      try {
        const { members } = await context.backend.members(request.linearizable);
        const sorted = members.toSorted((a, b) => (a.id < b.id ? -1 : 1));
        return { header: context.header(0), members: sorted.map((member) => memberMessage(context, member)) };
      } catch (error) {
        throw toWireError(error);
      }
    },
  };
}

/** Rejects with etcd's error if there is no such member. */
export async function requireMember(context: ServiceContext, id: string): Promise<EngineMember> {
  const { members } = await context.backend.members(true).catch((error: unknown) => Promise.reject(toWireError(error) as Error));
  const member = members.find((other) => other.id === id);
  if (member === undefined) throw etcdError("memberNotFound");
  return member;
}

/** Runs a membership change and returns the resulting members. Rejects with a client-facing error. */
async function changeMembership(
  context: ServiceContext,
  run: () => Promise<Members>,
): Promise<{
  readonly header: MessageInit<"etcdserverpb.ResponseHeader">;
  readonly members: MessageInit<"etcdserverpb.Member">[];
}> {
  try {
    const { members } = await run();
    return { header: context.header(0), members: members.map((member) => memberMessage(context, member)) };
  } catch (error) {
    throw toMembershipError(error);
  }
}

/** Maps a failed membership change to a client-facing error. */
export function toMembershipError(error: unknown): unknown {
  if (!EngineError.is(error, "REJECTED")) return toWireError(error);
  const { reason } = error.details;
  if (/^member \S+ not found$/.test(reason)) return etcdError("memberNotFound");
  if (/^member .+ already exists at /s.test(reason)) return etcdError("peerUrlExists");
  if (reason.endsWith("has not caught up")) return etcdError("learnerNotReady");
  if (reason.endsWith("voters are reachable")) return etcdError("unhealthy");
  return reason.endsWith("is the only voter") ? etcdError("notEnoughMembers") : toWireError(error);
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
