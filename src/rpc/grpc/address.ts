/** Parses endpoint addresses such as "https://db-1:2379". */

export interface EndpointAddress {
  readonly host: string;
  readonly port: number;
  /** The IP address of `host`, if the caller has resolved it. */
  readonly ip?: string;
  /** The path of a Unix socket. If it is set, host and port are not used. */
  readonly path: string | undefined;
  readonly isTls: boolean;
  /** The :authority pseudo-header. */
  readonly authority: string;
}

/**
 * Parses an endpoint; see `RpcClientOptions.endpoints` for the accepted forms. Throws TypeError for
 * anything else.
 */
export function parseEndpoint(text: string, hasTlsOptions: boolean): EndpointAddress {
  const unix = /^unix(s?):(?:\/\/)?(.+)$/s.exec(text);
  if (unix !== null) {
    return { host: "", port: 0, path: unix[2], isTls: hasTlsOptions || unix[1] === "s", authority: "localhost" };
  }
  // gRPC has fixed paths, so the path of a URL is ignored, as etcd's client does.
  const url = /^(https?):\/\/([^/?#]*)[^@]*$/is.exec(text);
  const isTls = url === null ? hasTlsOptions : url[1]!.toLowerCase() === "https";
  const parts = /^(\[[0-9a-fA-F:.]+(?:%[\w.-]+)?\]|[^:/@[\]\s]+)(?::([0-9]{1,5}))?$/.exec(url?.[2] ?? text);
  const port = Number(parts?.[2] ?? (url === null ? 0 : isTls ? 443 : 80));
  if (parts === null || port < 1 || port > 65_535) {
    // Do not echo possible credentials, because errors end up in logs.
    if (text.includes("@")) throw new TypeError("endpoint must not contain a user name or password; pass credentials as options");
    throw new TypeError(
      `invalid endpoint ${JSON.stringify(text)}; expected "host:port", "https://host:port", "[::1]:port" or "unix:/path"`,
    );
  }
  return { host: parts[1]!.replace(/^\[|\]$/g, ""), port, path: undefined, isTls, authority: parts[0] };
}
