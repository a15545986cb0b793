/** Maps settings to the options of serve(): the client and metrics listeners and their certificates. */
import type { ServeOptions, ServerTlsOptions } from "../../server/index.ts";
import type { HttpOptions, MetricsAccess } from "../../server/serve-options.ts";
import type { SelfSignedCertificateRequest } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { cipherList } from "./ciphers.ts";
import { parseListenUrl, warnIfExposed, type ListenUrl } from "../../engine/settings/listen-urls.ts";
import { needsSelfSigned, selfSignedRequest, PENDING_FILE } from "./auto-tls.ts";
import { checkMutuallyExclusive, checkBothOrNeither, readAllowList } from "../../engine/settings/peer-settings.ts";
import type { SettingsReader } from "../../engine/settings/settings-reader.ts";

/** Throws ExitError (usage). */
export function parseClientListeners(settings: SettingsReader): {
  readonly serve: ServeOptions;
  readonly metrics: readonly string[];
  readonly selfSignedCertificate: SelfSignedCertificateRequest | undefined;
} {
  const listen = ["listen-client-urls", "listen-client-http-urls"].flatMap((setting) => parseUrls(settings, setting));
  const metrics = parseUrls(settings, "listen-metrics-urls");
  if (listen.length === 0) throw usageError("listen-client-urls: at least one URL is required");
  const advertise = settings.list("advertise-client-urls");
  const advertised = (advertise ?? []).map((url) => parseListenUrl(url, "advertise-client-urls"));
  const tls = parseClientTls(settings, [...listen, ...metrics]);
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
        dashboard: settings.text("dashboard") as HttpOptions["dashboard"],
        dashboardReadOnly: settings.flag("dashboard-read-only"),
      },
    },
    metrics: metrics.map(({ url }) => url),
    selfSignedCertificate:
      tls?.cert === PENDING_FILE ? selfSignedRequest(settings, "client", [...listen, ...metrics, ...advertised]) : undefined,
  };
}

function parseUrls(settings: SettingsReader, setting: string): readonly ListenUrl[] {
  const urls = (settings.list(setting) ?? []).map((url) => parseListenUrl(url, setting));
  if (setting !== "listen-metrics-urls") warnIfExposed(settings, setting, urls);
  return urls;
}

/** Returns undefined if no listener uses TLS. */
function parseClientTls(settings: SettingsReader, urls: readonly ListenUrl[]): ServerTlsOptions | undefined {
  const cert = settings.text("cert-file");
  const key = settings.text("key-file");
  const ca = settings.text("trusted-ca-file");
  const isSelfSigned = needsSelfSigned(settings, "auto-tls", "cert-file");
  const isCertAuth = settings.flag("client-cert-auth");
  const certHosts = readAllowList(settings, "client-cert-allowed-hostname");
  const certNames = readAllowList(settings, "client-cert-allowed-cn");
  const certUris = readAllowList(settings, "client-cert-allowed-uri");
  const crl = settings.text("client-crl-file");
  checkBothOrNeither(settings, "cert-file", "key-file");
  const [settingNeedingCa] = Object.entries({
    "client-cert-auth": isCertAuth || undefined,
    "client-cert-allowed-hostname": certHosts,
    "client-cert-allowed-cn": certNames,
    "client-cert-allowed-uri": certUris,
    "client-crl-file": crl,
  }).flatMap(([name, value]) => (value === undefined ? [] : [name]));
  if (settingNeedingCa !== undefined && ca === undefined) throw usageError(`${settingNeedingCa} requires trusted-ca-file`);
  checkMutuallyExclusive("client-cert-allowed-cn", certNames, "client-cert-allowed-hostname", certHosts);
  const secure = urls.find(({ isSecure }) => isSecure);
  if (secure === undefined) {
    // Reject the setting, or an operator could wrongly assume that the listener verifies certificates.
    if (settingNeedingCa !== undefined) throw usageError(`${settingNeedingCa} requires an https URL in listen-client-urls`);
    if (isSelfSigned) settings.warn("auto-tls is ignored because listen-client-urls has no https URL");
    if (cert !== undefined) settings.warn("cert-file is ignored because listen-client-urls has no https URL");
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
