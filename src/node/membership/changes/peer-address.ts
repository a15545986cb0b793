/** Updates a member's peer address in the configuration after it has restarted at another one. */
import type { Configuration } from "../../../core/raft/configuration.ts";
import type { Identity, NodeContext } from "../../context/node-context.ts";
import type { PeerListener } from "../../context/node-options.ts";
import { toAdvertised } from "../identity/member-recovery.ts";
import type { MemberChanges } from "./member-changes.ts";
import { spellerOf } from "../../../errors.ts";

/** Announces this member's peer address if it has changed. Calls `save` with the updated identity once the others know it. */
export function announcePeerAddress(
  context: NodeContext,
  { members }: Configuration,
  changes: MemberChanges,
  save: (identity: Identity) => void,
): void {
  const { identity, options, environment, log } = context;
  const { peer } = options;
  if (peer === undefined || peer.advertise === "") return;
  warnIfMoved(context, peer);
  const { advertise: peerAddress } = peer;
  // A single-node cluster that had no peer listener has no address.
  const hasNoAddress = members.some((member) => member.id === identity.memberId && member.peerAddress === "");
  if (peerAddress === identity.advertised?.address && !hasNoAddress) return;
  changes.addInternal({ what: "update", id: identity.memberId, peerAddress }, (error) => {
    if (context.phase !== "open") return;
    if (error !== undefined) {
      const fields = { peerAddress, reason: error.message };
      return log("warn", "the cluster rejected this member's new peer address", fields);
    }
    log("info", "updated this member's peer address in the cluster", { peerAddress });
    save({ ...context.identity, advertised: toAdvertised(peer, environment) });
  });
}

/** Warns if the configured address belonged to this machine last time but no longer does. */
function warnIfMoved({ identity: { advertised, name }, environment, log, options }: NodeContext, peer: PeerListener): void {
  if (peer.advertise !== advertised?.address || !advertised.isLocal || toAdvertised(peer, environment).isLocal) return;
  /**
   * @message this member's advertised peer address no longer belongs to this machine
   * @message the cluster rejected this member's new peer address
   * The others still dial the old address. Set `peer.advertise` to an address of this machine that no other member uses.
   */
  const message =
    "this member's advertised peer address no longer belongs to this machine: " +
    `set ${spellerOf(options)("peer.advertise")} to the new address, and the member will announce it`;
  const localAddresses = environment.machineAddresses?.().join(", ") ?? "";
  log("warn", message, { name, peerAddress: peer.advertise, localAddresses });
}
