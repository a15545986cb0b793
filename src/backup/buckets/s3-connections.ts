/** The keep-alive connections of an S3 client, which are direct or lead through a proxy. */
import type http from "node:http";
import type https from "node:https";
import { createHttpAgent, createHttpsAgent } from "../../host/node-builtins.ts";
import { createProxyRequest, createRequest, openTunnel, proxyFor, type ProxyVariables } from "../../host/network/node-proxy.ts";

/** Node.js passes the options of a request on to its agent, except for `signal`. */
interface TunnelOptions extends https.RequestOptions {
  readonly tunnel: { readonly proxy: URL; readonly url: URL; readonly signal: AbortSignal };
}

/** Without a timeout, Node.js ignores a server's Keep-Alive header, and reuses a connection just as the server closes it. */
const POOLING = { keepAlive: true, timeout: 15_000 };

export class S3Connections {
  readonly #variables: ProxyVariables;
  readonly #plain = createHttpAgent(POOLING);
  readonly #secure = createHttpsAgent(POOLING);
  readonly #tunnels = Object.assign(createHttpsAgent(POOLING), {
    createConnection(
      { tunnel: { proxy, url, signal } }: TunnelOptions,
      callback: (error: unknown, socket?: unknown) => void,
    ): void {
      openTunnel(proxy, url, { signal }).then((socket) => callback(null, socket), callback);
    },
  });

  constructor(variables: ProxyVariables) {
    this.#variables = variables;
  }

  /** Returns a request that the caller must end. Destroying it does not stop a tunnel that is being opened, but `signal` does. */
  request(url: URL, method: string, headers: http.OutgoingHttpHeaders, signal: AbortSignal): http.ClientRequest {
    const proxy = proxyFor(url, this.#variables);
    const agent = (proxy ?? url).protocol === "https:" ? this.#secure : this.#plain;
    if (proxy === undefined) return createRequest(url, { method, headers, agent });
    if (url.protocol === "http:")
      return createProxyRequest(proxy, { method, path: url.href, agent }, { ...headers, host: url.host });
    const options: TunnelOptions = { method, headers, agent: this.#tunnels, tunnel: { proxy, url, signal } };
    return createRequest(url, options);
  }

  close(): void {
    for (const agent of [this.#plain, this.#secure, this.#tunnels]) agent.destroy();
  }
}
