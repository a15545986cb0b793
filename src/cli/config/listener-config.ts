/** Maps settings to the options of the client, metrics and peer listeners, and to their certificates. */
import type { ServeOptions, ServerTlsOptions } from "../../server/index.ts";
import type { HttpOptions, MetricsAccess } from "../../server/serve-options.ts";
import type { SelfSignedCertificateRequest } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { isExposedPlaintext, parseListenUrl, warnIfExposed, type ListenUrl } from "../../options/listen-urls.ts";
import { parsePeerSettings } from "../../options/peer-settings.ts";
import { MEMBER_SETTINGS } from "../../options/member-settings.ts";
import type { SettingsReader } from "../../options/settings-reader.ts";
import type { PeerOptions } from "../../options/engine-options.ts";
import { parseAddress } from "../../host/network/address.ts";
import { getCiphers } from "../../host/node-builtins.ts";
import { DAY_MS } from "../../host/time/time-units.ts";

/** Largest accepted value of self-signed-cert-validity, which keeps the expiry date in a sensible range. */
const SELF_SIGNED_VALIDITY_YEARS_MAX = 100;
/** Placeholder for the path of a certificate file. Reading the settings creates no files: only `serve` generates them. */
const PENDING_FILE = "";
/** Not configurable in Go. They are always added, because Node.js disables TLS 1.3 without them. */
const TLS_1_3_CIPHERS: readonly string[] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/** Throws ExitError (usage). */
export function parseClientListeners(settings: SettingsReader): {
  readonly serve: ServeOptions;
  readonly metrics: readonly string[];
  readonly selfSignedCertificate: SelfSignedCertificateRequest | undefined;
} {
  // As with serve(), an address without a scheme uses the certificate if there is one.
  const scheme = settings.has("cert-file") || settings.flag("auto-tls") ? "https" : "http";
  const parseUrls = (setting: string, defaultScheme: typeof scheme = scheme): readonly ListenUrl[] =>
    (settings.list(setting) ?? []).map((url) => parseListenUrl(url, setting, defaultScheme));
  const listen = ["listen-client-urls", "listen-client-http-urls"].flatMap((setting) => {
    const urls = parseUrls(setting);
    const exposed = urls.find((url) => isExposedPlaintext(url) && !url.hasScheme);
    if (exposed !== undefined && !settings.flag("insecure"))
      throw usageError(
        `${setting}: anyone who can reach ${exposed.address} could read and modify all data: ` +
          "listening beyond loopback requires cert-file and key-file, or insecure",
      );
    warnIfExposed(settings, setting, urls);
    return urls;
  });
  const metrics = parseUrls("listen-metrics-urls", "http");
  if (listen.length === 0) throw usageError("listen-client-urls: at least one URL is required");
  const advertised = parseUrls("advertise-client-urls");
  const tls = parseClientTls(settings, [...listen, ...metrics]);
  /**
   * @message any website can read and modify all data
   * With `*`, every web page can call the server through its visitor's browser. List your own origins instead.
   */
  if (settings.list("allowed-origins")?.includes("*") === true)
    settings.warn(
      `${settings.nameOf("allowed-origins")} is *: unless auth is enabled, any website can read and modify all data. ` +
        "List your origins",
    );
  return {
    serve: {
      listen: listen.map(({ url }) => url),
      advertise: settings.has("advertise-client-urls") ? advertised.map(({ url }) => url) : undefined,
      tls,
      // Plaintext that other machines can reach has been chosen explicitly.
      insecure: true,
      http: {
        allowedHosts: settings.list("allowed-hosts") ?? [],
        allowedOrigins: settings.list("allowed-origins") ?? [],
        gateway: settings.flag("enable-grpc-gateway"),
        metrics: settings.text("metrics-access") as MetricsAccess | undefined,
        dashboard: settings.text("dashboard") as HttpOptions["dashboard"],
        dashboardReadOnly: settings.flag("dashboard-read-only"),
      },
    },
    metrics: metrics.map(({ url }) => url),
    selfSignedCertificate:
      tls?.cert === PENDING_FILE ? selfSignedRequest(settings, "client", [...listen, ...metrics, ...advertised]) : undefined,
  };
}

/** Returns undefined if no listener uses TLS. */
function parseClientTls(settings: SettingsReader, urls: readonly ListenUrl[]): ServerTlsOptions | undefined {
  const cert = settings.text("cert-file");
  const key = settings.text("key-file");
  const ca = settings.text("trusted-ca-file");
  const isSelfSigned = needsSelfSigned(settings, "auto-tls", "cert-file");
  const isCertAuth = settings.flag("client-cert-auth");
  const certHosts = settings.allowList("client-cert-allowed-hostname");
  const certNames = settings.allowList("client-cert-allowed-cn");
  const certUris = settings.allowList("client-cert-allowed-uri");
  const crl = settings.text("client-crl-file");
  settings.checkBothOrNeither("cert-file", "key-file");
  const [settingNeedingCa] =
    Object.entries({
      "client-cert-auth": isCertAuth || undefined,
      "client-cert-allowed-hostname": certHosts,
      "client-cert-allowed-cn": certNames,
      "client-cert-allowed-uri": certUris,
      "client-crl-file": crl,
    }).find(([, value]) => value !== undefined) ?? [];
  if (settingNeedingCa !== undefined && ca === undefined) throw usageError(`${settingNeedingCa} requires trusted-ca-file`);
  settings.checkMutuallyExclusive("client-cert-allowed-cn", "client-cert-allowed-hostname");
  const secure = urls.find(({ isSecure }) => isSecure);
  if (secure === undefined) {
    // Reject the setting, or an operator could wrongly assume that the listener verifies certificates.
    if (settingNeedingCa !== undefined) throw usageError(`${settingNeedingCa} requires an https URL in listen-client-urls`);
    /**
     * @message is ignored because
     * @message the variable is ignored, as in etcd
     * @message it applies only to new data directories
     * The setting has no effect. Remove it, or correct the setting that overrides it.
     */
    if (isSelfSigned) settings.warn("auto-tls is ignored because listen-client-urls has no https URL");
    const unused = ["cert-file", "trusted-ca-file", "cipher-suites"].find((setting) => settings.has(setting));
    if (unused !== undefined) settings.warn(`${unused} is ignored because listen-client-urls has no https URL`);
    return undefined;
  }
  if (!isSelfSigned && (cert === undefined || key === undefined))
    throw usageError(`${secure.url} requires cert-file and key-file, or auto-tls`);
  const ciphers = settings.list("cipher-suites") ?? [];
  return {
    cert: cert ?? PENDING_FILE,
    key: key ?? PENDING_FILE,
    ca,
    crl,
    certHosts,
    certNames,
    certUris,
    // As in etcd, trusted-ca-file alone is enough to reject clients without a certificate.
    requireClientCert: ca === undefined ? undefined : true,
    ciphers: ciphers.length === 0 ? undefined : cipherList(ciphers),
    minVersion: parseTlsVersion(settings, "tls-min-version"),
    maxVersion: parseTlsVersion(settings, "tls-max-version"),
  };
}

/** Turns "TLS1.2" into "TLSv1.2", which node:tls expects. */
function parseTlsVersion(settings: SettingsReader, setting: string): ServerTlsOptions["minVersion"] {
  return settings.text(setting)?.replace("TLS", "TLSv") as ServerTlsOptions["minVersion"];
}

/**
 * Completes the `peer` option for `serve`, which can generate a certificate and, like etcd, allows plaintext. `peer` is undefined
 * if the member does not listen for peers. Throws SettingError or ExitError (usage).
 */
export function parsePeerOptions(
  settings: SettingsReader,
  isAlone: boolean,
): { readonly peer: PeerOptions | undefined; readonly selfSignedCertificate: SelfSignedCertificateRequest | undefined } {
  if (!settings.has("peer-listen")) {
    // etcd listens for peers by default, so its names may appear on a lone member.
    const unused = MEMBER_SETTINGS.find(
      ({ name, option = "", defaultValue = false }) =>
        /^(?:peer\.|join$)/.test(option) && settings.hasOwnName(name) && settings.value(name) !== defaultValue,
    );
    if (unused !== undefined) throw settings.requires(unused.name, "peer-listen");
    return { peer: undefined, selfSignedCertificate: undefined };
  }
  const listen = settings.nameOf("peer-listen");
  const { peer, listenUrls, advertisedUrls, isSecure, isTlsOptional } = parsePeerSettings(settings, isAlone);
  const isSelfSigned = (isSecure || isTlsOptional) && needsSelfSigned(settings, "peer-auto-tls", "peer-tls-cert-file");
  if (isSecure && peer.tls === undefined && !isSelfSigned && peer.joinKey === undefined)
    throw usageError(`https in ${listen} requires peer-tls-cert-file, peer-tls-key-file and peer-tls-ca-file`);
  if (isSelfSigned && settings.text("peer-tls-ca-file") !== undefined)
    throw usageError(
      "peer-auto-tls generates a self-signed certificate, which no CA can verify: " +
        `remove ${settings.nameOf("peer-tls-ca-file")}, or set peer-tls-cert-file and peer-tls-key-file`,
    );
  if (isSelfSigned && isSecure && !settings.flag("peer-insecure"))
    settings.warn(
      "peer-auto-tls encrypts peer connections but does not authenticate peers: any machine that can reach " +
        `${listen} can overwrite all data. Use \`d-engine cert create\` to issue certificates for mutual TLS`,
    );
  if (peer.joinKey === undefined) warnIfExposed(settings, "peer-listen", listenUrls);
  const isExposedByUrl = listenUrls.some((url) => isExposedPlaintext(url) && url.hasScheme);
  const isInsecure = isSelfSigned || (!isSecure && (isExposedByUrl || settings.flag("peer-insecure")));
  const migrating = isTlsOptional ? { optional: true } : {};
  return {
    peer: {
      ...peer,
      tls: isSelfSigned ? { cert: PENDING_FILE, key: PENDING_FILE, rejectUnauthorized: false, ...migrating } : peer.tls,
      insecure: isInsecure || undefined,
    },
    selfSignedCertificate: isSelfSigned ? selfSignedRequest(settings, "peer", [...listenUrls, ...advertisedUrls]) : undefined,
  };
}

/**
 * Returns whether the server must generate its own certificate. As in etcd, an explicit certificate
 * takes precedence.
 */
function needsSelfSigned(settings: SettingsReader, setting: string, file: string): boolean {
  if (!settings.flag(setting)) return false;
  if (settings.text(file) === undefined) return true;
  settings.warn(`${setting} is ignored because ${settings.nameOf(file)} is set`);
  return false;
}

function selfSignedRequest(
  settings: SettingsReader,
  use: SelfSignedCertificateRequest["use"],
  urls: readonly ListenUrl[],
): SelfSignedCertificateRequest {
  const years = settings.number("self-signed-cert-validity", { min: 1, max: SELF_SIGNED_VALIDITY_YEARS_MAX }) ?? 1;
  return { use, hosts: urls.flatMap(({ address }) => parseAddress(address)?.host ?? []), validityMs: years * 365 * DAY_MS };
}

/**
 * Returns the cipher list for node:tls. Throws ExitError (usage) for a cipher that this Node.js
 * does not support.
 */
function cipherList(names: readonly string[]): string {
  const supported = new Set(getCiphers());
  const chosen = names
    .filter((name) => !TLS_1_3_CIPHERS.includes(name))
    .map((name) => {
      const cipher = opensslName(name);
      if (!supported.has(cipher.toLowerCase()))
        throw usageError(`cipher-suites: ${JSON.stringify(name)} is not supported by this version of Node.js`);
      return cipher;
    });
  return [...TLS_1_3_CIPHERS, ...chosen].join(":");
}

/** Maps a Go name to OpenSSL's, which Node.js uses: "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" to "ECDHE-RSA-AES128-GCM-SHA256". */
function opensslName(name: string): string {
  return name
    .replace(/^TLS_(?:RSA_WITH_)?/, "")
    .replace("_WITH_", "-")
    .replace(/AES_(\d+)/, "AES$1")
    .replace("_CBC", "")
    .replace(/(CHACHA20_POLY1305)(?:_SHA256)?$/, "$1")
    .replaceAll("_", "-");
}
