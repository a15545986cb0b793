/** Completes a member's peer security as it starts: loads the user key, and adapts join keys to the runtime. */
import { invalidArgument, messageOf } from "../../errors.ts";
import { loadUserSecret } from "../../host/ipc/node-user-secret.ts";
import { loadCrypto } from "../../host/node-builtins.ts";
import { RUNTIME } from "../../host/node-runtime.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";

/**
 * Bun and Deno have no TLS 1.3 pre-shared keys, so their members derive certificates from the join key.
 * Doing so here keeps the X.509 library out of the worker's bundle. Rejects with INVALID_ARGUMENT.
 */
export async function withPeerCredentials(node: NodeOptions): Promise<NodeOptions> {
  const { peer } = node;
  if (peer?.tls === undefined || !("joinKeys" in peer.tls)) return node;
  const keys = peer.tls.isUserKey ? { ...peer.tls, joinKeys: [loadUserKey(node)] } : peer.tls;
  if (RUNTIME === "Node.js") return { ...node, peer: { ...peer, tls: keys } };
  const { createJoinKeyCertificate } = await import("./join-key-certificate.ts");
  return { ...node, peer: { ...peer, tls: { ...createJoinKeyCertificate(keys), isUserKey: keys.isUserKey } } };
}

function loadUserKey({ bootstrap = {}, join }: NodeOptions): string {
  try {
    return loadUserSecret();
  } catch (cause) {
    // A lone member, such as in a container without a home directory, needs only a key that nobody else has.
    if (Object.keys(bootstrap).length <= 1 && join.length === 0) return loadCrypto().randomBytes(32).toString("hex");
    const problem = `without it, members share a key in the user's home directory, which cannot be used (${messageOf(cause)})`;
    throw invalidArgument("peer.joinKey", `${problem}; set a join key (D_ENGINE_PEER_JOIN_KEY), or XDG_STATE_HOME`, { cause });
  }
}
