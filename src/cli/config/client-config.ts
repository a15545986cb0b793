/** Maps settings to the options of serve(): the client and metrics listeners and their certificates. */
import type { ServeOptions, ServerTlsOptions } from "../../server/index.ts";
import type { MetricsAccess } from "../../server/serve-options.ts";
import type { OwnCertificate } from "../certificates/own-certificate.ts";
import { usageError } from "../exit.ts";
import { cipherList } from "./ciphers.ts";
import { parseListenUrl, warnOfOpen, type ListenUrl } from "./listen-urls.ts";
import { isOwnWanted, ownCertificateOf, TO_BE_MADE } from "./auto-tls.ts";
import { checkOneOf, checkPair, namesOf } from "./peer-config.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Throws ExitError (usage). */
export function clientListeners(settings: SettingsReader): {
  readonly serve: ServeOptions;
  readonly metrics: readonly string[];
  readonly ownCertificate: OwnCertificate | undefined;
} {
  const listen = ["listen-client-urls", "listen-client-http-urls"].flatMap((setting) => urlsOf(settings, setting));
  const metrics = urlsOf(settings, "listen-metrics-urls");
  if (listen.length === 0) throw usageError("listen-client-urls: at least one URL is required");
  const advertise = settings.list("advertise-client-urls");
  const advertised = (advertise ?? []).map((url) => parseListenUrl(url, "advertise-client-urls"));
  const tls = tlsOf(settings, [...listen, ...metrics]);
  return {
    serve: {
      listen: listen.map(({ url }) => url),
      advertise,
      tls,
      // A warning has already been logged for plaintext URLs that other machines can reach.
      insecure: true,
      http: {
        allowedHosts: settings.list("allowed-hosts") ?? [],
        allowedOrigins: settings.list("allowed-origins") ?? [],
        gateway: settings.flag("enable-grpc-gateway"),
        metrics: settings.text("metrics-access") as MetricsAccess | undefined,
      },
    },
    metrics: metrics.map(({ url }) => url),
    ownCertificate:
      tls?.cert === TO_BE_MADE ? ownCertificateOf(settings, "client", [...listen, ...metrics, ...advertised]) : undefined,
  };
}

function urlsOf(settings: SettingsReader, setting: string): readonly ListenUrl[] {
  const urls = (settings.list(setting) ?? []).map((url) => parseListenUrl(url, setting));
  if (setting !== "listen-metrics-urls") warnOfOpen(settings, setting, urls);
  return urls;
}

/** Returns undefined if no listener uses TLS. */
function tlsOf(settings: SettingsReader, urls: readonly ListenUrl[]): ServerTlsOptions | undefined {
  const cert = settings.text("cert-file");
  const key = settings.text("key-file");
  const ca = settings.text("trusted-ca-file");
  const isOwn = isOwnWanted(settings, "auto-tls", "cert-file");
  const isAuth = settings.flag("client-cert-auth");
  const certHosts = namesOf(settings, "client-cert-allowed-hostname");
  const certNames = namesOf(settings, "client-cert-allowed-cn");
  const certUris = namesOf(settings, "client-cert-allowed-uri");
  const crl = settings.text("client-crl-file");
  checkPair("cert-file", cert, "key-file", key);
  const [strictest] = Object.entries({
    "client-cert-auth": isAuth || undefined,
    "client-cert-allowed-hostname": certHosts,
    "client-cert-allowed-cn": certNames,
    "client-cert-allowed-uri": certUris,
    "client-crl-file": crl,
  }).flatMap(([name, value]) => (value === undefined ? [] : [name]));
  if (strictest !== undefined && ca === undefined) throw usageError(`${strictest} requires trusted-ca-file`);
  checkOneOf("client-cert-allowed-cn", certNames, "client-cert-allowed-hostname", certHosts);
  const secure = urls.find(({ isSecure }) => isSecure);
  if (secure === undefined) {
    // Otherwise an operator could wrongly assume that the listener verifies certificates.
    if (strictest !== undefined) throw usageError(`${strictest} requires an https URL in listen-client-urls`);
    if (isOwn) settings.warn("auto-tls is ignored because listen-client-urls has no https URL");
    if (cert !== undefined) settings.warn("cert-file is ignored because listen-client-urls has no https URL");
    return undefined;
  }
  if (!isOwn && (cert === undefined || key === undefined))
    throw usageError(`${secure.url} requires cert-file and key-file, or auto-tls`);
  const ciphers = settings.list("cipher-suites") ?? [];
  return {
    cert: cert ?? TO_BE_MADE,
    key: key ?? TO_BE_MADE,
    ca,
    crl,
    certHosts,
    certNames,
    certUris,
    // As in etcd, trusted-ca-file alone is enough to reject clients without a certificate.
    requireClientCert: ca === undefined ? undefined : true,
    ciphers: ciphers.length === 0 ? undefined : cipherList(ciphers),
    minVersion: versionOf(settings, "tls-min-version"),
    maxVersion: versionOf(settings, "tls-max-version"),
  };
}

/** Turns "TLS1.2" into "TLSv1.2", which node:tls expects. */
function versionOf(settings: SettingsReader, setting: string): ServerTlsOptions["minVersion"] {
  return settings.text(setting)?.replace("TLS", "TLSv") as ServerTlsOptions["minVersion"];
}
