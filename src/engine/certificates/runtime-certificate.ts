/** Adapts peer security to the runtime. */
import { RUNTIME } from "../../host/node-runtime.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";

/**
 * Bun and Deno have no TLS 1.3 pre-shared keys, so their members derive certificates from the join key.
 * Doing so here keeps the X.509 library out of the worker's bundle.
 */
export async function withJoinKeyCertificate(node: NodeOptions): Promise<NodeOptions> {
  const { peer } = node;
  if (RUNTIME === "Node.js" || peer?.tls === undefined || !("joinKeys" in peer.tls)) return node;
  const { createJoinKeyCertificate } = await import("./join-key-certificate.ts");
  return { ...node, peer: { ...peer, tls: createJoinKeyCertificate(peer.tls) } };
}
