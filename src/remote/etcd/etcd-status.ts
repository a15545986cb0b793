/** Reads an etcd server's identity, membership and leader, and changes its membership. */
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { messageOf } from "../../errors.ts";
import type { MembersState, NodeStatus } from "../../protocol/messages.ts";
import { ignoreDenied, type EtcdCalls } from "./etcd-calls.ts";
import { unsupportedByEtcd } from "./etcd-requests.ts";

/** etcd does not version its configurations, so the client counts the changes that it observes. */
export class EtcdMembers {
  #lastSeen = "";
  #index = 0;

  toState(list: readonly ProtoMessage<"etcdserverpb.Member">[], leader: string | undefined): MembersState {
    const members = list.map(({ ID, name, peerURLs, clientURLs, isLearner }) => ({
      id: ID,
      name,
      peerAddress: peerURLs.map((url) => url.replace(/^https?:\/\//, "")).join(","),
      clientAddresses: clientURLs,
      role: isLearner ? ("learner" as const) : ("voter" as const),
      incarnation: "",
      promotable: false,
    }));
    const text = JSON.stringify(members);
    if (text !== this.#lastSeen) this.#index++;
    this.#lastSeen = text;
    // Allow every command to be packed. The connection itself reports what etcd does not support.
    return { members, leader, index: this.#index, featureLevel: FEATURE_LEVEL };
  }
}

export interface EtcdStatus {
  readonly status: NodeStatus;
  /** Undefined if the user may not read it. */
  readonly version: string | undefined;
}

/** Some etcd versions reveal their status only to root, so the leader is unknown to other users. */
export async function readEtcdStatus(etcd: EtcdCalls, tracker: EtcdMembers): Promise<EtcdStatus> {
  // Send this request first, because the two below do not reliably report an expired token.
  const { header } = await etcd.request("KV", "Txn", {});
  const [statusResponse, list] = await Promise.all([
    etcd.request("Maintenance", "Status", {}).catch(ignoreDenied),
    etcd.request("Cluster", "MemberList", {}).catch(ignoreDenied),
  ]);
  const { member_id: memberId, cluster_id: clusterId, raft_term: term } = header!;
  const leader = statusResponse?.leader === NO_ID ? undefined : statusResponse?.leader;
  const ready = statusResponse === undefined ? await hasLeader(etcd) : leader !== undefined;
  const members = tracker.toState(list?.members ?? [], leader);
  const status: NodeStatus = {
    state: { kind: ready ? "ready" : "noQuorum" },
    name: members.members.find(({ id }) => id === memberId)?.name ?? "",
    role: leader === memberId ? "leader" : "follower",
    memberId,
    clusterId,
    term,
    leader,
    ready,
    members,
    durable: true,
    listening: undefined,
    peerAddress: undefined,
    spaceAlarms: [],
    corruptMembers: [],
    peerProblems: [],
  };
  return { status, version: statusResponse?.version };
}

async function hasLeader(etcd: EtcdCalls): Promise<boolean> {
  try {
    await etcd.request("KV", "Txn", {}, ["hasleader", "true"]);
    return true;
  } catch (error) {
    if (messageOf(error).endsWith("no leader")) return false;
    throw error;
  }
}

/** Supports remove and promote. etcd lacks the other changes or gives them different semantics. */
export async function changeEtcdMember(etcd: EtcdCalls, change: ClusterChange): Promise<void> {
  const { what } = change;
  if (what === "remove") await etcd.request("Cluster", "MemberRemove", { ID: change.id });
  else if (what === "promote") await etcd.request("Cluster", "MemberPromote", { ID: change.id });
  else throw unsupportedByEtcd(`cluster.${what === "update" ? "updateAddress" : what}`, "use etcdctl to change the membership");
}
