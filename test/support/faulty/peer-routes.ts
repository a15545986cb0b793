/** Makes the calling thread dial its peers through the proxies of test/chaos/proxy-network.ts. */
import { syncBuiltinESMExports } from "node:module";
import net, { type NetConnectOpts } from "node:net";
import tls, { type ConnectionOptions } from "node:tls";

/** Maps each member's listen port to the proxy port that forwards to it. */
export type PeerRoutes = Readonly<Record<string, number>>;

export function installPeerRoutes(routes: PeerRoutes): void {
  const { connect } = net;
  net.connect = ((target: NetConnectOpts | string, onReady?: () => void) => {
    if (typeof target === "string") return connect(target, onReady);
    return connect("port" in target ? { ...target, port: routes[target.port] ?? target.port } : target, onReady);
  }) as typeof connect;
  const { connect: connectTls } = tls;
  tls.connect = ((target: ConnectionOptions, onReady?: () => void) =>
    connectTls({ ...target, port: routes[target.port ?? 0] ?? target.port }, onReady)) as typeof connectTls;
  syncBuiltinESMExports();
}
