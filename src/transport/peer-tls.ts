/**
 * TLS between members. Both sides show certificates of the same authority. A certificate only
 * shows that a process may be a member. The handshake of the link then tells which member it is.
 * The side that dials also checks that the certificate names the host that it has dialled, unless
 * members are identified by URI.
 */
// oxlint-disable-next-line no-restricted-imports -- it reads certificates, and draws nothing.
import { X509Certificate } from "node:crypto";
import { connect as connectPlain, type Socket } from "node:net";
import { checkServerIdentity, connect as connectTls, createSecureContext } from "node:tls";
import type { PeerCertificate, SecureContext, SecureContextOptions, TlsOptions, TLSSocket } from "node:tls";
import { EngineError, messageOf } from "../errors.ts";
import type { SocketPath } from "../host/address.ts";
import { refusalByRules, type CertificateRules } from "../host/certificate-rules.ts";
import { diallingWithKeys, listeningWithKeys, type JoinKeys } from "./join-key.ts";
import { socketProblem } from "./socket-problem.ts";

/** The usage "TLS Web Server Authentication", and the one that stands for any usage. */
const SERVER_AUTH = "1.3.6.1.5.5.7.3.1";
const ANY_USE = "2.5.29.37.0";

/** Certificates and keys, as PEM texts and not as paths. */
export interface TlsConfig {
  readonly cert: string | Uint8Array;
  readonly key: string | Uint8Array;
  /** The authorities to trust, in place of those that the machine trusts. */
  readonly ca: string | Uint8Array;
  /** The certificate that this member shows when it dials another one. Default: `cert`. */
  readonly client?: { readonly cert: string | Uint8Array; readonly key: string | Uint8Array } | undefined;
  /** The name in the certificates of the other members, if it is not the host of their address. */
  readonly serverName?: string | undefined;
  /** Further rules for the certificates of the other members. Absent: there are none. */
  readonly rules?: CertificateRules | undefined;
  /** If it is false, links are encrypted, but the other side is not verified. */
  readonly rejectUnauthorized?: boolean | undefined;
  /** Also accepts plaintext connections, and falls back to plaintext when dialling. */
  readonly optional?: boolean | undefined;
}

/** Members prove who they are either by certificates or by a join key. */
export type LinkSecurity = TlsConfig | JoinKeys;

/** Returns whether this member also uses plaintext, as it must while a cluster migrates to or from TLS. */
export function isTlsOptional(config: LinkSecurity | DialTls | undefined): boolean {
  return config !== undefined && "optional" in config && config.optional === true;
}

/** Returns the options of a listener. */
export function listenerOptions(config: LinkSecurity): TlsOptions {
  // refusalOfCaller() judges the certificate, because Node.js would not say whose it has refused.
  return "joinKeys" in config
    ? listeningWithKeys(config)
    : { ...contextOptions(config), requestCert: true, rejectUnauthorized: false };
}

/** Tells whether callers that are not refused have proved that they may be members. */
export function verifiesCallers(config: LinkSecurity | undefined): boolean {
  return config !== undefined && !isTlsOptional(config) && ("joinKeys" in config || config.rejectUnauthorized !== false);
}

/**
 * Returns the options for Node.js. Older versions of TLS are not allowed, because both sides are
 * this program.
 */
export function contextOptions(config: TlsConfig): SecureContextOptions {
  const pem = (text: string | Uint8Array): string | Buffer => (typeof text === "string" ? text : Buffer.from(text));
  return { cert: pem(config.cert), key: pem(config.key), ca: pem(config.ca), minVersion: "TLSv1.3" };
}

/**
 * Makes a context. Throws INVALID_ARGUMENT if a text is not a certificate or a key, or if they do
 * not belong together.
 */
export function createPeerContext(config: TlsConfig): SecureContext {
  // Node.js treats an empty text as if it were absent.
  for (const part of ["cert", "key", "ca"] as const) if (config[part].length === 0) throw invalidTls(`\`${part}\` is empty`);
  try {
    return createSecureContext(contextOptions(config));
  } catch (error) {
    throw invalidTls(messageOf(error), error);
  }
}

/** The TLS settings of a dial. */
export type DialTls = DialCertificate | JoinKeys;

interface DialCertificate {
  readonly context: SecureContext;
  readonly serverName: string | undefined;
  readonly rejectUnauthorized: boolean;
  readonly rules: CertificateRules | undefined;
  readonly optional: boolean | undefined;
}

/** Makes the TLS settings of a dial. It throws the same errors as createPeerContext(). */
export function createDialTls(config: LinkSecurity): DialTls {
  if ("joinKeys" in config) return config;
  const { serverName, rejectUnauthorized, rules, client, optional } = config;
  return {
    context: createPeerContext({ ...config, ...client }),
    serverName,
    rejectUnauthorized: rejectUnauthorized ?? true,
    rules,
    optional,
  };
}

/**
 * Returns why a caller is refused because of its certificate, or undefined if it may be a member. If
 * members have separate certificates for dialling, those are made for clients.
 */
export function refusalOfCaller(socket: TLSSocket, config: LinkSecurity): string | undefined {
  // The handshake has proved the key.
  if ("joinKeys" in config) return undefined;
  const { rejectUnauthorized, rules, client } = config;
  if (rejectUnauthorized === false) return undefined;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return "it has shown no certificate";
  // Node.js has compared the certificate with the authority, and has not acted on the result.
  if (!socket.authorized)
    return socketProblem(Object.assign(new Error("it is not valid"), { code: String(socket.authorizationError) }));
  if (client === undefined && !servesServers(certificate)) return "its certificate is valid only for clients";
  return rules === undefined ? undefined : refusalByRules(certificate, rules);
}

/**
 * Tells whether the certificate is valid for servers. Every member is also dialled, so a
 * certificate that it shows everywhere must be. One that is valid only for clients is refused. So
 * clients and members can have certificates of the same authority.
 */
function servesServers({ keyUsage }: { readonly keyUsage: readonly string[] | undefined }): boolean {
  // A certificate without extended usages is valid for all of them.
  return keyUsage === undefined || keyUsage.includes(SERVER_AUTH) || keyUsage.includes(ANY_USE);
}

/** The target of a dial: an address, or a socket in the file system. */
export type DialTarget =
  | SocketPath
  | {
      /** An IP address, so that no name is looked up here. */
      readonly ip: string;
      readonly port: number;
      /** The host that the certificate must name, unless the configuration gives another name. */
      readonly host: string;
    };

/**
 * Begins to connect. `onReady` runs when bytes can be written. Errors are reported as events of
 * the socket.
 */
export function dial(target: DialTarget, tls: DialTls | undefined, onReady: () => void): Socket {
  // A socket in the file system of this machine is not encrypted.
  if ("path" in target) return connectPlain({ path: target.path }, onReady);
  const place = { host: target.ip, port: target.port, lookup: neverLookup };
  if (tls === undefined) return connectPlain(place, onReady);
  if ("joinKeys" in tls) return connectTls({ ...place, ...diallingWithKeys(tls) }, onReady);
  const name = tls.serverName ?? target.host;
  // A SPIFFE certificate identifies a workload by its URI alone, wherever it runs.
  const checksHost = tls.serverName !== undefined || tls.rules?.uris === undefined;
  return connectTls(
    {
      ...place,
      secureContext: tls.context,
      rejectUnauthorized: tls.rejectUnauthorized,
      // By default, Node.js compares the certificate with the IP address. The certificate names
      // the host, so that is compared instead.
      checkServerIdentity: (_, certificate) =>
        (checksHost ? checkServerIdentity(name, certificate) : undefined) ?? checkRules(certificate, tls.rules),
      ...(/[a-z]/i.test(name) && !name.includes(":") ? { servername: name.replace(/\.$/, "") } : {}),
    },
    onReady,
  );
}

function checkRules({ raw }: PeerCertificate, rules: CertificateRules | undefined): Error | undefined {
  const refusal = rules === undefined ? undefined : refusalByRules(new X509Certificate(raw), rules);
  return refusal === undefined ? undefined : new Error(refusal);
}

function neverLookup(hostname: string): never {
  throw new EngineError("INTERNAL", `broken invariant: peers are dialled by IP address, not as ${hostname}`, {
    invariant: "peers are dialled by IP address",
  });
}

function invalidTls(reason: string, cause?: unknown): EngineError<"INVALID_ARGUMENT"> {
  return new EngineError("INVALID_ARGUMENT", `peer.tls: ${reason}`, { argument: "peer.tls", reason }, { cause });
}
